"""Tests the key `site` of a node, and the commands' edits of it."""

from __future__ import annotations

import pytest
from pydantic import ValidationError

from clusterd.admin.cluster.create_config import NewCluster, create_config
from clusterd.admin.shared.names import LinkAddress
from clusterd.config import amend
from clusterd.config.reload import compare_configs
from clusterd.config.schema import ClusterConfig, NodeSelector, load_config
from clusterd.control.requests.joining import JoinCheck

CREATED = create_config(NewCluster("c", "n1", {0: LinkAddress("10.0.0.1")}, site="east"), b"\x01" * 32)


def changed(edit: amend.Edit) -> ClusterConfig:
    return load_config(amend.next_version(CREATED, edit), NodeSelector(id=1), accepted=())


def test_a_created_and_an_added_node_have_their_sites() -> None:
    added = amend.NodeEntry(2, "n2", 1, {0: "10.0.0.2"}, b"\x02" * 32, "west")
    assert changed(lambda draft: amend.add_node(draft, added)).transport.sites == {1: "east", 2: "west"}


@pytest.mark.parametrize(("site", "sites"), [("Room 1.2", {1: "Room 1.2"}), ("", {})])
def test_a_site_changes_without_a_restart(site: str, sites: dict[int, str]) -> None:
    """Any text is valid, because version 0.3.0 accepts the key for other programs."""
    new = changed(lambda draft: amend.set_site(draft, 1, site))
    difference = compare_configs(load_config(CREATED, NodeSelector(id=1)), new)
    assert (new.transport.sites, len(difference.changed), difference.needs_restart) == (sites, 1, ())


@pytest.mark.parametrize("site", ["east\n", "a\n}", "a b", "x" * 64])
def test_a_joining_host_cannot_name_any_text_as_its_site(site: str) -> None:
    request = {"address": "", "secret": "", "name": "n2", "links": {}, "version": "", "skew": 0.0}
    assert JoinCheck.model_validate({**request, "site": "east"}).joining_host().site == "east"
    with pytest.raises(ValidationError):
        JoinCheck.model_validate({**request, "site": site})

"""Which files a node must not use instead of its last active configuration (Q7)."""

from __future__ import annotations

import pytest

from clusterd.config import amend
from clusterd.config.draft import ConfigDraft
from clusterd.config.outdated import why_outdated
from clusterd.config.reload import compare_configs
from clusterd.config.version import with_version
from tests.clusterd.config.samples import config_of, identity, three

ACTIVE = config_of(three())
VERSION = ACTIVE.config_version


def with_key(path: str, value: str) -> bytes:
    draft = ConfigDraft(ACTIVE.text)
    amend.set_key(draft, path, value)
    return draft.text


def with_node_key(node: int, name: str, value: str) -> bytes:
    draft = ConfigDraft(ACTIVE.text)
    amend.set_node(draft, node, name, value)
    return draft.text


def without_node(node: int) -> bytes:
    draft = ConfigDraft(ACTIVE.text)
    amend.remove_node(draft, node)
    return draft.text


def standalone() -> bytes:
    draft = ConfigDraft(ACTIVE.text)
    amend.make_standalone(draft, 1)
    return draft.text


OTHER_VOTERS = {
    "votes": with_node_key(1, "quorum_votes", "3"),
    "fewer nodes": without_node(3),
    "the key of another node": with_node_key(2, "identity", identity(9)),
    "a quorum option": with_key("quorum.last_man_standing", "1"),
    "expected votes": with_key("quorum.expected_votes", "5"),
    "standalone": standalone(),
}
SAME_VOTERS = {
    "an address": with_node_key(1, "ring0_addr", "10.0.0.77"),
    "a timeout": with_key("totem.token", "2000"),
    "a comment": ACTIVE.text + b"# managed by hand\n",
}
EDITS = {**OTHER_VOTERS, **SAME_VOTERS}


@pytest.mark.parametrize("text", [ACTIVE.text, without_node(1), *EDITS.values()], ids=["same", "not listed", *EDITS])
def test_a_lower_version_is_outdated(text: bytes) -> None:
    assert why_outdated(with_version(text, VERSION - 1), ACTIVE)


def test_a_file_from_before_the_cluster_was_renamed_is_outdated() -> None:
    assert why_outdated(with_version(with_key("totem.cluster_name", "former"), VERSION - 1), ACTIVE)


@pytest.mark.parametrize("edit", EDITS)
def test_the_same_version_is_outdated_only_with_other_voters(edit: str) -> None:
    assert bool(why_outdated(EDITS[edit], ACTIVE)) == (edit in OTHER_VOTERS)


@pytest.mark.parametrize("edit", EDITS)
def test_a_higher_version_is_an_edit(edit: str) -> None:
    assert why_outdated(with_version(EDITS[edit], VERSION + 1), ACTIVE) is None


def test_a_file_with_a_former_key_of_this_node_is_outdated_at_any_version() -> None:
    """A join or a restore may continue with a lower version than the host had before."""
    assert why_outdated(with_version(with_node_key(1, "identity", identity(9)), VERSION + 5), ACTIVE)


def test_a_standalone_host_can_be_added_by_hand_to_a_cluster_with_a_lower_version() -> None:
    host = config_of(with_version(standalone(), VERSION + 5).decode())
    assert why_outdated(ACTIVE.text, host) is None
    assert why_outdated(with_node_key(1, "identity", identity(9)), host)  # the cluster that it has left


def test_an_invalid_file_is_left_to_the_check_for_damage() -> None:
    assert why_outdated(b"totem {", ACTIVE) is None


@pytest.mark.parametrize("text", [with_version(ACTIVE.text, VERSION - 1), OTHER_VOTERS["votes"]])
def test_the_refusal_of_an_outdated_text_does_not_advise_a_higher_version(text: bytes) -> None:
    (refusal,) = compare_configs(ACTIVE, config_of(text.decode())).refused
    assert refusal.endswith("`clusterctl config edit`")

"""Datacenter options: editing datacenter.cfg without losing anything else in it."""

from __future__ import annotations

import re
from collections.abc import Callable

import pytest

from clusterd.client import Client
from clusterd.config.datacenter import find_errors, read_properties, set_properties
from clusterd.paths import DATACENTER
from tests.clusterd.conftest import ServedNode
from tests.clusterd.web.browser import Browser, FakeUsers

ADDRESS = "/options/datacenter"
TEXT = "# our cluster\nkeyboard: de\nmigration: insecure,network=10.1.0.0/24,other=1\n\nconsole: html5\n"


@pytest.fixture
def node(serve: Callable[..., ServedNode]) -> ServedNode:
    """A served fake node with users and a datacenter.cfg."""
    served = serve(users=FakeUsers())
    with Client(served.path) as cluster:
        cluster.put(DATACENTER, TEXT.encode())
    return served


def content(node: ServedNode) -> str:
    with Client(node.path) as cluster:
        return str(cluster.cat(DATACENTER)["data"].decode())


def revision_in(page: str) -> str:
    found = re.search('name="revision" value="([0-9]+)"', page)
    assert found
    return found[1]


def test_only_the_line_of_the_option_changes():
    changed = set_properties(TEXT, "migration", {"type": "secure", "network": "10.2.0.0/24"})
    assert changed == TEXT.replace("insecure,network=10.1.0.0/24", "type=secure,network=10.2.0.0/24")
    assert set_properties(TEXT, "next-id", {"lower": "200", "upper": ""}) == f"{TEXT}next-id: lower=200\n"
    assert set_properties("a: b\nnext-id: lower=1\nc: d", "next-id", {"lower": ""}) == "a: b\nc: d"


def test_the_name_of_the_migration_type_can_be_omitted():
    assert read_properties("migration: insecure", "migration") == {"type": "insecure"}


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("migration", "expected `OPTION: VALUE`"),
        ("migration: network=10.1.0.1/24", "10.1.0.1/24 is not a network"),
        ("migration: maybe", "must be secure or insecure"),
        ("next-id: lower=500,upper=200", "less than the upper one"),
        ("next-id: lower=x", "must be numbers"),
    ],
)
def test_v10_invalid_lines_are_found(line: str, error: str):
    (found,) = find_errors(f"# comment\n{line}\n")
    assert found.startswith("line 2: ") and error in found


def test_r254_the_migration_network_is_a_line_of_the_file(node: ServedNode):
    browser = Browser(node.path)
    form = {"revision": revision_in(browser.get(ADDRESS).text)}
    saved = browser.post(ADDRESS, data={**form, "type": "secure", "network": "10.3.0.0/24"})
    assert saved.status_code == 303 and "Saved." in browser.get(saved.headers["location"]).text
    assert content(node) == TEXT.replace("insecure,network=10.1.0.0/24", "type=secure,network=10.3.0.0/24")


def test_r245_the_range_of_guest_numbers_is_set(node: ServedNode):
    browser = Browser(node.path)
    form = {"revision": revision_in(browser.get(ADDRESS).text)}
    refused = browser.post(ADDRESS, data={**form, "lower": "900", "upper": "800"})
    assert "less than the upper one" in refused.text and content(node) == TEXT
    browser.post(ADDRESS, data={**form, "lower": "800", "upper": "900"})
    assert content(node) == f"{TEXT}next-id: lower=800,upper=900\n"


def test_one_form_saves_all_options_that_it_changes(node: ServedNode):
    """The line of an unchanged option keeps its text."""
    browser = Browser(node.path)
    shown = {"type": "insecure", "network": "10.1.0.0/24"}
    typed = {"revision": revision_in(browser.get(ADDRESS).text), **shown, "lower": "800", "upper": ""}
    browser.post(ADDRESS, data=typed)
    assert content(node) == f"{TEXT}next-id: lower=800\n"
    typed = {**typed, "revision": revision_in(browser.get(ADDRESS).text), "network": "", "lower": "900"}
    browser.post(ADDRESS, data=typed)
    assert "migration: type=insecure,other=1\n" in content(node) and "next-id: lower=900\n" in content(node)


@pytest.mark.parametrize("form", [{"text": "keyboard: fr\n", "ending": "lf"}, {"lower": "300"}])
def test_a_change_of_somebody_else_is_not_overwritten(node: ServedNode, form: dict[str, str]):
    """Both versions are shown, and the user decides."""
    browser = Browser(node.path)
    revision = revision_in(browser.get(ADDRESS).text)
    with Client(node.path) as cluster:
        cluster.put(DATACENTER, b"keyboard: en-us\n")
    answer = browser.post(ADDRESS, data={"revision": revision, **form})
    assert "was changed in the meantime" in answer.text and 'id="theirs"' in answer.text
    assert content(node) == "keyboard: en-us\n" and "en-us" in answer.text
    assert revision_in(answer.text) != revision


def test_viewers_cannot_save(node: ServedNode):
    browser = Browser(node.path, user="anna")
    form = {"revision": revision_in(browser.get(ADDRESS).text), "text": "keyboard: fr\n"}
    assert "Not saved" in browser.post(ADDRESS, data=form).text and content(node) == TEXT


def test_a_form_never_replaces_a_file_that_it_cannot_read(node: ServedNode):
    """Such as one with an umlaut in an old encoding."""
    old = b"keyboard: de\ndescription: B\xfcro\n"
    with Client(node.path) as cluster:
        revision = cluster.put(DATACENTER, old)["revision"]
        form = {"type": "insecure", "revision": str(revision)}
        assert Browser(node.path).post(ADDRESS, data=form).status_code == 400
        assert cluster.cat(DATACENTER)["data"] == old

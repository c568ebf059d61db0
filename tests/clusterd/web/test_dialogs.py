"""Dialogs: their fields match the command line, and they run commands with the permissions of their user."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from starlette.requests import Request

from clusterd.cli.root import ROOT
from clusterd.client import AsyncClient, Client
from clusterd.web.dialogs.dialog import Choice, Dialog, Field
from clusterd.web.dialogs.table import DIALOGS
from tests.clusterd.conftest import ServedNode
from tests.clusterd.web.browser import Browser, FakeUsers


@pytest.fixture
def node(serve: Callable[..., ServedNode]) -> ServedNode:
    """A served fake node with users."""
    return serve(users=FakeUsers())


async def build(node: ServedNode, name: str) -> Dialog:
    """Return a dialog as a link to it opens it. Each dialog ignores the parameters of the others."""
    with Client(node.path) as cluster:
        cluster.put("a", b"")
    request = Request({"type": "http", "query_string": b"PATH=a&FROM=a", "headers": []})
    async with AsyncClient(node.path, credential="admin:0:signed") as cluster:
        return await DIALOGS[name](request, cluster, await cluster.status())


@pytest.mark.parametrize("name", DIALOGS)
async def test_a_dialog_matches_its_command(node: ServedNode, name: str):
    dialog = await build(node, name)
    command = ROOT.find(dialog.command)
    arguments = {argument.human_readable_name: argument for argument in command.arguments}
    options = {flag: option for option in command.options for flag in option.opts}
    assert {name for name, argument in arguments.items() if argument.required} <= {f.name for f in dialog.fields}
    for field in dialog.fields:
        if field.name.startswith("--"):
            assert (field.type == "checkbox") == (not options[field.name].metavar), field.name
        else:
            assert (arguments[field.name].nargs == -1) == (field.type == "words"), field.name
        assert field.type == "secret" or field.name in dialog.offered.parameters
    assert dialog.previews == ("--dry-run" in options)
    assert dialog.repeatable == ("--id" in options)


def make_dialog(*fields: Field) -> Dialog:
    return Dialog("link add", "Add a link", "", fields, "Add", "/network")


def test_a_command_line_contains_only_the_given_values():
    dialog = make_dialog(Field("K", required=True), Field("--priority"))
    assert dialog.filled({"K": "1"}, submitted=True).line == "clusterctl link add 1"
    assert dialog.filled({"K": "1", "--priority": "5"}, submitted=True).line == "clusterctl link add 1 --priority 5"


def test_the_arguments_are_in_the_order_of_the_command_and_not_of_the_form():
    dialog = make_dialog(Field("NODE=ADDR", type="words"), Field("K")).filled(
        {"K": "1", "NODE=ADDR": "n1=a n2=b"}, True
    )
    assert dialog.line == "clusterctl link add 1 n1=a n2=b"


def test_a_value_is_never_read_as_an_option():
    dialog = make_dialog(Field("K"), Field("--network")).filled({"K": "--socket=/x", "--network": "-y"}, submitted=True)
    assert dialog.line == "clusterctl link add --network=-y -- --socket=/x"


def test_a_secret_is_not_part_of_the_command_line():
    dialog = make_dialog(Field("K"), Field("--token-file", type="secret"))
    filled = dialog.filled({"K": "1", "--token-file": "hidden"}, submitted=True)
    assert "hidden" not in filled.line + repr(filled.order(dry_run=True))
    assert filled.order(dry_run=False).secret == "hidden"


def test_a_value_that_is_not_in_the_list_counts_as_none():
    dialog = make_dialog(Field("K", choices=(Choice("1", "one"), Choice("2", "two")), required=True))
    assert not dialog.filled({"K": "9"}, submitted=True).is_complete


@pytest.mark.slow
def test_a_preview_shows_the_effect_and_changes_nothing(node: ServedNode):
    page = Browser(node.path).get("/change/votes?NODE=n2")
    assert "clusterctl node set n2 --votes 1" in page.text and 'class="output"' in page.text


def test_an_open_dialog_is_refreshed_without_another_preview(node: ServedNode):
    parts = Browser(node.path).get("/change/remove-node?NODE=n2", headers={"x-parts": ""}).json()["parts"]
    assert "preview" not in parts and "submit" in parts


def test_no_process_starts_for_the_preview_of_a_viewer(node: ServedNode):
    """The daemon would only refuse it."""
    assert 'class="output"' not in Browser(node.path, user="anna").get("/change/remove-node?NODE=n2").text


@pytest.mark.parametrize("button", [{}, {"run": "yes"}])
def test_a_value_that_no_command_line_can_contain_is_refused(node: ServedNode, button: dict[str, str]):
    values = {"NODE": "n2", "NEW": "a\0b", **button}
    browser = Browser(node.path)
    assert "NUL characters" in browser.post("/change/rename-node", data=values).text
    assert browser.get("/api/v1/tasks").json() == {"tasks": []}


def test_viewers_cannot_run_a_command(node: ServedNode):
    browser = Browser(node.path, user="anna")
    page = browser.get("/change/remove-node?NODE=n2").text
    assert "Only administrators" in page and 'name="run"' not in page
    started = browser.post("/change/remove-node", data={"NODE": "n2", "run": "yes"})
    assert started.status_code == 403


@pytest.mark.slow
def test_the_output_belongs_to_the_user_who_ran_the_command(node: ServedNode):
    browser = Browser(node.path)
    address = browser.post("/change/remove-node", data={"NODE": "n2", "run": "yes"}).headers["location"]
    assert 'class="output"' in browser.get(address).text
    seen_by_viewer = Browser(node.path, user="anna").get(address).text
    assert "clusterctl node remove n2" in seen_by_viewer and 'class="output"' not in seen_by_viewer


@pytest.mark.slow
def test_a_command_does_not_run_without_the_promise(node: ServedNode):
    """Only the user can know that the missing nodes are switched off."""
    browser = Browser(node.path)
    assert browser.post("/change/expected", data={"N": "3", "run": "yes"}).status_code == 200
    assert browser.post("/change/expected", data={"N": "3", "run": "yes", "promised": "yes"}).status_code == 303


@pytest.mark.parametrize("link", ["9" * 5000, "\u0661", "-1", ""])
def test_an_unknown_link_in_the_address_is_ignored(node: ServedNode, link: str):
    assert Browser(node.path).get("/change/change-link", params={"K": link}).status_code == 200

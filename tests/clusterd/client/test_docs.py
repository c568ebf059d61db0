"""docs/reference/python-client.md: its examples work, and its tables list every error and every call."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Any

import pytest

import clusterd.client as client_package
from clusterd.client import AsyncClient, Client, ClientError, OutcomeUnknown
from tests.clusterd.conftest import ServedNode
from tests.clusterd.fake import UNKNOWN
from tests.harness.examples import example
from transport.groups import Reason

TEXT = (Path(__file__).parents[3] / "docs/reference/python-client.md").read_text()


def function(name: str, code: str) -> Any:
    """Return a function that an example defines."""
    space: dict[str, Any] = dict(vars(client_package))
    exec(code, space)
    return space[name]


def test_the_first_example_works_on_a_fresh_cluster(node: ServedNode, capsys: pytest.CaptureFixture[str]):
    """The example also works a second time."""
    code = example("docs/reference/python-client.md", "notes/today").replace("Client()", f"Client({str(node.path)!r})")
    exec(code, {})
    exec(code, {})
    assert capsys.readouterr().out == "b'hello'\n" * 2


def test_the_retry_example_finishes_the_same_operation(node: ServedNode):
    """The example repeats a write whose outcome is unknown, under the same id."""
    node.backend.fail = UNKNOWN
    with Client(node.path) as cluster:
        function("surely_put", example("docs/reference/python-client.md", "def surely_put"))(cluster, "a", b"x")
    assert len(node.backend.calls) == 2
    assert node.backend.calls[1] == UNKNOWN.operation_id


def test_the_compare_and_set_example_counts(node: ServedNode):
    """The example increments a number with compare-and-set."""
    with Client(node.path) as cluster:
        cluster.put("n", b"41")
        function("increment", example("docs/reference/python-client.md", "def increment"))(cluster, "n")
        assert cluster.cat("n")["data"] == b"42"


def test_the_group_example_receives_its_own_message(node: ServedNode, capsys: pytest.CaptureFixture[str]):
    """The example joins a group, receives its own message and leaves."""
    me = os.getpid()
    with Client(node.path) as cluster:
        function("talk", example("docs/reference/python-client.md", "def talk"))(cluster, "g", b"bye")
    assert capsys.readouterr().out == f"members: [[1, {me}]]\n1/{me}: bye\n"
    assert node.backend.gone == [(b"g", me, Reason.LEAVE)]


def test_every_error_and_every_call_is_described():
    """Every public error and method occurs in the document."""
    for name in client_package.__all__:
        assert f"`{name}`" in TEXT or name in ("AsyncClient", "Client", "ClientError"), name
    calls = {name for name in vars(Client) if not name.startswith("_")} - {"close", "set_cuts"}
    for name in calls:
        assert f"{name}(" in TEXT, name


def test_both_clients_have_the_same_methods():
    """The public methods of both clients have the same names."""
    assert {n for n in vars(Client) if not n.startswith("_")} == {n for n in vars(AsyncClient) if not n.startswith("_")}
    assert issubclass(OutcomeUnknown, ClientError)

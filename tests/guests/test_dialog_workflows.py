"""The worker runs the guests' dialogs with the permissions of the page's user, and loses no data without consent."""

from __future__ import annotations

import json
import time
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import pytest

from clusterd.cli.root import ROOT
from clusterd.client import AsyncClient
from clusterd.web.offered.table import api_commands
from clusterd.web.worker.job import Job
from clusterd.web.worker.messages import Order
from clusterd.web.worker.workflows import run_workflow
from guests.admin.session import Session
from guests.config.guest_file import guest_path
from guests.web.dialogs import DIALOGS
from tests.clusterd.conftest import ServedNode, serve  # noqa: F401
from tests.clusterd.web.browser import FakeUsers


@pytest.fixture(autouse=True)
def node(serve: Callable[..., ServedNode], monkeypatch: pytest.MonkeyPatch) -> ServedNode:  # noqa: F811
    served = serve(users=FakeUsers())
    monkeypatch.setenv("CLUSTERD_SOCKET", served.path)
    monkeypatch.setattr("sys.stdin", None)  # the worker replaces it
    return served


async def test_every_dialog_has_only_fields_that_its_command_has(node: ServedNode) -> None:
    owners = json.dumps({"ids": {"100": {"node": "n1", "type": "qemu"}}})
    node.backend.special = lambda name: {"name": name, "text": owners}
    request: Any = SimpleNamespace(query_params={"ID": "100"})
    async with AsyncClient(node.path) as client:
        await client.mkdir("nodes/n1/qemu-server", parents=True)
        await client.put(guest_path("n1", 100), b"memory: 32\n")
        status = await client.status()
        dialogs = [await build(request, client, status) for build in DIALOGS.values()]
    for name, dialog in zip(DIALOGS, dialogs, strict=True):
        assert name == dialog.command.replace(" ", "-")  # or the command would also have a plain form
        assert {field.name for field in dialog.fields} <= dialog.offered.parameters.keys()


def test_a_viewer_cannot_create_a_guest(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    monkeypatch.setenv("CLUSTERD_CREDENTIAL", "anna:0:signed")
    assert Job(Order("guest create")).run(run_workflow) == 8
    assert "anna" in capsys.readouterr().out


@pytest.mark.parametrize(("consent", "status", "confirmed"), [({}, 2, [None]), ({"--use-replica": "on"}, 0, [None, 7])])
def test_a_copy_is_only_used_with_consent(
    monkeypatch: pytest.MonkeyPatch, consent: dict[str, str], status: int, confirmed: list[int | None]
) -> None:
    asked = []

    async def read_guest(*_: object) -> SimpleNamespace:
        return SimpleNamespace(node="n2")

    async def ask(*_: object, **arguments: Any) -> dict[str, Any]:
        asked.append(arguments["confirmed"])
        return {"confirm": 7, "fenced": True, "copy_time": time.time() - 60, "protected": True}

    monkeypatch.setattr(Session, "read_guest", read_guest)
    monkeypatch.setattr(Session, "ask", ask)
    order = Order("guest recover", {"ID": "100", "--from": "n2", "--to": "n1", "--yes": "yes", **consent})
    assert (Job(order).run(run_workflow), asked) == (status, confirmed)


@pytest.mark.parametrize("command", api_commands())
def test_a_preview_is_refused_if_the_command_has_no_dry_run(command: str, capsys: pytest.CaptureFixture[str]) -> None:
    Job(Order(command, {"ID": "100", "NODE": "n2"}, dry_run=True)).run(run_workflow)
    has_dry_run = any("--dry-run" in option.opts for option in ROOT.find(command).options)
    assert ("has no preview" in capsys.readouterr().out) != has_dry_run

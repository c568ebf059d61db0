"""The worker checks a dialog's values, runs its command, and reports in JSON lines."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from clusterd.web.commands import Command
from clusterd.web.worker.job import Job
from clusterd.web.worker.messages import Line, Order
from clusterd.web.worker.workflows import run_workflow
from tests.clusterd.conftest import ServedNode

Run = Callable[[Order], Command]


@pytest.fixture
def run(node: ServedNode, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Run:
    """Return a function that runs an order in this process, and returns what the page receives."""
    monkeypatch.setenv("CLUSTERD_SOCKET", node.path)
    monkeypatch.setattr("sys.stdin", None)  # the worker replaces it

    def run_order(order: Order) -> Command:
        command, job = Command("anna", "", {}), Job(order)
        with job.client:
            command.status = job.run(run_workflow)
        for line in capsys.readouterr().out.splitlines():
            command.receive(line.encode())
        return command

    return run_order


@pytest.mark.parametrize("words", ["shutdown", "recover", "node sleep", "storage allow", "fs cat", "guest"])
def test_a_command_that_is_not_offered_does_not_run(run: Run, words: str):
    assert run(Order(words)).error["code"] == "NOT_FOUND"


@pytest.mark.parametrize(
    ("order", "text"),
    [
        (Order("node set", {"NODE": "n2", "--votes": "2"}), "quorum_votes: 2"),
        (Order("node rename", {"NODE": "n2", "NEW": "hp2"}), "name: hp2"),
        (Order("node remove", {"NODE": "n9"}), "already removed, or never added"),
        (Order("link set", {"K": "0", "--priority": "7"}), "knet_link_priority: 7"),
        (Order("config set", {"KEY": "totem.token", "VALUE": "3000"}), "token: 3000"),
        (Order("arbiter remove"), "10.0.0.9 would be removed"),
        (Order("user add", {"NAME": "bernd", "--role": "admin"}), "bernd would be added with the role admin"),
        (Order("api-token create", {"NAME": "ci", "--role": "viewer", "--days": "never"}), "ci would be created"),
    ],
)
def test_a_preview_describes_the_change(run: Run, order: Order, text: str):
    command = run(Order(order.workflow, order.values, dry_run=True))
    assert command.status == 0 and text in "\n".join(map(str, command.lines)), command.lines


@pytest.mark.parametrize(
    "order",
    [
        Order("link remove", {"K": "8"}),
        Order("link remove"),
        Order("updatecerts", {"--ssh": "yes"}),
        Order("arbiter setup", {"ADDR": "a", "--certificate": "/etc/shadow"}),
        Order("user add", {"NAME": "bernd", "--password-file": "/etc/hostname"}),
        Order("guest create", {"--memory": "1"}),
        Order("guest create", {"--disk": "local"}),
        Order("guest migrate", {"ID": "100", "NODE": "n2", "--max-pause": "nan"}),
        Order("link set", {"K": "0", "NODE=ADDR": "n1"}),
        Order("config set", {"KEY": "totem.config_version", "VALUE": "9"}),
        Order("user remove", {"NAME": "../../corosync.conf"}),
        Order("user add", {"NAME": "bernd", "--role": "root"}, secret="copper-kettle-41"),
        Order("user add", {"NAME": "bernd"}, secret="password"),
        Order("user add", {"NAME": "bernd"}, secret="copper-kettle-41" * 9),
    ],
)
def test_invalid_values_change_nothing(run: Run, node: ServedNode, order: Order):
    before, command = node.backend.revision, run(order)
    assert (command.status, command.lines[-1].kind, node.backend.revision) == (2, "error", before)


def test_the_name_of_a_file_cannot_pass_for_a_step(run: Run):
    command = run(Order("fs mkdir", {"PATH": "ok  done"}))
    assert command.lines == [Line("plain", "ok  done  created at revision 1")]

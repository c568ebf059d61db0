"""A join that was interrupted at or right after its last step."""

from __future__ import annotations

from pathlib import Path
from typing import Any, cast

import pytest

from clusterd.admin.cluster import join_steps
from clusterd.admin.processes import service
from clusterd.admin.processes.service import Started
from clusterd.admin.shared import guard, this_node
from clusterd.client import OutcomeUnknown
from clusterd.config.schema import ClusterConfig
from clusterd.state.file_swap import FileSwap
from clusterd.state.node_paths import NodePaths
from tests.clusterd.config.samples import config_of, three


def test_the_guardian_does_not_stop_a_complete_node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """The daemon of a complete node is not stopped, even briefly, because a two-node cluster would lose quorum."""
    touched: list[Any] = []
    present: ClusterConfig = config_of(three())
    monkeypatch.setattr(this_node, "read_own_config", lambda place: present)
    monkeypatch.setattr(service, "stop", touched.append)
    monkeypatch.setattr(service, "start", touched.append)
    place, nothing = (
        NodePaths(tmp_path / "corosync.conf", tmp_path / "state", str(tmp_path / "socket")),
        cast(Any, None),
    )
    joining = join_steps.JoinAttempt(place, FileSwap(place), nothing, nothing, print)
    assert joining._roll_back(was_running=True, stopped=True) is True
    assert touched == []


@pytest.fixture
def steps(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Return the completed steps of a join that fails after the host has received its vote."""
    done: list[str] = []
    monkeypatch.setattr(guard, "clean_up_if_killed", lambda _: lambda: None)
    monkeypatch.setattr(service, "responding_pid", lambda _: None)
    monkeypatch.setattr(service, "start", lambda _: Started(systemd=False, pid=7))
    monkeypatch.setattr(join_steps.JoinAttempt, "_roll_back", lambda *_: True)
    monkeypatch.setattr(join_steps.JoinAttempt, "_complete", lambda _: done.append("complete"))
    return done


def run_join(monkeypatch: pytest.MonkeyPatch, steps: list[str], error: BaseException) -> Started:
    def fail(*_: object) -> None:
        raise error

    monkeypatch.setattr(join_steps.JoinAttempt, "_join", fail)
    nothing = cast(Any, None)
    return join_steps.JoinAttempt(nothing, nothing, nothing, nothing, steps.append).run(nothing)


STAYS = "the cluster has already given this host its vote, so it stays a member"


def test_votes_are_set_if_the_reply_to_the_last_step_is_lost(steps: list[str], monkeypatch: pytest.MonkeyPatch):
    """A host that stays a member although its join failed completes the remaining steps, such as setting --votes."""
    assert run_join(monkeypatch, steps, OutcomeUnknown("no answer")).pid == 7
    assert steps == [STAYS, "complete"]


def test_ctrl_c_at_the_last_step_reports_that_the_host_is_a_member(steps: list[str], monkeypatch: pytest.MonkeyPatch):
    """Ctrl-C comes too late once the cluster has given the host its vote, and the user is told so."""
    with pytest.raises(KeyboardInterrupt):
        run_join(monkeypatch, steps, KeyboardInterrupt())
    assert steps == [STAYS]

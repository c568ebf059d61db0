"""Commands that act on the host do not take a daemon that hangs for one that is stopped."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from clusterd.admin.cluster import join_steps, leave
from clusterd.admin.processes import service
from clusterd.admin.shared import this_node
from clusterd.cli.backup import restore
from clusterd.client import Client, NoDaemon, protocol
from clusterd.state import node_paths
from tests.clusterd.cli.conftest import Ctl


def hang(*_: object, **__: object) -> None:
    raise protocol.no_answer("socket", 5.0)


@pytest.mark.parametrize("words", ["start", "restart", "restore backup.age", "leave --dry-run"])
def test_the_next_step_is_to_stop_it(ctl: Ctl, monkeypatch: pytest.MonkeyPatch, tmp_path: Path, words: str) -> None:
    """`clusterctl start` alone does nothing for such a daemon."""
    place = SimpleNamespace(
        config=tmp_path / "none", state=tmp_path / "none", socket="socket", check_permission=lambda: None
    )
    member = SimpleNamespace(cluster_name="lab", me=1, name_of=str)
    monkeypatch.delenv("CLUSTERD_SOCKET", raising=False)
    monkeypatch.setattr(Client, "__init__", hang)
    monkeypatch.setattr(node_paths, "node_paths", lambda *_: place)
    monkeypatch.setattr("clusterd.state.unfinished_join.restore_at_start", lambda *_: None)
    monkeypatch.setattr(restore, "_read", lambda *_: (SimpleNamespace(time=0), False))
    monkeypatch.setattr(this_node, "cluster_config", lambda _: member)
    monkeypatch.setattr(leave, "find_membership", lambda _: member)
    monkeypatch.setattr(leave.LeaveProgress, "load", lambda *_: None)
    monkeypatch.setattr(service, "start", lambda _: pytest.fail("it was started"))
    run = ctl(*words.split())
    assert run.status == 3 and "`clusterctl stop && clusterctl start`" in run.err, run


def test_a_join_does_not_replace_its_files(monkeypatch: pytest.MonkeyPatch) -> None:
    """It would continue with the files of the new cluster in place of its own."""
    place: Any = SimpleNamespace(socket="socket")
    monkeypatch.setattr(Client, "__init__", hang)
    monkeypatch.setattr(join_steps.guard, "clean_up_if_killed", lambda _: pytest.fail("the join has begun"))
    with pytest.raises(NoDaemon):
        join_steps.JoinAttempt(place, place, place, place, print).run(place)

"""An interrupted join whose command is no longer running."""

from __future__ import annotations

import logging
import subprocess
import sys
from pathlib import Path

import pytest

from clusterd.config.schema import ClusterConfig, NodeSelector, load_config
from clusterd.control.codes import JOIN_DEADLINE
from clusterd.state.file_swap import FileSwap
from clusterd.state.unfinished_join import UnfinishedJoin, restore_at_start
from tests.clusterd.config.samples import three
from tests.clusterd.state.test_file_swap import join, node, seen
from tests.harness.processes import ROOT
from tests.harness.waiting import becomes_true

LOG = logging.getLogger("unsettled")
WATCHED = """
import os, signal, sys
from pathlib import Path
from clusterd.admin.shared.guard import clean_up_if_killed
done = clean_up_if_killed(lambda: Path(sys.argv[1]).write_text("cleaned up"))
if sys.argv[2] == "done":
    done()
os.kill(os.getpid(), signal.SIGKILL)
"""


def config(votes: int) -> ClusterConfig:
    """Return the configuration of node 1 with this many votes."""
    text = three().replace("nodeid: 1\n", f"nodeid: 1\n    quorum_votes: {votes}\n", 1)
    return load_config(text.encode(), NodeSelector(node="1"))


@pytest.mark.parametrize("end", ["done", "killed"])
def test_the_guardian_cleans_up_after_a_killed_process(tmp_path: Path, end: str):
    """The guardian cleans up after a killed process, but not after one that has completed its work."""
    file = tmp_path / "file"
    subprocess.run([sys.executable, "-c", WATCHED, str(file), end], cwd=ROOT, capture_output=True, check=False)
    assert becomes_true(file.exists, 5 if end == "killed" else 0.3) is (end == "killed")


def test_without_a_vote_the_daemon_restores_the_previous_files(tmp_path: Path):
    """The daemon restores the previous files only after JOIN_DEADLINE, because the network may be down."""
    place = node(tmp_path, True)
    before = seen(tmp_path)
    join(place)
    unsettled = UnfinishedJoin(place, LOG)
    assert unsettled.pending and not unsettled.resolve(config(0), JOIN_DEADLINE - 1)
    assert unsettled.resolve(config(0), JOIN_DEADLINE)
    assert unsettled.restore() is True and seen(tmp_path) == before


def test_a_requested_vote_is_awaited(tmp_path: Path):
    """The cluster may have granted the vote, so this host must ask the other nodes whether it is a member."""
    place = node(tmp_path, False)
    join(place)
    FileSwap(place).mark_vote_requested()
    assert not UnfinishedJoin(place, LOG).resolve(config(0), 100 * JOIN_DEADLINE)


def test_with_a_vote_the_new_files_stay(tmp_path: Path):
    """The daemon completes the join at once, unless a command is working on it."""
    place = node(tmp_path, False)
    join(place)
    command, unsettled = FileSwap(place), UnfinishedJoin(place, LOG)
    assert command.lock() and not unsettled.resolve(config(1), 0.0) and command.pending
    command.unlock()
    assert not unsettled.resolve(config(1), 0.0) and not unsettled.pending and not command.pending
    assert place.config.read_text() == "new"


@pytest.mark.parametrize("standalone", [True, False])
def test_incomplete_new_files_are_replaced_at_start(tmp_path: Path, standalone: bool):
    """If power fails before corosync.conf, the last of the new files, is written, the previous files are restored."""
    place = node(tmp_path, standalone)
    before = seen(tmp_path)
    FileSwap(place).move_old_files()
    place.write(place.identity, b"new")
    told: list[str] = []
    assert restore_at_start(place, told.append) is standalone
    assert seen(tmp_path) == before and told

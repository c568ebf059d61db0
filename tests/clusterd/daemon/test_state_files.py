"""The small files in a state directory."""

from __future__ import annotations

import logging
import shutil
from collections.abc import Callable
from pathlib import Path

from cfs.log.disk_requests import StoreImage
from clusterd.daemon.state_files import StateFiles, read_state
from clusterd.records import key_files, trial_record
from clusterd.records.trial_record import TrialState
from clusterd.state import last_config
from quorum.events import SavedState
from tests.clusterd.config.samples import config_of, three
from transport.io.files import DiscardingWriter, read_state_file

FORMER = Path(__file__).parent / "former"
"""A state directory, and the authkey, as written by clusterd c052c422; `trial` is from a later version."""
LOG = logging.getLogger("state")


def test_the_files_of_former_versions_are_read(tmp_path: Path) -> None:
    """After an update, a node starts with its stored state, and no file counts as damaged."""
    state = tmp_path / "state"
    shutil.copytree(FORMER, state)
    found = read_state(state, StoreImage(), LOG)
    assert (found.ring_seq, found.quorum) == (4096, SavedState(5, 3))
    assert [(removal.node, removal.by) for removal in found.removals] == [(4, "anna")]
    assert [change.text for change in found.prepared.in_doubt(7)] == [b"totem { }"]
    assert (found.trial.state, found.trial.members) == (TrialState.OPEN, (1, 2))
    keyring = key_files.restore_keyring((state / "authkey").read_bytes(), read_state_file(state / "keyring", LOG))
    assert keyring.current.generation == 2
    assert [key.generation for key in (*keyring.live(), *keyring.retired())] == [2, 3, 1]
    config = last_config.read(state, LOG)
    assert config is not None and config.cluster_name == "old"
    assert {path.name for path in state.iterdir()} == {path.name for path in FORMER.iterdir()}


class PendingWriter(DiscardingWriter):
    """Collects writes instead of executing them."""

    def __init__(self) -> None:
        self.writes: list[tuple[str, Callable[[], None] | None]] = []

    def write(self, path: Path, data: bytes, done: Callable[[], None] | None = None, mode: int = 0o600) -> None:
        self.writes.append((path.name, done))

    def complete(self, number: int) -> None:
        """Report a write as completed."""
        done = self.writes[number][1]
        assert done is not None
        done()

    @property
    def names(self) -> set[str]:
        return {name for name, _ in self.writes}


def test_a_configuration_waits_for_the_newest_record_of_its_trial(tmp_path: Path) -> None:
    """A configuration is written only after the newest trial record, because a crash would otherwise make a rollback
    impossible."""
    writer = PendingWriter()
    files = StateFiles(writer, tmp_path, tmp_path / "corosync.conf", tmp_path / "authkey")
    files.write(trial_record.NAME, b"no trial")
    files.write(trial_record.NAME, b"the new trial")
    files.write_config(config_of(three()))
    for number in range(4):  # two records, each with its spare
        assert not {"corosync.conf", last_config.NAME} & writer.names
        writer.complete(number)
    assert "corosync.conf" in writer.names


def test_a_write_is_complete_only_with_its_spare(tmp_path: Path) -> None:
    """Otherwise, a node could act on a promise that is missing from the spare."""
    writer, done = PendingWriter(), list[bool]()
    files = StateFiles(writer, tmp_path, tmp_path / "corosync.conf", tmp_path / "authkey")
    files.write("promises", b"a promise", lambda: done.append(True))
    writer.complete(0)
    assert (done, writer.names) == ([], {"promises", "promises.spare"})
    writer.complete(1)
    assert done == [True]

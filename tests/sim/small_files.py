"""Writes the small files of a process, and defines which event writes which file, and in which order.

The order is that of the daemon (clusterd/daemon/daemon.py): removed nodes before the configuration without them,
rollback data before the unconfirmed configuration, and active keys before the secret of the newest one.
"""

from __future__ import annotations

from collections.abc import Callable

from clusterd.reconfig.active_config import ActiveConfig, ConfigApplied, KeysChanged
from clusterd.records import key_files
from clusterd.records.removed_nodes import NAME as REMOVALS
from clusterd.records.removed_nodes import RemovalsChanged
from clusterd.records.trial_record import NAME as TRIAL
from quorum.events import SaveState
from tests.sim.build import AUTHKEY, CONFIG, KEYRING, QUORUM_FILE
from tests.sim.storage import Storage
from transport.events import Persist
from transport.security.keyring import Keyring

Written = Persist | SaveState | RemovalsChanged | ConfigApplied | KeysChanged
"""The events of a node for which its process writes a file."""


def quorum_file(event: SaveState) -> Persist:
    return Persist(0, QUORUM_FILE, f"{event.state.highest_expected} {event.state.newcomer}".encode())


class SmallFiles:
    """The small files of one process. The content of the disk survives the process."""

    def __init__(self, storage: Storage, active_config: ActiveConfig, keyring: Keyring) -> None:
        self._storage = storage
        self._active_config = active_config
        self._keyring = keyring
        self._config_due = False

    def write(self, event: Written) -> None:
        """Write the file for an event."""
        storage = self._storage
        match event:
            case Persist():
                storage.persist(event)
            case SaveState():
                storage.persist(quorum_file(event))
            case RemovalsChanged():
                storage.persist(Persist(0, REMOVALS, event.data))
            case ConfigApplied():
                self._write_config()
            case KeysChanged():
                storage.persist(Persist(0, KEYRING, key_files.encode_keyring(self._keyring)[1]))

    def on_written(self, file: Persist) -> None:
        """Write the files that were waiting for this one."""
        if file.name == KEYRING:
            self._storage.persist(Persist(0, AUTHKEY, key_files.encode_keyring(self._keyring)[0]))
        elif self._config_due:
            self._write_config()

    def _write_config(self) -> None:
        self._config_due = any(map(self._storage.is_writing, (REMOVALS, TRIAL)))
        if not self._config_due:
            self._storage.persist(Persist(0, CONFIG, self._active_config.config.text))

    def close(self) -> None:
        """End the process cleanly: write all files, including those that wait."""
        late = {}
        if self._storage.is_writing(KEYRING):
            late[AUTHKEY] = key_files.encode_keyring(self._keyring)[0]
        if self._config_due:
            late[CONFIG] = self._active_config.config.text
        self._storage.close()
        self._storage.files.update(late)


class NoFiles(SmallFiles):
    """The files of a process in local mode, which are not written. filed: reports a file as written."""

    def __init__(
        self, storage: Storage, active_config: ActiveConfig, keyring: Keyring, filed: Callable[[int], None]
    ) -> None:
        super().__init__(storage, active_config, keyring)
        self._filed = filed

    def write(self, event: Written) -> None:
        if isinstance(event, Persist) and event.receipt:
            self._filed(event.receipt)

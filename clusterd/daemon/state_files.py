"""Reads and writes a node's small state files. The writes are ordered so that a crash at any point is safe.

Two state files are written before corosync.conf: the list of removed nodes, and the record of an unconfirmed change.
corosync.conf itself does not contain this information.

The keyring is written before the authkey. Otherwise, after a crash between the two writes, the daemon would mistake
the new authkey for one that an administrator had installed.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import TypeVar

from cfs.log.disk_requests import StoreImage
from clusterd.config.schema import ClusterConfig
from clusterd.node.build import SavedNode
from clusterd.records import key_files, prepared, removed_nodes, trial_record
from clusterd.state import last_config
from quorum.io import statefile
from transport.checksum import append_checksum
from transport.core import Log
from transport.errors import WireError
from transport.io.files import DiscardingWriter, FileWriter, quarantine, read_if_present, read_state_file
from transport.io.spare_files import spare_of
from transport.security.keyring import Keyring
from transport.totem import ring_seq_reserve

Kept = TypeVar("Kept")
_FIRST = (removed_nodes.NAME, trial_record.NAME)


class StateFiles:
    """Writes the state files, the configuration and the keys.

    directory:   the state directory.
    config, key: the paths of the configuration file and of the cluster key.

    Invariant: a new configuration is written only after pending writes to the state files in _FIRST have finished.
    """

    def __init__(self, writer: FileWriter | DiscardingWriter, directory: Path, config: Path, key: Path) -> None:
        self._writer = writer
        self._directory = directory
        self._config = config
        self._key = key
        self._writing: dict[str, dict[Path, bytes]] = {}  # name in _FIRST -> the files of its newest write
        self._due: ClusterConfig | None = None  # a configuration to write once those files are on disk
        self.on_config_saved: Callable[[int], None] = lambda version: None
        """Called with the version of each configuration that has reached the disk."""

    def write(self, name: str, data: bytes, done: Callable[[], None] | None = None) -> None:
        """Write a file and its spare copy to the state directory, each with a checksum.

        done: called once both files are on disk.
        """
        path, content = self._directory / name, append_checksum(data)
        unwritten = {path: content, spare_of(path): append_checksum(content)}

        def written(file: Path) -> None:
            del unwritten[file]
            if unwritten:
                return
            if self._writing.get(name) is unwritten:  # otherwise a newer write to the same file is pending
                del self._writing[name]
            if done is not None:
                done()
            if self._due is not None:
                self.write_config(self._due)

        if name in _FIRST:
            self._writing[name] = unwritten
        for file, one in list(unwritten.items()):
            self._writer.write(file, one, partial(written, file))

    def write_config(self, config: ClusterConfig) -> None:
        """Write the new active configuration to corosync.conf.

        The spare copy is written first, so that a repair from that copy never restores an old version.
        """
        self._due = config if self._writing else None
        if self._due is None:
            self.write(last_config.NAME, last_config.encode(config))
            self._writer.write(self._config, config.text, partial(self.on_config_saved, config.config_version), 0o640)

    def save_last_config(self, config: ClusterConfig) -> None:
        """Save a copy of the configuration (last_config.py), unless the saved copy is up to date."""
        kept = last_config.encode(config)
        if read_if_present(self._directory / last_config.NAME) != append_checksum(kept):
            self.write(last_config.NAME, kept)

    def write_keys(self, keyring: Keyring) -> None:
        """Write the keyring, then the authkey."""
        key, saved = key_files.encode_keyring(keyring)
        self.write(key_files.NAME, saved, lambda: self._writer.write(self._key, key))


def read_state(directory: Path, store: StoreImage, log: Log) -> SavedNode:
    """Read all state files at startup.

    store: the content of the store's directory, which has already been read.
    """
    ring_seq = read_state_file(directory / ring_seq_reserve.NAME, log)
    unknown = ring_seq == ring_seq_reserve.UNKNOWN
    return SavedNode(
        ring_seq=store.end.epoch.seq + ring_seq_reserve.SKIPPED if unknown else int.from_bytes(ring_seq or b"", "big"),
        quorum=statefile.load(directory / statefile.NAME, log),
        store=store,
        removals=_read(directory / removed_nodes.NAME, removed_nodes.decode, removed_nodes.RemovedNodes(), log),
        prepared=_read(directory / prepared.NAME, prepared.decode, prepared.PreparedChanges(), log),
        trial=_read(directory / trial_record.NAME, trial_record.decode, trial_record.NOTHING, log),
    )


def _read(path: Path, decode: Callable[[bytes], Kept], none: Kept, log: Log) -> Kept:
    """Read and decode a state file. Return the value passed as `none` if the file is missing or damaged."""
    data = read_state_file(path, log)
    try:
        return none if data is None else decode(data)
    except WireError as error:
        quarantine(path, str(error), log)
        return none

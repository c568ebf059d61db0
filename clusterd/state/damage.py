"""Finds and repairs damage to a node's files outside the store, while its daemon is stopped.

Every file has a verified second copy in the state directory:

    file              second copy
    a state file      its spare copy (transport/io/spare_files.py)
    corosync.conf     the last configuration (last_config.py)
    authkey           the keyring (clusterd/records/key_files.py)
    identity.key      its spare copy

At startup, the daemon restores a damaged file from its copy. In two cases, the daemon refuses to start until an
operator has run the repair:
- corosync.conf looks damaged. It is not restored automatically, because it may have been changed on purpose. An
  outdated file does not count as damaged: the daemon starts with the last configuration instead.
- Both a file and its copy are lost. A node must not vote after losing its record of an agreed change, a ring number
  or a removal.

The spare copy of identity.key is written last. Once it exists, all files in RECORDS have been created. If one of them
is missing after that, it must have been lost.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from cfs.io import generations
from clusterd.config import authkey
from clusterd.config.outdated import why_outdated
from clusterd.config.parser import ConfigError
from clusterd.config.schema import ClusterConfig, NodeSelector, load_config
from clusterd.config.version import increment_version
from clusterd.records import key_files, prepared, removed_nodes, trial_record
from clusterd.state import last_config
from clusterd.state.config_files import NodeFiles, key_paths, read_config
from quorum.events import SavedState
from quorum.io import statefile
from transport.checksum import append_checksum, strip_checksum
from transport.core import Log
from transport.errors import WireError
from transport.io import spare_files
from transport.io.files import write_durably
from transport.io.spare_files import is_damaged_copy, read_file, read_intact, read_spare
from transport.security.keyring import Keyring
from transport.totem import ring_seq_reserve

IDENTITY = "identity.key"
"""Only the spare of this name is in the state directory."""
RING_SEQ = ring_seq_reserve.NAME
ENDED_SESSIONS, ADDRESSES = "ended-sessions", "addresses"
USED_CODES, KNOWN_ADDRESSES = "used-codes", "known-addresses"


@dataclass(frozen=True, slots=True)
class Record:
    """A state file that cannot be derived from other files.

    check:   a function that raises WireError unless the whole file is valid.
    initial: the file's content on a new node, without the checksum.
    loss:    a description of the information that is lost with the file.
    """

    check: Callable[[bytes], object]
    initial: bytes
    loss: str


def _checked(decode: Callable[[bytes], object]) -> Callable[[bytes], object]:
    return lambda data: decode(strip_checksum(data))


RECORDS = {
    RING_SEQ: Record(
        strip_checksum, bytes(8), "the ring numbers that this node has used; to be safe, it skips many numbers"
    ),
    statefile.NAME: Record(
        statefile.decode_file,
        statefile.encode(SavedState()),
        "the highest expected votes that this node has seen; it uses the expected votes from corosync.conf instead",
    ),
    removed_nodes.NAME: Record(
        _checked(removed_nodes.decode),
        removed_nodes.RemovedNodes().encode(),
        "which nodes were removed; they stay out, and the cluster key is replaced once more",
    ),
    prepared.NAME: Record(
        _checked(prepared.decode),
        prepared.PreparedChanges().encode(),
        "a configuration change that was in progress; start all nodes before the next change",
    ),
    trial_record.NAME: Record(
        _checked(trial_record.decode),
        trial_record.NOTHING.encode(),
        "the configuration before an unconfirmed change; this node cannot roll it back",
    ),
}
SPARED = (*RECORDS, key_files.NAME, last_config.NAME, ENDED_SESSIONS, ADDRESSES, USED_CODES, KNOWN_ADDRESSES)
"""The state files that have a spare. Only those in RECORDS contain something that the node has promised."""


@dataclass(frozen=True, slots=True)
class Damage:
    """A damaged file and its repair.

    text:    what is wrong with the file, as a sentence.
    content: its replacement; None if nothing on this host can replace it.
    source:  where the replacement comes from; "" if it is not a copy.
    loss:    what may be missing after the repair; "" if nothing is.
    advice:  what else the operator can do; "" if nothing.
    manual:  True if only an operator may start the repair.
    """

    path: Path
    text: str
    content: bytes | None
    source: str = ""
    loss: str = ""
    advice: str = ""
    manual: bool = True

    def hint(self) -> str:
        """Return the advice that tells the operator what to do next."""
        if self.content is None:
            return self.advice
        return "run `clusterctl recover`" + (f", or {self.advice}" if self.advice else "")


def find_damage(files: NodeFiles) -> list[Damage]:
    """Return the damaged files of a node, without writing anything. Raises OSError.

    The list is empty if corosync.conf is unusable and there is no saved copy of it. In that case the node has never
    run.
    """
    config, found = _check_config(files)
    if config is None:
        return []
    key, identity = key_paths(files, config)
    state = _StateDirectory(files.state, _intact_identity(identity, config))
    keyring = state.read(key_files.NAME)
    # An outdated corosync.conf beside another private key shows that the whole directory is an old copy.
    is_old_copy = read_file(files.config) != config.text and _has_other_key(identity, config)
    found += _check_key(key, keyring and key_files.current_secret(strip_checksum(keyring)), config, is_old_copy)
    found += _check_identity(identity, read_spare(files.state / IDENTITY), config)
    return [*found, *state.find_damage(key_files.generation_of(_key_after(key, found)))]


def repair(files: NodeFiles, found: list[Damage], report: Callable[[str], object]) -> None:
    """Replace each damaged file for which a replacement exists, and keep the damaged version in the same directory.

    If the repair is interrupted, `find_damage` returns the files that are still damaged.
    Raises StoreBusy if the daemon is running, and OSError if a file cannot be written.
    """
    store = files.state / "store"
    lock = generations.lock(store) if found and store.is_dir() else None
    try:
        for damage in found:
            if damage.content is not None:
                spare_files.replace_damaged(
                    damage.path, damage.content, 0o640 if damage.path == files.config else 0o600
                )
                report(f"{damage.text}: {f'restored from {damage.source}' if damage.source else 'replaced'}")
    finally:
        if lock is not None:
            os.close(lock)


def mark_lost_store(state: Path, identity: bytes | None) -> None:
    """Mark the store as lost if its directory has disappeared since this node last ran. Raises OSError.

    Call this before opening the store. The mark is an empty CURRENT file. Without it, the store would look new, and a
    single node would start with an empty tree.

    The spare copy of identity.key proves that a store existed. Joining, leaving and restoring always remove that copy
    together with the store.

    identity: this node's private key, or None in local mode, where the key is not read.
    """
    store = state / "store"
    is_gone = not any((store / name).exists() for name in ("LOCK", "CURRENT", "MARKER"))
    if is_gone and (spare := read_spare(state / IDENTITY)) is not None and identity in (None, spare):
        store.mkdir(0o700, exist_ok=True)
        write_durably(store / "CURRENT", b"")


def save_copies(state: Path, identity: bytes, keyring: Keyring, log: Log) -> None:
    """Create any state files that do not exist yet, and update all spare copies. Call at startup, after `repair`."""
    try:
        if read_spare(state / IDENTITY) not in (None, identity):  # see _StateDirectory
            for name in SPARED:
                spare_files.spare_of(state / name).unlink(missing_ok=True)
        for name, record in RECORDS.items():
            if not (state / name).exists():
                write_durably(state / name, append_checksum(record.initial))
        keys = append_checksum(key_files.encode_keyring(keyring)[1])
        if read_file(state / key_files.NAME) != keys:
            write_durably(state / key_files.NAME, keys)
        for name in reversed(SPARED):  # that of RING_SEQ shows whether the others are up to date
            if (data := read_file(state / name)) is not None and _is_valid(name, data):
                spare_files.update_spare(state / name, data, log)
        spare_files.update_spare(state / IDENTITY, identity, log)
    except OSError as error:
        log.warning(f"state: cannot save copies of the files in {state}: {error.strerror}")


# -- the state files -----------------------------------------------------------------------------------------------


class _StateDirectory:
    """Reads the state files and their spare copies.

    An old directory may have been written by clusterd 0.3, which did not update the spare copies. They are ignored if
    that version may have run since they were written.

    This is assumed if the node's identity has changed, or if its ring numbers are newer than the spare's.
    """

    def __init__(self, path: Path, identity: bytes | None) -> None:
        self._path = path
        owner = read_spare(path / IDENTITY)
        foreign = None not in (owner, identity) and owner != identity
        self._complete = owner is not None and not foreign
        self._outdated = foreign or read_spare(path / RING_SEQ) not in (None, self._read_own(RING_SEQ, spare=True))

    def read(self, name: str) -> bytes | None:
        """Return the content of a state file, or of its spare copy if necessary. Return None if neither is intact."""
        return self._read_own(name, spare=not self._outdated)

    def _read_own(self, name: str, spare: bool) -> bytes | None:
        if spare:
            return read_intact(self._path / name, partial(_is_valid, name))
        data = read_file(self._path / name)
        return data if data is not None and _is_valid(name, data) else None

    def find_damage(self, generation: int) -> Iterator[Damage]:
        """Yield the damaged state files. `generation` is the generation of the cluster key."""
        for name in SPARED:
            path = self._path / name
            data, intact = read_file(path), self.read(name)
            if intact is not None and intact != data:
                yield Damage(path, _describe(path, data), intact, "its spare copy", manual=False)
            elif intact is None and name in RECORDS and (data is not None or self._has_existed(name)):
                content = append_checksum(_substitute(name, generation))
                yield Damage(path, f"{_describe(path, data)} and has no usable copy", content, loss=RECORDS[name].loss)

    def _has_existed(self, name: str) -> bool:
        """Return True if a missing file used to exist. In a directory of version 0.3, unused files are absent."""
        if self._complete or (not self._outdated and spare_files.spare_of(self._path / name).exists()):
            return True
        # The first ring needs `ringseq`. `promises` is written with the first quorum, which an epoch needs too.
        needed = name == RING_SEQ or (name == prepared.NAME and _has_epoch(self._path / "store"))
        return needed and (self._path / last_config.NAME).exists()


def _substitute(name: str, generation: int) -> bytes:
    """Return replacement content for a lost state file, based on worst-case assumptions.

    generation: the generation of the cluster key.
    """
    if name == RING_SEQ:
        return ring_seq_reserve.UNKNOWN
    if name == removed_nodes.NAME:
        return removed_nodes.RemovedNodes(forgotten=generation).encode()
    return RECORDS[name].initial


def _has_epoch(store: Path) -> bool:
    try:
        marker = generations.read_marker(store)
    except ValueError:
        return True
    return marker is not None and marker.position.epoch.seq > 0


def _is_valid(name: str, data: bytes) -> bool:
    try:
        (RECORDS[name].check if name in RECORDS else strip_checksum)(data)
    except WireError:
        return False
    return True


def _describe(path: Path, data: bytes | None) -> str:
    return f"{path} is {'missing' if data is None else 'damaged'}"


# -- the configuration and the keys --------------------------------------------------------------------------------


def _check_config(files: NodeFiles) -> tuple[ClusterConfig | None, list[Damage]]:
    """Check corosync.conf. Return the configuration that will apply after the repair, and any damage found."""
    text, last = read_file(files.config), _read_last_config(files.state)
    if last is not None and text is not None and (text == last.text or why_outdated(text, last)):
        return last, []
    advice = "correct the file (`clusterd --check` shows its errors)"
    try:
        config = read_config(files.config, files.state, files.node)
        if last is None or not _looks_damaged(config.text, last.text, files.state):
            return config, []
        advice = "raise its config_version if you have changed it on purpose"
    except ConfigError:
        if last is None:
            return None, []
    source = f"this node's last configuration, version {last.config_version}"
    return last, [Damage(files.config, _describe(files.config, text), last.text, source, advice=advice if text else "")]


def _read_last_config(state: Path) -> ClusterConfig | None:
    with suppress(WireError, ConfigError):
        me, text = last_config.decode(strip_checksum(_StateDirectory(state, None).read(last_config.NAME) or b""))
        return load_config(text, NodeSelector(id=me), active=True)
    return None


def _looks_damaged(text: bytes, last: bytes, state: Path) -> bool:
    """Return True if the configuration `text` is valid but looks like a corrupted copy of the previous one, `last`.

    A configuration that the cluster has agreed on never counts as corrupted. Nor does one with the next
    config_version, although that may differ in a single bit.
    """
    if last.rstrip(b"\n") == text.rstrip(b"\n") or not is_damaged_copy(text, last):
        return False
    if text == increment_version(last):
        return False
    agreed = _StateDirectory(state, None).read(prepared.NAME)
    return agreed is None or text not in prepared.decode(strip_checksum(agreed)).texts


def _has_other_key(identity: Path, config: ClusterConfig) -> bool:
    data = read_file(identity)
    return data is not None and not _is_listed(data, config)


def _check_key(path: Path, copy: bytes | None, config: ClusterConfig, is_old_copy: bool) -> Iterator[Damage]:
    """Yield a Damage if the cluster key is damaged. A completely different key is assumed to be intentional.

    is_old_copy: True if the file is from before this host got its present keys. Lost hosts may have that key.
    """
    data = read_file(path)
    if is_old_copy and copy and data != copy:
        yield Damage(path, f"{path} is outdated", copy, "the keyring", manual=False)
        return
    usable = data is not None and authkey.MIN_KEY <= len(data) <= authkey.MAX_KEY
    if usable and not (data and copy and is_damaged_copy(data, copy)):
        return
    if copy:
        yield Damage(path, _describe(path, data), copy, "the keyring", manual=False)
        return
    text = f"{_describe(path, data)} and has no usable copy"
    if len(config.transport.nodes) == 1:  # no other node uses it
        yield Damage(path, text, os.urandom(authkey.NEW_KEY))
    else:
        advice = (
            "copy it from another node, with the same owner and mode; if none has it, run `clusterctl keygen` on one"
        )
        yield Damage(path, text, None, advice=advice)


def _key_after(path: Path, found: list[Damage]) -> bytes:
    """Return the cluster key as it will be after the repair, or b"" if there will be none."""
    return next((damage.content for damage in found if damage.path == path), read_file(path)) or b""


def _check_identity(path: Path, copy: bytes | None, config: ClusterConfig) -> Iterator[Damage]:
    data = read_file(path)
    if _is_listed(data, config) and not (data and copy and is_damaged_copy(data, copy)):
        return
    name = config.name_of(config.me)
    text = _describe(path, data)
    if data is not None and len(data) == authkey.IDENTITY and not _is_listed(data, config):
        text = f"{path} does not match the identity listed for {name}"
    if _is_listed(copy, config):
        yield Damage(path, text, copy, "its spare copy", manual=False)
    elif len(config.transport.nodes) == 1:
        advice = "run `clusterctl leave --alone`, then `clusterctl create NAME`: this host keeps its files"
        yield Damage(path, text, None, advice=advice)
    else:
        advice = f"run `clusterctl node remove {name}` on another node, then `clusterctl leave --alone` and `join` here"
        yield Damage(path, text, None, advice=advice)


def _intact_identity(path: Path, config: ClusterConfig) -> bytes | None:
    data = read_file(path)
    return data if _is_listed(data, config) else None


def _is_listed(private: bytes | None, config: ClusterConfig) -> bool:
    """Return True if the private key `private` matches this node's public key in the nodelist."""
    listed = config.transport.nodes[config.me].identity
    return private is not None and len(private) == authkey.IDENTITY and authkey.public_half(private) == listed

"""Fuzzes the small files of a node's state directory and of its store, as after bit rot or manual edits.

Each file is read by the function that the daemon uses at start. The result is valid data or an error that the daemon
expects; data without a valid checksum is never used. Half of the inputs get a valid checksum after the change, so that
they pass that check.
"""

from __future__ import annotations

import hashlib
import tempfile
import zlib
from collections.abc import Callable
from functools import cache
from pathlib import Path

from cfs.io import generations
from cfs.io.discarded import FOLDER, DiscardedItem, list_discarded, write_description
from cfs.log.records import EpochKind, EpochRecord, Lineage, VoterSet
from clusterd.records import key_files, prepared, removed_nodes
from quorum.events import SavedState
from quorum.io import statefile
from quorum.options import MAX_VOTES
from tests.fuzz.draws import Draws
from tests.fuzz.mutation import changed
from transport.checksum import append_checksum
from transport.core import SilentLog
from transport.errors import WireError
from transport.ids import NO_RING, RingId
from transport.io.files import read_state_file
from transport.security.keyring import MAX_LIVE, MAX_RETIRED, Keyring

LOG = SilentLog()
AUTHKEY = bytes(range(256))
RING = RingId(7, 1, 99)


def _sealed_file(folder: Path, raw: bytes) -> bytes | None:
    path = folder / "file"
    path.write_bytes(raw)
    found = read_state_file(path, LOG)
    assert found is None or raw == append_checksum(found)
    assert path.exists() == (found is not None)  # a damaged file is kept under another name
    return found


@cache
def _keyring() -> bytes:
    ring = Keyring(3, AUTHKEY)
    ring.add(4, b"b" * 256)
    ring.retire(2, b"a" * 256)
    return key_files.encode_keyring(ring)[1]


def _keyring_file(folder: Path, raw: bytes) -> None:
    data = _sealed_file(folder, raw)
    ring = key_files.restore_keyring(AUTHKEY, data)
    assert len(ring.live()) <= MAX_LIVE and len(ring.retired()) <= MAX_RETIRED


def _old_keyring(data: bytes) -> bytes:
    """Return a keyring in the format of former versions, which has a second checksum inside."""
    data = b"\1" + data[1:]
    return append_checksum(data + hashlib.sha256(data).digest())


@cache
def _removed() -> bytes:
    known = (removed_nodes.RemovedNode(n, bytes([n]) * 32, 1_700_000_000, n, f"n{n}") for n in (4, 5))
    return removed_nodes.RemovedNodes(known).encode()


def _removed_file(folder: Path, raw: bytes) -> None:
    data = _sealed_file(folder, raw)
    if data is not None:
        try:
            found = removed_nodes.decode(data)
        except WireError:
            return
        assert list(removed_nodes.decode(found.encode())) == list(found)


@cache
def _promised() -> bytes:
    held = [prepared.PreparedChange(bytes([n]) * 16, n, 40 + n, (1, 2, 3), b"totem { }") for n in (8, 9)]
    return prepared.PreparedChanges(7, held).encode()


def _promised_file(folder: Path, raw: bytes) -> None:
    data = _sealed_file(folder, raw)
    if data is not None:
        try:
            found = prepared.decode(data)
        except WireError:
            return
        # A later version may have added fields, and causes of a timeout, which this one reads as "none".
        assert data.startswith(prepared.PreparedChanges(found.since, found._held).encode())
        assert prepared.decode(found.encode()).timeouts == found.timeouts


def _ringseq_file(folder: Path, raw: bytes) -> None:
    _sealed_file(folder, raw)


def _quorum_file(folder: Path, raw: bytes) -> None:
    path = folder / "quorum"
    path.write_bytes(raw)
    state = statefile.load(path, LOG)
    assert state.highest_expected <= MAX_VOTES
    if not state.lost and raw != _line(_old_quorum(state)):
        assert raw.startswith(statefile.encode(state))  # a later version may have added fields


def _old_quorum(state: SavedState) -> bytes:
    return f"highest_expected={state.highest_expected} newcomer={state.newcomer}".encode()


def _line(text: bytes) -> bytes:
    return text + f" {zlib.crc32(text):08x}\n".encode()


def _without_check(raw: bytes) -> bytes:
    return raw.rpartition(b" ")[0]


def _current_file(folder: Path, raw: bytes) -> None:
    (folder / "CURRENT").write_bytes(raw)
    try:
        generations.read_current(folder)
    except ValueError:
        pass


def _marker_file(folder: Path, raw: bytes) -> None:
    (folder / "MARKER").write_bytes(raw)
    try:
        found = generations.read_marker(folder)
    except ValueError:
        return
    assert found is not None
    generations.write_marker(folder, found)
    assert generations.read_marker(folder) == found


@cache
def _lineage() -> bytes:
    return Lineage((EpochRecord(RING, NO_RING, 1, 1, EpochKind.MAJORITY, 0, (1, 2)),), VoterSet(1, {1: 1})).encode()


def _origin_file(folder: Path, raw: bytes) -> None:
    (folder / "origin").write_bytes(raw)
    found = generations.read_origin(folder)
    assert found is None or Lineage.decode(found.encode()) == found


_DESCRIPTION = DiscardedItem("id", 1.5, "store", "lost the merge", (3, 4), (1, 9), "7.1", 3, "/somewhere")


@cache
def _description() -> bytes:
    with tempfile.TemporaryDirectory() as folder:
        return (write_description(Path(folder), _DESCRIPTION) / "description.json").read_bytes()


def _description_file(folder: Path, raw: bytes) -> None:
    place = folder / FOLDER / "id"
    place.mkdir(parents=True)
    (place / "description.json").write_bytes(raw)
    assert len(list_discarded(folder)) <= 1


@cache
def _replaces() -> bytes:
    with tempfile.TemporaryDirectory() as folder:
        path = generations.generation_path(Path(folder), 2)
        path.mkdir()
        generations.write_replaces(path, 1, _DESCRIPTION)
        return (path / "replaces").read_bytes()


def _replaces_file(folder: Path, raw: bytes) -> None:
    """Check that the previous generation is quarantined unless a valid file says that it can be deleted."""
    for number in (1, 2):
        generations.generation_path(folder, number).mkdir()
    (generations.generation_path(folder, 1) / "precious").write_bytes(b"x")
    (generations.generation_path(folder, 2) / "replaces").write_bytes(raw)
    generations.retire_old(folder, 2)
    assert generations.list_numbers(folder) == [2]
    kept = any(folder.glob(f"{FOLDER}/*/store/precious"))
    assert kept or generations.read_replaces(generations.generation_path(folder, 2)) == (1, None)


_FILES: list[tuple[Callable[[Path, bytes], None], Callable[[], bytes], Callable[[bytes], bytes]]] = [
    (_keyring_file, _keyring, append_checksum),
    (_removed_file, _removed, append_checksum),
    (_ringseq_file, lambda: (4096).to_bytes(8, "big"), append_checksum),
    (_quorum_file, lambda: statefile.encode(SavedState(5, 3)), append_checksum),
    (_current_file, lambda: b"generation 3", _line),
    (_marker_file, lambda: b"marker 3 7 1 99 9", _line),
    (_origin_file, _lineage, lambda data: zlib.crc32(data).to_bytes(4, "big") + data),
    (_description_file, _description, bytes),
    (_replaces_file, lambda: _without_check(_replaces()), _line),
    (_promised_file, _promised, append_checksum),
    (_keyring_file, _keyring, _old_keyring),
    (_quorum_file, lambda: _old_quorum(SavedState(5, 3)), _line),
]


def state_files(data: bytes) -> None:
    """Read bytes as one of the small files."""
    draw = Draws(data)
    read, recorded, sealed = draw.of(_FILES)
    with tempfile.TemporaryDirectory(dir="/dev/shm") as folder:
        match draw.below(3):
            case 0:
                raw = sealed(changed(draw, [recorded()]))
            case 1:
                raw = changed(draw, [sealed(recorded())])
            case _:
                raw = draw.rest()
        read(Path(folder), raw)

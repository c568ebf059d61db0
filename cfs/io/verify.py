"""Verifies the files of a running store by rereading them with the same checks as at startup. Nothing is changed.

The daemon runs this module as a separate process, so that the check neither delays the ring nor uses locked memory.
During the check, the log may grow, but no other file may change.

    python -m cfs.io.verify DIRECTORY INDEX         prints {"damage": MESSAGE}; MESSAGE is empty if the store is intact
"""

from __future__ import annotations

import json
import os
import sys
import time
from contextlib import suppress
from pathlib import Path

from cfs.io import generations
from cfs.io.database import DatabaseDamaged
from cfs.io.opening import find_mismatch, open_database, read_log_or_damage
from cfs.log.records import START

RATE = 16 << 20  # bytes per second
_PIECE = 256 << 10


def find_damage(root: Path, index: int) -> str:
    """Return a one-sentence description of any damage to a store's files, or "" if they are intact. Raises OSError.

    index: a committed log index that the daemon has written to disk. The log must reach at least this index.
    """
    for name in ("CURRENT", "MARKER"):
        _reload(root / name)
    try:
        current, marker = generations.read_current(root), generations.read_marker(root)
    except ValueError as error:
        return str(error)
    if current is None or marker is None:
        return f"{'CURRENT' if current is None else 'MARKER'} is missing"
    path = generations.generation_path(root, current)
    for file in sorted(path.rglob("*")):
        _reload(file)
    try:
        database, loaded = open_database(path / "tree.db", only_read=True)
    except DatabaseDamaged as error:
        return str(error)
    database.close()
    found = read_log_or_damage(path / "log")[0]
    if found.damage and found.end.index >= index:  # a frame that was being written may look corrupt, but only once
        first, found = found.damage, read_log_or_damage(path / "log")[0]
        found.damage = first if first == found.damage else ""
    if found.damage:
        return found.damage
    if found.end.index < index:
        return f"the log ends at index {found.end.index} instead of {index}"
    if found.first == START and generations.read_origin(path) is None:
        return "origin is missing or damaged"
    return find_mismatch(loaded, found)


def _reload(path: Path) -> None:
    """Drop a file from the page cache and reread it at a limited rate. Errors are left to the later checks."""
    with suppress(OSError), path.open("rb", buffering=0) as file:
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        for _ in range(0, os.fstat(file.fileno()).st_size, _PIECE):
            time.sleep(len(file.read(_PIECE)) / RATE)


def main() -> None:
    os.nice(10)
    with suppress(OSError):  # if memory is low, the kernel ends this process and not the daemon
        Path("/proc/self/oom_score_adj").write_text("500")
    sys.stdout.write(json.dumps({"damage": find_damage(Path(sys.argv[1]), int(sys.argv[2]))[:300]}))


if __name__ == "__main__":
    main()

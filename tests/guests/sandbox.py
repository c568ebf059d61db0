"""Checks from inside that a QEMU sees none of its host's files."""

from __future__ import annotations

import json
import shlex
from collections.abc import Callable
from pathlib import Path

_PROBE = Path(__file__).with_name("probe.py")
_MISSING = "No such file or directory"
_DENIED = "Permission denied"


def check_empty_root(run_line: Callable[[str], str], folder: Path | str, disk: Path | str) -> None:
    """Assert that a QEMU can open its own program, but no file of the host that everybody may read.

    run_line: runs a line of the shell as root on QEMU's host, and returns its output.
    folder:   QEMU's directory.
    disk:     a file that stands for another guest's disk.
    """
    run_line(f"setpriv --reuid=65534 --regid=65534 --clear-groups cat {disk}")
    expected = {
        "/usr/bin/qemu-system-x86_64": {"opened"},
        "/etc/passwd": {_MISSING},
        f"{disk}": {_MISSING, _DENIED},
        f"/proc/1/root{disk}": {_MISSING, _DENIED},
        f"KEYS{'/..' * 20}{disk}": {_DENIED},
    }
    answer = run_line(shlex.join(["/usr/bin/python3", "-c", _PROBE.read_text(), str(folder), *expected]))
    unexpected = {path: result for path, result in json.loads(answer).items() if result not in expected[path]}
    assert unexpected == {}

"""The names of programs that connect."""

from __future__ import annotations

import asyncio
import os
import shutil
import subprocess
import threading
from pathlib import Path

import pytest

from clusterd.compat.listener import handshake
from clusterd.compat.listener.handshake import complete_process_name, process_name


def test_a_name_cannot_forge_lines_in_the_log():
    """Every local user can choose the names of their processes."""
    file = Path("/proc/self/comm")
    before = file.read_bytes()
    file.write_bytes(b"a\nerror \x1b[2J")
    try:
        assert process_name(os.getpid()) == "a?error ?[2J"
    finally:
        file.write_bytes(before.removesuffix(b"\n"))


async def test_a_long_name_is_complete(tmp_path: Path):
    """The kernel stores only 15 characters of it."""
    program = tmp_path / "pacemaker-controld"
    program.symlink_to(shutil.which("cat") or "")
    with subprocess.Popen([program], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdin is not None and process.stdout is not None
        process.stdin.write(b"started\n")
        process.stdin.flush()
        assert process.stdout.readline() == b"started\n"
        assert await complete_process_name(process.pid) == "pacemaker-controld"
        process.stdin.close()


async def test_a_command_line_that_blocks_does_not_hold_up_other_programs(monkeypatch: pytest.MonkeyPatch):
    """It is in the program's memory, which any user can back with a FUSE file that never responds."""
    released = threading.Event()

    def read(_pid: int, file: str) -> str:
        return "pacemaker-contr" if file == "comm" else "pacemaker-controld" * released.wait(5)

    monkeypatch.setattr(handshake, "_read", read)
    asyncio.get_running_loop().call_soon(released.set)
    assert await complete_process_name(1) == "pacemaker-controld"

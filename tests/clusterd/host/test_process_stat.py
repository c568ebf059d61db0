"""The state of a process, from /proc/PID/stat."""

from __future__ import annotations

import os
import subprocess

import pytest

from clusterd.host.process_stat import ProcessStat, decode, read_stat, start_time


@pytest.mark.parametrize("name", [b"a", b"x) R ) 9 9"])
def test_the_name_of_a_process_may_contain_anything(name: bytes) -> None:
    """Fields are counted from the last parenthesis (proc(5))."""
    fields = b" ".join(b"%d" % number for number in range(4, 53))
    stat = decode(b"1 (" + name + b") S " + fields)
    assert stat == ProcessStat("S", parent=4, session=6, cpu=14 + 15, start=22, threads=20)


def test_a_process_that_ended_has_no_start_time() -> None:
    """A process whose exit status has not been collected still has an entry in /proc."""
    process = subprocess.Popen(["true"])
    os.waitid(os.P_PID, process.pid, os.WEXITED | os.WNOWAIT)
    assert read_stat(process.pid).ended
    assert start_time(process.pid) is None
    process.wait()
    assert start_time(process.pid) is None
    assert start_time(os.getpid()) == read_stat("self").start

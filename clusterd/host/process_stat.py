"""Reads the state of a process from /proc/PID/stat (proc(5))."""

from __future__ import annotations

from typing import NamedTuple


class ProcessStat(NamedTuple):
    """The state of a process.

    state:   one letter, such as R (running) or T (stopped).
    parent:  the process id of the parent.
    session: the process id of the session leader.
    cpu:     user and system time, in clock ticks.
    start:   the start time, in clock ticks since boot. Together with the pid, it identifies the process uniquely.
    threads: the number of threads. The main thread is counted even if it has exited.
    """

    state: str
    parent: int
    session: int
    cpu: int
    start: int
    threads: int = 1

    @property
    def ended(self) -> bool:
        """True for a process that has ended, even if its parent has not collected the exit status."""
        return self.state in ("Z", "X")


def read_stat(pid: int | str) -> ProcessStat:
    """Return the state of a process. Raises OSError if it does not exist.

    pid: a process id, or "self" for this process.
    """
    with open(f"/proc/{pid}/stat", "rb") as file:  # noqa: PTH123  the command line does not load pathlib
        return decode(file.read())


def decode(data: bytes) -> ProcessStat:
    """Parse the content of /proc/PID/stat. The process name, in parentheses, may contain any character."""
    fields = data.rpartition(b")")[2].split()
    return ProcessStat(
        state=fields[0].decode(),
        parent=int(fields[1]),
        session=int(fields[3]),
        cpu=int(fields[11]) + int(fields[12]),
        start=int(fields[19]),
        threads=int(fields[17]),
    )


def start_time(pid: int) -> int | None:
    """Return the start time of a process (ProcessStat.start), or None if the process has ended."""
    try:
        stat = read_stat(pid)
    except OSError:
        return None
    return None if stat.ended else stat.start

"""Traces daemons with strace, and finds acknowledgements sent before the fsyncs they need.

See docs/reference/guarantees.md, S1.

The trace has the bytes of each call. A request is read from a client's socket, its acknowledgement is written there,
and its record is written to a log segment. The record is on disk once the first fsync of that file to start after the
write has returned.

All times are from the same clock. strace stops the process at the start and the return of each call, and records the
time before the process continues. If one call causes another, their times are therefore in order.
"""

from __future__ import annotations

import re
import signal
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from clusterd.control import frames
from tests.harness.waiting import wait_until

CALLS = "pwrite64,write,writev,sendto,sendmsg,read,recvfrom,recvmsg,fsync,fdatasync"
_LINE = re.compile(r"(\d+) +(\d+\.\d+) (?:<\.\.\. (\w+) resumed>|(\w+)\((\d+)<((?:->|[^<>])*)>)(.*)", re.DOTALL)
_BYTES = re.compile(r'"((?:\\x[0-9a-f]{2})*)"')
_RESULT = re.compile(r"= (-?\d+)[^<]*<(\d+\.\d+)>$")
_MOST = 64 << 20


@dataclass(slots=True)
class Call:
    """A system call that has returned.

    started, ended: seconds.
    file: the file of the descriptor, as strace describes it.
    """

    name: str
    file: str
    started: float
    ended: float
    result: int
    data: bytes = b""


@contextmanager
def trace_processes(pids: dict[int, int], folder: Path) -> Iterator[dict[int, Path]]:
    """Run strace on all threads of these processes. Yield key -> trace file, which is complete after the block.

    pids: key -> process.
    """
    with ExitStack() as stack:
        files = {}
        for key, pid in pids.items():
            files[key] = folder / f"trace{key}"
            options = "-f -yy -xx -s 1000000 --absolute-timestamps=format:unix,precision:ns --syscall-times=ns"
            command = ["strace", *options.split(), "-e", f"trace={CALLS}", "-o", str(files[key]), "-p", str(pid)]
            process = stack.enter_context(subprocess.Popen(command, stderr=subprocess.PIPE, text=True))
            stack.callback(process.send_signal, signal.SIGTERM)
            assert process.stderr is not None
            line = process.stderr.readline()
            assert "attached" in line, line
            _wait_attached(pid)
        yield files


def _wait_attached(pid: int) -> None:
    """Wait until strace has attached to all threads. strace itself reports only the first one."""
    tasks = Path(f"/proc/{pid}/task")
    wait_until(lambda: all("TracerPid:\t0\n" not in file.read_text() for file in tasks.glob("*/status")))


def read_trace(text: str) -> list[Call]:
    """Return the calls in the order in which they ended."""
    found: list[Call] = []
    open_: dict[str, tuple[str, str, float, str]] = {}
    for line in text.splitlines():
        match = _LINE.match(line)
        if match is None:
            continue
        thread, stamp, resumed, name, _, file, rest = match.groups()
        started, ended = float(stamp), None
        if resumed is not None:
            if thread not in open_:
                continue
            ended = started
            name, file, started, before = open_.pop(thread)
            rest = before + rest
        elif rest.endswith("<unfinished ...>"):
            open_[thread] = (name, file, started, rest.removesuffix("<unfinished ...>"))
            continue
        result = _RESULT.search(rest)
        if result is None:
            continue
        data = b"".join(bytes.fromhex(part.replace("\\x", "")) for part in _BYTES.findall(rest))
        ended = started + float(result[2]) if ended is None else ended
        found.append(Call(name, _readable(file), started, ended, int(result[1]), data))
    return found


def _readable(file: str) -> str:
    return re.sub(r"\\x([0-9a-f]{2})", lambda match: chr(int(match[1], 16)), file)


@dataclass(slots=True)
class Acknowledged:
    """A write that a node has acknowledged to a client.

    at:         time when the answer was sent.
    durable_on: the nodes that have it on disk according to the answer.
    """

    node: int
    path: str
    at: float
    durable_on: list[int] = field(default_factory=list)


def find_acknowledged(node: int, calls: list[Call]) -> list[Acknowledged]:
    """Return a daemon's answers to `fs_put`."""
    requested: dict[tuple[str, int], str] = {}
    sockets: dict[tuple[str, bool], frames.Reader] = {}
    found: list[Acknowledged] = []
    for call in sorted(calls, key=lambda call: call.started):
        if "UNIX-STREAM" not in call.file or '"' not in call.file or call.result <= 0:
            continue  # a socket without a path is the event loop's own, for signals
        reads = call.name in ("read", "recvfrom", "recvmsg")
        reader = sockets.setdefault((call.file, reads), frames.Reader(_MOST, 1 << 20))
        reader.feed(call.data[: call.result])
        while (message := reader.next_message()) is not None:
            if reads and message.get("op") == "fs_put":
                requested[call.file, message["id"]] = message["args"]["path"]
            elif not reads and (path := requested.get((call.file, message.get("id", -1)))) and "ok" in message:
                found.append(Acknowledged(node, path, call.started, _durable(message["ok"])))
    return found


def _durable(answer: Any) -> list[int]:
    return list(answer["durable_on"])


def find_synced(calls: list[Call], paths: list[str]) -> dict[str, float]:
    """Return, for each path, the time at which its log record was on this node's disk.

    That is when the first successful fsync that started after the record was written has returned.
    """
    wanted = {path.encode(): path for path in paths}
    name = re.compile(b"|".join(re.escape(path) for path in wanted))
    waiting: dict[str, list[tuple[float, str]]] = {}
    found: dict[str, float] = {}
    written = [call for call in calls if call.name == "pwrite64" and call.file.endswith(".log") and call.result > 0]
    for call in written:
        for path in name.findall(call.data[: call.result]):
            waiting.setdefault(call.file, []).append((call.ended, wanted[path]))
    for call in sorted(calls, key=lambda call: call.ended):
        if call.name in ("fsync", "fdatasync") and call.result == 0:
            for ended, path in waiting.get(call.file, ()):
                if ended <= call.started and path not in found:
                    found[path] = call.ended
    return found


def find_early_answers(acks: list[Acknowledged], disks: dict[int, dict[str, float]], required: int) -> list[str]:
    """Return a sentence for each acknowledgement that was sent too early.

    Its record must be on disk on the proposer, on each node that the answer names, and on `required` nodes in total.

    disks: node -> result of `find_synced`.
    """
    problems = []
    for ack in acks:
        held = {node for node, paths in disks.items() if paths.get(ack.path, float("inf")) < ack.at}
        missing = sorted(({ack.node} | set(ack.durable_on)) - held)
        if missing or len(held) < required:
            problems.append(f"{ack.path}: acknowledged by node {ack.node} while on disk on {sorted(held)} only")
    return problems

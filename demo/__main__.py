"""`make demo`: demonstrates failover with three real daemons, and prints the duration of each step.

    python -m demo [--keep]

Exits 0 only if all steps succeed. Stops the cluster at the end, unless all steps succeeded and --keep was given.
"""

from __future__ import annotations

import contextlib
import os
import signal
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path
from types import FrameType
from typing import TYPE_CHECKING

from rich.console import Console
from rich.status import Status as Spinner
from rich.text import Text

from clusterd.client import Client, ClientError, NoQuorum
from clusterd.host.waiting import Deadline
from clusterd.lab import actions, waiting
from clusterd.lab.layout import Lab

if TYPE_CHECKING:
    from clusterd.control.responses.status import Quorum, Status

_STEP_TIMEOUT = 30.0  # seconds
_REFUSAL_TIMEOUT = 1.0  # maximum time to refuse a write without quorum, in seconds
_TRAFFIC = 1.0  # seconds of writes before and after link 0 is cut
_WIDTH = 80


class StepFailed(Exception):  # noqa: N818
    """Raised if a step does not produce the expected result. The message describes the actual result."""


class Demo:
    """A run of the demo. Each step is a method that returns sentences describing its result."""

    def __init__(self, name: str, console: Console) -> None:
        self.name = name
        self._console = console
        self._spinner: Spinner | None = None
        self.lab: Lab

    def run(self) -> None:
        """Run all steps in order. Raises StepFailed or ClientError."""
        steps: list[tuple[str, Callable[[], list[str]]]] = [
            ("start three daemons: they form a quorate ring", self._start),
            ("write a file on node 1, read it on node 3", self._write_and_read),
            ("kill node 2 with SIGKILL: the others stay quorate", self._kill_one),
            ("write again without node 2", self._write_again),
            ("kill node 3: writes are refused at once, reads still work", self._kill_another),
            ("restart both nodes: all three have identical files", self._restart),
            ("cut link 0 during writes: link 1 takes over", self._cut_link),
        ]
        for number, (title, step) in enumerate(steps, 1):
            started = time.monotonic()
            try:
                with self._console.status(title) as self._spinner:
                    results = step()
            except (StepFailed, ClientError):
                self._print_step(number, title, time.monotonic() - started, succeeded=False)
                raise
            self._print_step(number, title, time.monotonic() - started, succeeded=True)
            for sentence in results:
                self._console.print(Text(f"     {sentence}", "dim"))

    def _print_step(self, number: int, title: str, seconds: float, succeeded: bool) -> None:
        mark = Text(" ok " if succeeded else "FAIL", "bold green" if succeeded else "bold red")
        text = Text.assemble(mark, f" {number}. {title}")
        text.append(f"{seconds:.2f} s".rjust(max(1, _WIDTH - 1 - len(text))))
        self._console.print(text)

    # the steps

    def _start(self) -> list[str]:
        deadline = time.monotonic() + _STEP_TIMEOUT
        self.lab = actions.up(self.name, 3, 2, None, None, None, [], deadline, self._progress())
        waiting.wait_until_complete(self.lab, deadline, self._progress())
        status = self._status(1)
        base = f"127.{self.lab.base}.LINK.NODE"
        members = ", ".join(str(node) for node in status["ring"]["members"])
        return [f"ring {status['ring']['id']} of nodes {members} on {base}, encrypted", status["quorum"]["reason"]]

    def _write_and_read(self) -> list[str]:
        text = b"hello from node 1"
        with self._client(1) as client:
            client.mkdir("demo", parents=True)
            started = time.monotonic()
            written = client.put("demo/greeting", text)
            took = time.monotonic() - started
        with self._client(3) as client:
            found = client.cat("demo/greeting", linearizable=True)
        _check(found["data"] == text, f"node 3 read {found['data']!r}")
        where = ", ".join(str(node) for node in written["durable_on"])
        return [
            f"written in {took * 1000:.1f} ms, stored on nodes {where}, revision {written['revision']}",
            f"node 3 reads: {found['data'].decode()}",
        ]

    def _kill_one(self) -> list[str]:
        noticed = self._kill(2, survivors=[1, 3], quorate=True)
        return [f"nodes 1 and 3 noticed the failure after {noticed:.2f} s", self._status(1)["quorum"]["reason"]]

    def _write_again(self) -> list[str]:
        with self._client(1) as client:
            written = client.put("demo/greeting", b"node 2 is offline")
        with self._client(3) as client:
            found = client.cat("demo/greeting", linearizable=True)
        _check(found["data"] == b"node 2 is offline", f"node 3 read {found['data']!r}")
        return [f"revision {written['revision']}; node 3 reads: {found['data'].decode()}"]

    def _kill_another(self) -> list[str]:
        noticed = self._kill(3, survivors=[1], quorate=False)
        with self._client(1) as client:
            started = time.monotonic()
            try:
                client.put("demo/greeting", b"must not be written")
            except NoQuorum as refusal:
                took = time.monotonic() - started
                message = refusal.message
            else:
                raise StepFailed("a write was accepted without quorum")
            found = client.cat("demo/greeting")
        _check(took < _REFUSAL_TIMEOUT, f"the refusal took {took:.2f} s")
        _check(found["data"] == b"node 2 is offline", f"node 1 read {found['data']!r}")
        return [
            f"node 1 noticed the failure after {noticed:.2f} s and refused a write after {took * 1000:.1f} ms:",
            f"  {message}"[: _WIDTH - 6],
            f"node 1 still reads: {found['data'].decode()}",
        ]

    def _restart(self) -> list[str]:
        deadline = time.monotonic() + _STEP_TIMEOUT
        actions.start(self.lab, [2, 3], deadline, self._progress())
        waiting.wait_until_complete(self.lab, deadline, self._progress())
        while True:
            stores = [self._status(node)["store"] for node in self.lab.ids]
            trees = {(store["revision"], store["digest"]) for store in stores}
            if len(trees) == 1:
                break
            _check(Deadline(deadline - time.monotonic()).sleep(0.05), f"the files differ: {sorted(trees)}")
        ((revision, digest),) = trees
        return [f"all three have revision {revision}, digest {digest[:16]}..."]

    def _cut_link(self) -> list[str]:
        with _Writer(self.lab.socket(1)) as writer:
            time.sleep(_TRAFFIC)
            before = writer.written
            actions.cut(self.lab, "all", "all", 0, False)
            cut = time.monotonic()
            time.sleep(_TRAFFIC)
        _check(writer.problem is None, f"a write failed: {writer.problem}")
        _check(writer.last > cut and writer.written > before, "no write was acknowledged after the cut")
        active = {(row["peer"], row["link"]) for row in self._links() if row["active"]}
        _check(active == {(2, 1), (3, 1)}, f"data uses (peer, link) {sorted(active)}")
        members = self._status(1)["ring"]["members"]
        _check(members == [1, 2, 3], f"the ring has members {members}")
        actions.heal(self.lab, None, None, None, False)
        return [
            f"{writer.written} writes acknowledged, {writer.written - before} of them after the cut",
            f"longest gap between two writes: {writer.gap * 1000:.0f} ms; no node left the ring",
        ]

    def web_link(self) -> str:
        """Return a link that logs in one browser on node 1."""
        with self._client(1) as client:
            return f"{self.lab.web_address(1)}login?once={client.create_web_link()['secret']}"

    # helpers

    def _kill(self, victim: int, survivors: list[int], quorate: bool) -> float:
        """Kill a node. Return the number of seconds until every survivor has excluded it."""
        watchers = [_QuorumWatcher(self.lab.socket(node), victim) for node in survivors]
        for watcher in watchers:
            watcher.start_watching()
        killed = actions.kill(self.lab, [victim])[0]["time"]
        for node, watcher in zip(survivors, watchers, strict=True):
            verdict = watcher.wait(_STEP_TIMEOUT)
            _check(verdict is not None, f"node {node} did not notice the failure within {_STEP_TIMEOUT:g} s")
            assert verdict is not None
            _check(verdict["quorate"] is quorate, f"node {node} reports: {verdict['reason']}")
        return max(watcher.noticed_at for watcher in watchers) - float(killed)

    def _client(self, node: int) -> Client:
        return Client(self.lab.socket(node), name="demo")

    def _status(self, node: int) -> Status:
        with self._client(node) as client:
            return client.status()

    def _links(self) -> list[dict[str, object]]:
        with self._client(1) as client:
            return [dict(row) for row in client.links()["links"]]

    def _progress(self) -> waiting.Progress:
        return waiting.Progress(lambda text: self._spinner.update(text[: _WIDTH - 4]) if self._spinner else None)


class _QuorumWatcher(threading.Thread):
    """Watches one node's quorum verdicts until the killed node is no longer a member."""

    def __init__(self, path: str, victim: int) -> None:
        super().__init__(daemon=True)
        self._client = Client(path, name="demo")
        self._victim = victim
        self._listening = threading.Event()
        self._noticed = threading.Event()
        self._verdict: Quorum | None = None
        self.noticed_at = 0.0

    def start_watching(self) -> None:
        """Start the thread and wait for the first verdict, so that later ones are not missed."""
        self.start()
        self._listening.wait(_STEP_TIMEOUT)

    def run(self) -> None:
        with contextlib.suppress(ClientError):
            for verdict in self._client.watch_quorum():
                self._listening.set()
                if self._victim not in verdict["members"]:
                    self.noticed_at = time.time()
                    self._verdict = verdict
                    break
        self._noticed.set()

    def wait(self, timeout: float) -> Quorum | None:
        self._noticed.wait(timeout)
        return self._verdict


class _Writer(threading.Thread):
    """Writes a small file repeatedly and measures the longest gap between acknowledged writes."""

    def __init__(self, path: str) -> None:
        super().__init__(daemon=True)
        self._client = Client(path, name="demo")
        self._finished = threading.Event()
        self.written = 0
        self.gap = 0.0
        self.last = time.monotonic()
        self.problem: str | None = None

    def __enter__(self) -> _Writer:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._finished.set()
        self.join(_STEP_TIMEOUT)

    def run(self) -> None:
        with self._client as client:
            while not self._finished.is_set():
                try:
                    client.put("demo/traffic", b"%d" % self.written)
                except ClientError as error:
                    self.problem = error.message
                    return
                now = time.monotonic()
                if self.written:
                    self.gap = max(self.gap, now - self.last)
                self.last = now
                self.written += 1


def _check(succeeded: bool, result: str) -> None:
    if not succeeded:
        raise StepFailed(result)


def _exit_on_signal(number: int, _frame: FrameType | None) -> None:
    raise SystemExit(128 + number)


def main(argv: list[str] | None = None) -> int:
    """Run the demo. Return 0 if all steps succeed, 1 if one fails, or 130 after Ctrl-C."""
    keep = "--keep" in (sys.argv[1:] if argv is None else argv)
    console = Console(width=_WIDTH, highlight=False)
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, _exit_on_signal)
    signal.signal(signal.SIGINT, signal.default_int_handler)
    demo = Demo(f"demo-{os.getpid()}", console)
    console.print("[bold]clusterd[/bold]: three real daemons on this host, two links, one encrypted ring")
    started = time.monotonic()
    succeeded = False
    try:
        demo.run()
        succeeded = True
    except (StepFailed, ClientError) as error:
        console.print(Text(f"     {error}", "red"))
        _print_logs(console, demo, error)
    except KeyboardInterrupt:
        console.print("interrupted, cleaning up")
        return 130
    finally:
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):  # a second Ctrl-C must not leave daemons running
            signal.signal(number, signal.SIG_IGN)
        if not (succeeded and keep):
            actions.down(demo.name, keep=False)
    outcome = "all steps succeeded" if succeeded else "a step failed"
    console.print(f"{outcome}, {time.monotonic() - started:.1f} s in total")
    if succeeded and keep:
        command = _clusterctl()
        console.print("The cluster is still running.")
        console.print(f"Use it:   {command} --lab {demo.name} --node 1 status", soft_wrap=True)
        console.print(f"Open it:  {demo.web_link()}", soft_wrap=True)
        console.print(f"Stop it:  {command} --lab {demo.name} lab down", soft_wrap=True)
    return 0 if succeeded else 1


def _print_logs(console: Console, demo: Demo, error: Exception) -> None:
    """Print the last log lines of the node that failed to start or, after any other error, of all nodes."""
    if isinstance(error, ClientError) and "log" in error.details:
        logs = {error.node: error.details["log"]}
    elif hasattr(demo, "lab"):
        logs = {node: waiting.last_lines(demo.lab.log(node))[-5:] for node in demo.lab.ids}
    else:
        logs = {}
    for node, lines in logs.items():
        for line in lines:
            console.print(Text(f"     n{node} | {line}", "dim"), soft_wrap=True)


def _clusterctl() -> str:
    """Return the command line that runs clusterctl from this environment."""
    beside = Path(sys.executable).with_name("clusterctl")
    if not beside.exists():
        return f"{sys.executable} -m clusterd.cli"
    with contextlib.suppress(ValueError):
        return str(beside.relative_to(Path.cwd()))
    return str(beside)


if __name__ == "__main__":
    sys.exit(main())

"""Tests of commands that run until they are interrupted, and of `events`."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
from collections.abc import Callable
from typing import Any

import pytest

from clusterd.client import Client
from tests.clusterd.cli.conftest import Ctl, shaped
from tests.clusterd.conftest import ServedNode
from tests.harness.waiting import wait_until


class Stream:
    """A streaming command in its own process."""

    def __init__(self, node: ServedNode, *words: str) -> None:
        command = [sys.executable, "-m", "clusterd.cli", "--socket", node.path, *words, "--json"]
        # Shells start background jobs with SIGINT ignored.
        self.process = subprocess.Popen(
            command,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_IGN),
            env={**os.environ, "PYTHONUNBUFFERED": ""},
        )

    def line(self) -> Any:
        assert self.process.stdout is not None
        return json.loads(self.process.stdout.readline())

    def interrupt(self) -> int:
        self.process.send_signal(signal.SIGINT)
        self.process.communicate(timeout=20)
        return self.process.returncode


def test_quorum_watch_prints_state_and_changes(node: ServedNode):
    """Each line is flushed. SIGINT exits 0, even for background jobs, which shells start with SIGINT ignored."""
    stream = Stream(node, "quorum", "--watch")
    assert stream.line()["quorate"] is True
    node.run_in_loop(lambda: node.backend.set_quorate(False))
    verdict = stream.line()
    assert verdict["quorate"] is False
    shaped("quorum", verdict)
    assert stream.interrupt() == 0


@pytest.mark.slow
def test_fs_watch_and_events_print_one_object_per_line(node: ServedNode):
    watch, events = Stream(node, "fs", "watch", "--from", "0"), Stream(node, "events", "--follow")
    with Client(node.path) as client:
        client.put("a", b"")
        client.move("a", "b")
    for expected in ("put", "mv"):
        change = watch.line()
        shaped("fs_watch", change)
        assert change["op"] == expected
    wait_until(lambda: node.run_in_loop(lambda: len(node.backend.event_watchers)))
    node.run_in_loop(lambda: node.backend.happen("node 2 left"))
    event = events.line()
    shaped("events", event)
    assert event["message"] == "node 2 left"
    assert (watch.interrupt(), events.interrupt()) == (0, 0)


def test_events_prints_past_events_and_ends(ctl: Ctl, node: ServedNode):
    """The oldest event comes first, as with --follow."""
    assert ctl("events").out == "no events\n"
    for message in ("node 2 left", "node 2 joined"):
        node.run_in_loop(lambda message=message: node.backend.happen(message))
    run = ctl("events", "--json")
    shaped("past_events", run.json)
    assert [event["message"] for event in run.json["events"]] == ["node 2 left", "node 2 joined"]
    assert [line[-13:].strip() for line in ctl("events").out.splitlines()] == ["node 2 left", "node 2 joined"]


def test_events_with_follow_continues_after_the_past_events(node: ServedNode):
    node.run_in_loop(lambda: node.backend.happen("node 2 left"))
    events = Stream(node, "events", "--follow")
    assert events.line()["message"] == "node 2 left"
    node.run_in_loop(lambda: node.backend.happen("node 2 joined"))
    assert events.line()["message"] == "node 2 joined"
    assert events.interrupt() == 0


def test_log_follow(node: ServedNode):
    """The latest entries are printed in chronological order, followed by each new entry of this user."""
    with Client(node.path) as client:
        for text in ("one", "two", "three"):
            client.write_log(text, user="joe")
        stream = Stream(node, "log", "--follow", "-n", "2", "--user", "joe")
        assert [stream.line()["text"] for _ in range(2)] == ["two", "three"]
        client.write_log("not his", user="jim")
        client.write_log("four", user="joe")
    entry = stream.line()
    shaped("log_watch", entry)
    assert entry["text"] == "four"
    assert stream.interrupt() == 0


def test_stream_exits_3_when_daemon_stops(serve: Callable[..., ServedNode]):
    """A script that watches quorum must notice that the daemon has stopped."""
    served = serve()
    stream = Stream(served, "quorum", "--watch")
    stream.line()
    served.stop()
    out, err = stream.process.communicate(timeout=20)
    assert stream.process.returncode == 3
    assert json.loads(out)["error"]["code"] == "NO_DAEMON"
    assert err.count("\n") == 1


def test_interrupted_write_reports_its_id(node: ServedNode):
    """Every write has an id for checking its outcome (docs/reference/guarantees.md, S3), even after Ctrl-C."""
    node.backend.hang = True
    write = subprocess.Popen(
        [sys.executable, "-m", "clusterd.cli", "--socket", node.path, "fs", "put", "a", "/dev/null"],
        stderr=subprocess.PIPE,
        text=True,
        preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL),  # shells ignore it in background jobs
    )
    wait_until(lambda: node.backend.calls)
    write.send_signal(signal.SIGINT)
    _, said = write.communicate(timeout=20)
    assert write.returncode == 130
    assert f"fs outcome {node.backend.calls[0]}" in said

"""Tests that tables fit 80 columns, lose no text and keep the order of Proxmox VE."""

from __future__ import annotations

import io
import re
from typing import Any

import pytest
from rich.console import Console

from clusterd.cli import render
from clusterd.cli.lab.render import lab
from clusterd.text import format_age, format_moment
from tests.clusterd.fake import FakeBackend


def drawn(what: Any, width: int = 80) -> str:
    out = io.StringIO()
    Console(file=out, width=width, highlight=False).print(what)
    return out.getvalue()


def in_order(text: str, *facts: str) -> bool:
    position = 0
    for fact in facts:
        found = text.find(fact, position)
        if found < 0:
            raise AssertionError(f"{fact!r} is missing or out of order in\n{text}")
        position = found
    return True


SEED_ORDER = (
    "Cluster information",
    "Name:             lab",
    "Config Version:   1",
    "Transport:        knet",
    "Secure auth:      on",
    "Quorum information",
    "Date:",
    "Quorum provider:  corosync_votequorum",
    "Nodes:            3",
    "Node ID:          1",
    "Ring ID:          1.1a8",
    "Quorate:          Yes",
    "Votequorum information",
    "Expected votes:   3",
    "Highest expected: 3",
    "Total votes:      3",
    "Quorum:           2",
    "Flags:            Quorate",
    "Membership information",
    "Nodeid  Votes  Name",
    "1      1  n1 (local)",
    "2      1  n2",
    "3      1  n3",
)


def test_a_healthy_cluster_shows_the_verdict_and_one_table():
    verdict, empty, heading, *rows = drawn(render.brief_status(FakeBackend().status())).splitlines()
    assert (verdict, empty) == ("Quorate: 3 of 3 votes, 2 needed. Any one node may fail.", "")
    assert (heading.split()[0], [row.split()[2] for row in rows]) == ("Nodeid", ["n1", "n2", "n3"])


def test_the_brief_status_shows_what_is_unusual():
    status = FakeBackend().status()
    status["cluster"]["standalone"] = True
    status["store"] |= {"writable": False, "reason": "the disk is full"}
    assert in_order(drawn(render.brief_status(status)), "Nodeid", "standalone", "Read-only:        the disk is full")


def test_status_has_the_order_of_pvecm():
    """The order is that of `pvecm status`."""
    text = drawn(render.status(FakeBackend().status()))
    assert in_order(text, *SEED_ORDER)
    assert max(len(line) for line in text.splitlines()) <= 80


def test_status_without_quorum():
    """Without quorum, the status shows "Activity blocked", the reason and the read-only store."""
    backend = FakeBackend()
    backend.quorate, backend.members = False, [1]
    status = backend.status()
    status["store"].update(held_only_by=[1], kind="narrow", alarm=True, received=5 << 20)
    text = drawn(render.status(status))
    assert in_order(
        text,
        "Nodes:            1",
        "Quorate:          No",
        "Quorum:           2 Activity blocked",
        "Reason:           1 of 3 votes, 2 needed",
        "offline",
        "synced, read-only",
        "Read-only:        this node is not quorate",
        "Receiving:        5.0 MiB so far",
        "Degraded:         stored only on node 1",
        "Alarm:            two histories conflict",
    )


def test_status_in_local_mode():
    """The status also shows that writes are stored only on this node."""
    status = FakeBackend().status()
    assert "Mode:" not in drawn(render.status(status))
    status["quorum"]["flags"] = ["Quorate", "Forced"]
    status["store"].update(held_only_by=[1], kind="forced")
    text = drawn(render.status(status))
    assert in_order(text, "Mode:             local mode", "Quorate Forced", "Forced:           stored only on node 1")


def test_status_with_unconfirmed_change():
    """An unconfirmed change has its own line."""
    answer = FakeBackend().status()
    missing = ["no contact with n3", "link 1 to n2 is down"]
    answer["cluster"]["trial"] = {"until": answer["time"] + 43.2, "missing": missing}
    shown = "43 s left: no contact with n3; link 1 to n2"
    assert in_order(drawn(render.status(answer)), "Config Version:", "Unconfirmed:", shown, "Transport:")
    answer["cluster"]["trial"] = {"until": answer["time"] - 1.0, "missing": []}
    assert "rolling back" in drawn(render.status(answer))
    answer["cluster"]["trial"] = None
    assert "Unconfirmed" not in drawn(render.status(answer))


def test_status_with_programs_that_fence():
    """The token timeout is shown with the programs that need it."""
    answer = FakeBackend().status()
    answer["ring"]["token_s"] = 3.65
    answer["cluster"]["fencing"] = ["Pacemaker", "sbd"]
    shown = "3650 ms (Pacemaker and sbd"
    assert in_order(drawn(render.status(answer)), "Token timeout:", shown, "Quorum information")


def test_status_while_a_ring_forms():
    """The ring id is followed by the phase, and is "-" before the first ring."""
    status = FakeBackend().status()
    status["ring"].update(id=None, phase="gather")
    assert "Ring ID:          - (gather)" in drawn(render.status(status))


def test_links_with_reason_of_failure():
    backend = FakeBackend()
    backend.members = [1, 2]
    answer = backend.links()
    for link in answer["links"]:
        link["remote"] = link["remote"].replace("127.77", "192.168")
        link["tx_bytes"] = 1023 * 1024
    text = drawn(render.links(answer))
    assert max(len(line.rstrip()) for line in text.splitlines()) <= 80
    assert in_order(
        text,
        "2 n2",
        "up",
        "*",
        "3 n3",
        "down",
        f"Link 0 to n3 is down since {format_moment(answer['links'][2]['since'])}: no pong",
        "0 not authentic",
    )


def test_a_link_that_is_up_may_have_a_problem():
    """A reason is shown for links that are up, too."""
    answer = FakeBackend().links()
    answer["links"][0]["reason"] = "a packet filter drops long packets"
    assert "Link 0 to n2 is up: a packet filter drops long packets" in drawn(render.links(answer))


def test_a_node_that_keeps_failing_shows_when_it_may_return():
    """The time is below the table."""
    rows = FakeBackend().status()["nodes"]
    before = drawn(render.nodes(rows))
    rows[2] |= {"online": False, "held_until": 1e9, "reason": "keeps failing: may rejoin once stable for 4 s"}
    text = drawn(render.nodes(rows))
    assert "may rejoin" not in before
    assert re.search(r"\nn3 keeps failing: may rejoin once stable for 4 s \(at \d\d:\d\d:\d\d\)\n", text)


@pytest.mark.parametrize(
    "why, state",
    [(None, "offline"), ("disk_failed", "offline: disk failed"), ("disk_recovering", "offline: disk recovering")],
)
def test_a_node_that_gives_way_is_shown_with_the_reason(why: Any, state: str):
    rows = FakeBackend().status()["nodes"]
    rows[2] |= {"online": False, "gives_way": why}
    assert f"  {state}  " in drawn(render.nodes(rows))


@pytest.mark.parametrize(
    ("facts", "state"),
    [
        ({"mode": "sleeping", "online": False, "votes": 0}, "sleeping"),
        ({"mode": "sleeping", "online": True, "votes": 0}, "online, sleep mode"),
        ({"mode": "sleeping", "online": False, "votes": 1}, "offline, sleep mode"),
        ({"mode": "maintenance"}, "online, maintenance"),
    ],
)
def test_the_table_shows_the_mode_of_a_node(facts: Any, state: str):
    rows = FakeBackend().status()["nodes"]
    rows[2] |= facts
    assert f"  {state}  " in drawn(render.nodes(rows))


def test_eight_links_fit_a_terminal():
    """Long columns are wrapped, and no address is lost."""
    backend = FakeBackend()
    nodes = backend.nodes()["nodes"]
    nodes[0]["addresses"] = [f"192.168.{link}.101" for link in range(8)]
    text = drawn(render.nodes(nodes))
    assert max(len(line) for line in text.splitlines()) <= 80
    for link in range(8):
        assert f"192.168.{link}.101" in text


def test_lab_status():
    """A link that is cut in both directions has one line."""
    rows = [
        {"id": ident, "name": f"n{ident}", "state": state, "pid": pid, "exit": code, "web": None}
        for ident, state, pid, code in [(1, "running", 812, None), (2, "stopped", None, 137), (3, "failed", None, 1)]
    ]
    cuts = [{"from": a, "to": b, "link": link} for a, b in ((1, 2), (2, 1), (1, 3)) for link in (0, 1)]
    cuts += [{"from": a, "to": b, "link": 0} for a, b in ((0, 2), (2, 0))]
    arbiter = {"state": "running", "pid": 900, "exit": None}
    answer = {"lab": "default", "dir": "/var/tmp/x", "base": 77, "links": 2, "nodes": rows, "arbiter": arbiter}
    answer["cuts"] = cuts
    answer["delays"] = [{"nodes": pair, "round_trip_s": 0.03} for pair in ([1, 2], [2, 3])]
    text = drawn(lab(answer, {1: FakeBackend().status()}))
    assert in_order(text, "1 n1", "running", "812", "yes", "1.1a8", "1, 2, 3", "stopped (SIGKILL)", "failed (exit 1)")
    assert in_order(text, "arbiter", "900", "Cut: arbiter <-> 2\n", "Cut: 1 <-> 2 on link 0, 1", "Cut: 1 --> 3 on link")
    assert [line.rstrip() for line in text.splitlines() if "Delay" in line] == ["Delay: 1, 3 <-> 2: 30 ms"]
    assert max(len(line.rstrip()) for line in text.splitlines()) <= 80


def test_lines_are_not_wrapped_in_a_pipe(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch):
    """Long paths stay on one line for grep."""
    monkeypatch.delenv("COLUMNS", raising=False)
    entry = {"path": "x" * 300, "type": "file", "size": 1, "revision": 1, "mtime": 0.0, "writer": 1}
    print(render.to_text(render.entries([entry])))  # type: ignore[list-item]
    assert "x" * 300 in capsys.readouterr().out


@pytest.mark.parametrize(
    "seconds, words", [(0.0, "0 s"), (59.0, "59 s"), (60.0, "1 min"), (7200.0, "2 h"), (90000.0, "1 d")]
)
def test_ages(seconds: float, words: str):
    assert format_age(seconds) == words


def test_status_with_removed_data_holders() -> None:
    """The hint appears only if all listed nodes are online, because then no returning node could help."""
    status = FakeBackend().status()
    status["store"] |= {"kind": "narrow", "held_only_by": [1, 2, 3]}
    assert "`clusterctl recover`" in drawn(render.status(status))
    status["nodes"][1]["online"] = False
    assert "clusterctl recover" not in drawn(render.status(status))


def test_status_of_removed_node():
    """The advice has its own line without a label."""
    status = FakeBackend().status()
    status["cluster"]["removed"] = {"time": 1.0, "by": "n2"}
    text = drawn(render.status(status))
    assert in_order(text, "Mode:             removed from the cluster on 1970-01-01", "by n2")
    assert "\n                  To add it again, run `clusterctl leave`" in text


def test_r020_status_of_two_nodes_has_a_hint():
    """Reliable quorum requires three nodes."""
    status = FakeBackend().status()
    assert "Hint:" not in drawn(render.status(status))
    del status["nodes"][2]
    assert "two nodes cannot tolerate a failure" in drawn(render.status(status))

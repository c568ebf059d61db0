"""Tests of `link check` on a served fake node. tests/live/network/test_check_network.py runs it without a daemon."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from clusterd.netcheck import one_time_code
from tests.clusterd.cli.conftest import Ctl
from tests.clusterd.conftest import ServedNode
from tests.clusterd.fake_network import row

CODE = "A7QM-3FDA-9XWE-R2TP"


def test_measures_all_nodes_on_all_links(ctl: Ctl, node: ServedNode):
    """The command prints one row per path and one sentence per link. --json contains all measurements."""
    run = ctl("link", "check")
    assert (run.status, run.err) == (0, "")
    lines = run.out.splitlines()
    assert lines[0].split() == ["Link", "To", "Address", "Latency", "Longest", "Jitter", "Lost", "MTU"]
    assert lines[1].split() == ["0", "n2", "10.0.0.2", "0.2", "ms", "0.4", "ms", "0.01", "ms", "0", "%", "1500"]
    assert lines[-4:] == [
        "Link 0 is good: latency 0.2 ms, no packet loss.",
        "Link 1 is good: latency 0.2 ms, no packet loss.",
        "",
        "This network is suitable for a cluster.",
    ]
    answer = ctl("link", "check", "--seconds", "2", "--json").json
    assert answer["fit"] == "good" and answer["probes"] == node.backend.network.rows
    assert node.backend.network.asked == [1.0, 2.0]


def test_failing_link_exits_1(ctl: Ctl, node: ServedNode):
    """The command that opens the firewall has a line of its own and is not wrapped."""
    rows: list[Any] = [
        row("n2", 0, answered=0, state="silent", loss_there=1.0),
        row("n3", 0, loss_there=0.1, mtu_there=1400, mtu_back=1500),
        row("n4", 0, remote="[fd00:1234:5678:9abc:def0:1234:5678:9abc]:5405", latency_s=0.0123),
    ]
    node.backend.network.rows = rows
    run = ctl("link", "check")
    assert run.status == 1
    assert "    nft insert rule inet filter input udp dport 5405 accept" in run.out.splitlines()
    assert "10/0 %" in run.out and "1400/1500" in run.out
    assert max(map(len, run.out.splitlines())) <= 80
    assert ctl("link", "check", "--json").status == 1


def test_offline_node_is_not_a_network_problem(ctl: Ctl, node: ServedNode):
    """The host of an offline node refuses the packets, because no process listens there. A path without any answer,
    however, is a problem."""
    off = row("n2", 0, answered=0, state="refused")
    node.backend.network.rows = [off, row("n3", 0)]
    run = ctl("link", "check")
    assert (run.status, "not suitable" in run.out, "could not be measured" in run.out) == (1, False, True)
    node.backend.network.rows = [off, row("n3", 0, answered=0, state="silent")]
    assert "This network is not suitable for a cluster." in ctl("link", "check").out


def test_without_a_daemon(ctl: Ctl, tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """The hint explains how to create a cluster and how to measure without one."""
    monkeypatch.delenv("CLUSTERD_SOCKET")
    monkeypatch.setattr("clusterd.cli.terminal.DEFAULT_SOCKET", str(tmp_path / "none"))
    monkeypatch.setattr("clusterd.cli.hints.is_missing", lambda path: True)
    run = ctl("link", "check")
    assert run.status == 3
    assert "(this host is not in a cluster: run `clusterctl create NAME` or `clusterctl join ADDR`" in run.err
    assert ". To measure without a cluster, run `clusterctl link check --listen`" in run.err


def test_measures_another_host(ctl: Ctl, node: ServedNode):
    """Addresses are assigned to the links in order, unless their ports identify the links."""
    run = ctl("link", "check", "10.0.0.9", "10.0.1.9", "--code-file", "-", "--json", stdin=CODE.lower().encode())
    assert run.status == 0
    (targets, secret, seconds) = node.backend.network.asked[0]
    assert secret == one_time_code.code_secret(CODE) and seconds == 1.0
    assert targets == [
        {"name": "10.0.0.9", "address": "10.0.0.9", "port": 5405, "link": 0},
        {"name": "10.0.1.9", "address": "10.0.1.9", "port": 5406, "link": 1},
    ]
    ctl("link", "check", "10.0.1.9:5406", "[fd00::9]:5405", "--code-file", "-", stdin=CODE.encode())
    assert [(each["address"], each["port"], each["link"]) for each in node.backend.network.asked[1][0]] == [
        ("10.0.1.9", 5406, 1),
        ("fd00::9", 5405, 0),
    ]


def test_code_is_read_from_standard_input(ctl: Ctl, node: ServedNode):
    """Other users cannot read it there."""
    assert ctl("link", "check", "10.0.0.9", "--code-file", "-", stdin=CODE.encode()).status == 0
    assert node.backend.network.asked[0][1] == one_time_code.code_secret(CODE)


def test_listen(ctl: Ctl, node: ServedNode):
    """--listen prints the command for the other host, then the received packets. With --json, each is one object."""
    run = ctl("link", "check", "--listen", "--code-file", "-", stdin=CODE.encode())
    assert run.status == 0
    code, *lines = run.out.splitlines()
    assert code == CODE and CODE not in "".join(lines)  # not in the command, which other users could read
    assert "  clusterctl link check 10.0.0.1 10.0.1.1" in lines
    assert "Link 0: 50 packets from 10.0.0.9:5405, none lost." in run.out.splitlines()
    assert node.backend.network.asked == [(one_time_code.code_secret(CODE), 300.0, True)]
    node.backend.network.heard = []
    run = ctl("link", "check", "--listen", "--json")
    assert run.status == 1 and run.err.startswith("clusterctl: no packets received")
    assert len(run.out.splitlines()) == 2


@pytest.mark.parametrize(
    "line, told",
    [
        ("10.0.0.9", "run `clusterctl link check 10.0.0.9 --code-file FILE`"),
        ("--code-file -", "missing argument ADDR"),
        ("--links 0", "--links and --ports require --listen"),
        ("--listen --links 0", "--listen uses the ports of the running clusterd"),
        ("--listen --links 0 --ports 5405", "--links and --ports cannot be combined"),
        ("1.1.1.1 1.1.1.2 1.1.1.3 --code-file -", "3 addresses given, but this node has 2 links"),
        ("fd00::1 fd00::2 fd00::3 --code-file -", "3 addresses given, but this node has 2 links"),
        ("--seconds 600", "--seconds: the maximum is 60 per path"),
        ("1.1.1.1:a --code-file -", "1.1.1.1:a: invalid UDP port a"),
    ],
)
def test_usage_errors(ctl: Ctl, line: str, told: str):
    """The command exits 2."""
    run = ctl("link", "check", *line.split(), stdin=CODE.encode())
    assert run.status == 2 and told in run.err


def test_an_almost_correct_code_is_not_repeated(ctl: Ctl):
    run = ctl("link", "check", "10.0.0.9", "--code-file", "-", stdin=b"A7QM-3FDA")
    assert run.status == 2 and "a code has 16 letters and digits" in run.err and "A7QM" not in run.err

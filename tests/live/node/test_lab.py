"""The lab and the demo with real daemons, through the command line."""

from __future__ import annotations

import json
import os
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from clusterd.lab import layout
from tests.harness.processes import ROOT
from tests.harness.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.timeout(240)]


class LabCommand:
    """Runs clusterctl for one lab."""

    def __init__(self, name: str) -> None:
        self.name = name

    def command(self, *words: object) -> list[str]:
        return [sys.executable, "-m", "clusterd.cli", "--lab", self.name, *map(str, words)]

    def run(self, *words: object, stdin: bytes = b"") -> subprocess.CompletedProcess[bytes]:
        return subprocess.run(self.command(*words), input=stdin, capture_output=True, cwd=ROOT, timeout=120)

    def run_json(self, *words: object, stdin: bytes = b"") -> Any:
        done = self.run(*words, "--json", stdin=stdin)
        assert done.returncode == 0, (done.stdout, done.stderr)
        assert done.stdout.count(b"\n") == 1
        return json.loads(done.stdout)

    def run_failing(self, status: int, *words: object) -> Any:
        done = self.run(*words, "--json")
        assert done.returncode == status, (done.stdout, done.stderr)
        assert done.stderr.count(b"\n") == 1
        return json.loads(done.stdout)["error"]

    def run_on_node(self, node: int, *words: object, stdin: bytes = b"") -> Any:
        return self.run_json("--node", node, *words, stdin=stdin)


@pytest.fixture(scope="module")
def lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCommand]:
    """Yield a lab in a directory whose path is too long for a socket. Its three nodes are complete after each test."""
    deep = tmp_path_factory.mktemp("lab").joinpath(*["a-directory-with-a-rather-long-name"] * 4) / "lab"
    ctl = LabCommand(f"test-{os.getpid()}")
    try:
        status = ctl.run_json("lab", "up", "--dir", deep, "--set", "totem.token=800", "--timeout", 60)
        assert status["dir"] == str(deep)
        yield ctl
    finally:
        ctl.run("lab", "down")
    assert not deep.exists()
    assert ctl.run_failing(7, "lab", "status")["code"] == "NOT_FOUND"


def test_up_returns_when_the_cluster_is_complete(lab: LabCommand):
    """`lab up` returns when all nodes are synced members of a quorate ring, and `lab status` describes them."""
    found = lab.run_json("lab", "status")
    assert set(found) == {"lab", "dir", "base", "links", "nodes", "arbiter", "cuts", "delays"}
    assert (found["lab"], found["links"], found["cuts"]) == (lab.name, 2, [])
    for ident, row in enumerate(found["nodes"], 1):
        assert (row["id"], row["name"], row["state"], row["exit"]) == (ident, f"n{ident}", "running", None)
        assert row["addresses"] == [f"127.{found['base']}.{link}.{ident}" for link in (0, 1)]
        assert Path(row["config"]).parent.joinpath("pid").read_text() == f"{row['pid']}\n"
        assert Path(row["log"]).exists()
        assert Path(row["socket"]).is_socket()
        status = lab.run_on_node(ident, "status")
        assert status["node"]["pid"] == row["pid"]
        assert (status["ring"]["members"], status["quorum"]["quorate"]) == ([1, 2, 3], True)
        assert (status["store"]["state"], status["store"]["writable"]) == ("synced", True)


def test_up_can_be_repeated_with_the_same_options(lab: LabCommand):
    """`lab up` succeeds for a running lab with the same options, and fails with 6 for others."""
    before = lab.run_json("lab", "status")
    assert lab.run_json("lab", "up", "--set", "totem.token=800") == before
    assert lab.run_failing(6, "lab", "up")["code"] == "CONFLICT"
    assert lab.run_failing(6, "lab", "up", 5, "--set", "totem.token=800")["code"] == "CONFLICT"


def test_a_killed_node_returns_with_its_state(lab: LabCommand):
    """Commands to a killed node fail with 3. After `lab start`, the node has its former state again."""
    pid = lab.run_json("lab", "status")["nodes"][1]["pid"]
    written = lab.run_on_node(1, "fs", "put", "kept", stdin=b"before the kill")
    (record,) = lab.run_json("lab", "kill", 2)["nodes"]
    assert (record["id"], record["pid"]) == (2, pid)
    error = lab.run_failing(3, "--node", 2, "status")
    assert (error["code"], error["node"], error["hint"]) == ("NO_DAEMON", 2, f"clusterctl --lab {lab.name} lab start 2")
    row = lab.run_json("lab", "status")["nodes"][1]
    assert (row["state"], row["pid"], row["exit"]) == ("stopped", None, 137)
    lab.run_json("lab", "start", 2)
    status = lab.run_on_node(2, "status")
    assert (status["ring"]["members"], status["store"]["state"]) == ([1, 2, 3], "synced")
    assert status["store"]["revision"] >= written["revision"]
    assert lab.run_on_node(2, "fs", "cat", "kept")["data"] == "before the kill"


def test_a_paused_node_does_not_answer(lab: LabCommand):
    """Commands to a paused node fail immediately, and it is quorate again after `lab resume`."""
    lab.run_json("lab", "pause", "n3")
    lab.run_json("lab", "pause", 3)
    assert lab.run_json("lab", "status")["nodes"][2]["state"] == "paused"
    assert lab.run_failing(3, "--node", 3, "quorum")["hint"] == f"clusterctl --lab {lab.name} lab resume 3"
    lab.run_json("lab", "resume", 3)
    lab.run_json("lab", "resume", 3)
    assert lab.run_on_node(3, "wait-quorum", "--timeout", 20)["quorate"] is True


def test_a_cut_works_at_once_and_survives_a_restart(lab: LabCommand):
    """A cut is active when the command returns, and remains active after the node restarts."""
    found = lab.run_json("lab", "cut", "1,2", 3)
    assert found["cuts"] == sorted(
        ({"from": a, "to": b, "link": k} for a, b in ((1, 3), (2, 3), (3, 1), (3, 2)) for k in (0, 1)),
        key=lambda row: (row["from"], row["to"], row["link"]),
    )
    deadline = time.monotonic() + 20
    while lab.run("--node", 3, "quorum").returncode != 4:
        assert time.monotonic() < deadline
    began = time.monotonic()
    assert lab.run_failing(4, "--node", 3, "fs", "put", "x")["code"] == "NO_QUORUM"
    assert time.monotonic() - began < 5  # the refusal takes milliseconds, the interpreter the rest
    lab.run_json("lab", "kill", 3)
    lab.run_json("lab", "start", 3)
    assert lab.run_on_node(3, "status")["ring"]["members"] == [3]
    assert lab.run_json("lab", "heal")["cuts"] == []
    assert lab.run_on_node(3, "wait-quorum", "--timeout", 20)["members"] == [1, 2, 3]


def test_a_delay_is_the_round_trip_and_survives_a_restart(lab: LabCommand):
    def latencies() -> dict[int, float]:
        rows = lab.run_on_node(3, "link", "list")["links"]
        return {row["peer"]: row["latency_s"] or 0.0 for row in rows if row["link"] == 1}

    assert lab.run_json("lab", "delay", 3, 1, 80)["delays"] == [{"nodes": [1, 3], "round_trip_s": 0.08}]
    lab.run_json("lab", "kill", 3)
    lab.run_json("lab", "start", 3)
    wait_until(lambda: (seen := latencies())[2] < 0.04 and 0.08 <= seen[1] < 0.12, "80 ms to node 1 only")
    assert lab.run_json("lab", "delay", "all", "all", 0)["delays"] == []
    wait_until(lambda: latencies()[1] < 0.04, "the end of the delay")


def test_traffic_moves_to_the_other_link(lab: LabCommand):
    """When one link is cut, the traffic uses the other, and `links` shows the reason."""
    lab.run_json("lab", "cut", 1, 2, "--link", 0)
    deadline = time.monotonic() + 20
    while True:
        rows = {(row["peer"], row["link"]): row for row in lab.run_on_node(1, "link", "list")["links"]}
        if rows[2, 0]["state"] == "down" and rows[2, 1]["active"]:
            break
        assert time.monotonic() < deadline
    assert rows[2, 0]["reason"]
    assert lab.run_on_node(1, "quorum")["members"] == [1, 2, 3]
    lab.run_json("lab", "heal", 1, 2)


def test_stop_is_a_clean_leave(lab: LabCommand):
    """A stopped node exits with 0, and the others immediately continue without it."""
    lab.run_json("lab", "stop", 3)
    assert lab.run_json("lab", "status")["nodes"][2]["exit"] == 0
    assert lab.run_on_node(1, "quorum")["members"] == [1, 2]
    lab.run_json("lab", "start", 3)


@pytest.mark.parametrize(
    "words, status",
    [
        (("lab", "kill", 4), 7),
        (("lab", "cut", 1, 1), 2),
        (("lab", "cut", 1, 2, "--link", 2), 7),
        (("lab", "heal", 1, 9), 7),
        (("--node", "n7", "status"), 7),
        (("--node", 1, "node", "restart"), 2),
        (("--node", 1, "stop"), 2),
        (("lab", "up", 2, "--votes", "1"), 2),
        (("lab", "up", "--set", "nonsense"), 2),
    ],
)
def test_invalid_arguments_are_refused(lab: LabCommand, words: tuple[object, ...], status: int):
    """Unknown nodes and links fail with NOT_FOUND, other invalid arguments with USAGE."""
    lab.run_failing(status, *words)


def test_output_without_json_is_a_table(lab: LabCommand):
    """Without --json the commands print readable tables."""
    out = lab.run("lab", "status").stdout.decode()
    assert f"Lab {lab.name}: 3 nodes, 2 links" in out
    assert out.count("running") == 3
    assert "Quorate:          Yes" in lab.run("--node", 1, "status", "--verbose").stdout.decode()


def test_an_invalid_setting_leaves_no_lab(tmp_path: Path):
    """`lab up` with an invalid setting fails with file and line, and can be retried immediately."""
    ctl = LabCommand(f"test-bad-{os.getpid()}")
    error = ctl.run_failing(2, "lab", "up", "2", "--dir", tmp_path / "lab", "--set", "totem.link_mode=sideways")
    assert (error["code"], error["node"]) == ("CONFIG", 1)
    assert any(f"{tmp_path}/lab/n1/corosync.conf:" in line and "sideways" in line for line in error["problems"])
    assert not (tmp_path / "lab").exists()
    assert ctl.run_failing(7, "lab", "status")["code"] == "NOT_FOUND"


def test_an_impossible_directory_leaves_no_lab(tmp_path: Path):
    """`lab up` with a directory that cannot be created fails with one line and leaves nothing behind."""
    (tmp_path / "file").touch()
    ctl = LabCommand(f"test-dir-{os.getpid()}")
    assert "cannot be created" in ctl.run_failing(1, "lab", "up", "--dir", tmp_path / "file" / "lab")["message"]
    assert not Path(layout.path_of_lab(ctl.name) + ".lock").exists()


def test_addresses_in_use_are_refused(tmp_path: Path):
    """`lab up` with addresses that another program uses fails before it creates anything."""
    ctl = LabCommand(f"test-base-{os.getpid()}")
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as used:
        used.bind(("127.253.0.1", 5405))
        assert ctl.run_failing(6, "lab", "up", "--base", 253, "--dir", tmp_path / "lab")["code"] == "CONFLICT"
    assert not (tmp_path / "lab").exists()
    assert not Path(layout.path_of_lab(ctl.name) + ".lock").exists()


@pytest.mark.system
def test_the_demo_succeeds_and_cleans_up():
    """Every step of the demo succeeds, and nothing is left behind."""
    done = subprocess.run([sys.executable, "-m", "demo"], capture_output=True, text=True, cwd=ROOT, timeout=200)
    assert done.returncode == 0, done.stdout + done.stderr
    assert done.stdout.count(" ok ") == 7
    assert max(map(len, done.stdout.splitlines())) <= 80
    assert "all steps succeeded" in done.stdout


def test_an_interrupted_demo_cleans_up():
    """Ctrl-C during the demo leaves neither daemons nor directories behind."""
    demo = subprocess.Popen([sys.executable, "-m", "demo"], stdout=subprocess.PIPE, text=True, cwd=ROOT)
    assert demo.stdout is not None
    while " 2. " not in demo.stdout.readline():
        assert demo.poll() is None
    demo.send_signal(signal.SIGINT)
    out, _ = demo.communicate(timeout=60)
    assert demo.returncode == 130, out
    assert f"demo-{demo.pid}" not in layout.lab_names()
    assert not Path(layout.path_of_lab(f"demo-{demo.pid}")).exists()


def test_a_lab_with_an_arbiter():
    """One node survives the loss of the other one, and cut lines to the arbiter end its vote."""
    ctl = LabCommand(f"arbiter-{os.getpid()}")
    try:
        made = ctl.run_json("lab", "up", 2, "--arbiter", "--timeout", 60)
        assert made["arbiter"]["state"] == "running"
        assert ctl.run_on_node(2, "qdevice", "status")["qdevice"]["votes"] == 1
        ctl.run_json("lab", "kill", 1)
        assert ctl.run_on_node(2, "wait-quorum", "--timeout", 20)["quorate"] is True
        assert ctl.run_json("lab", "cut", "arbiter", 2)["cuts"] == [
            {"from": 0, "to": 2, "link": 0},
            {"from": 2, "to": 0, "link": 0},
        ]
        deadline = time.monotonic() + 30
        while ctl.run_json("--node", 2, "status")["quorum"]["quorate"]:
            assert time.monotonic() < deadline
        assert ctl.run_json("lab", "heal")["cuts"] == []
        assert ctl.run_on_node(2, "wait-quorum", "--timeout", 30)["quorate"] is True
        assert [row["id"] for row in ctl.run_json("lab", "stop", "arbiter")["nodes"]] == [0]
        assert ctl.run_json("lab", "start", "arbiter")["arbiter"]["state"] == "running"
    finally:
        ctl.run("lab", "down")


def test_recovery_without_the_arbiter():
    """The last node recovers after both the other node, which had the newest writes, and the arbiter are lost."""
    ctl = LabCommand(f"lost-{os.getpid()}")
    try:
        ctl.run_json("lab", "up", 2, "--arbiter", "--timeout", 60)
        ctl.run_json("lab", "kill", 2)
        assert ctl.run_on_node(1, "wait-quorum", "--timeout", 20)["quorate"] is True
        ctl.run_json("lab", "kill", 1)
        ctl.run_json("lab", "kill", "arbiter")
        ctl.run_json("lab", "start", 2)
        seen = ctl.run_on_node(2, "recover", "--dry-run")
        assert (seen["arbiter"], seen["may_be_lost"]) == ("lost", True)
        done = ctl.run_on_node(2, "recover", "--yes", seen["revision"])
        assert [step["what"] for step in done["done"]] == ["expected", "store", "arbiter", "nodes"]
        assert ctl.run_on_node(2, "fs", "mkdir", "after")["revision"] > seen["revision"]
        assert ctl.run_on_node(2, "qdevice", "status") == {"qdevice": None}
    finally:
        ctl.run("lab", "down")

"""The paths of Proxmox VE's API that monitoring programs read."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from clusterd.client import Client
from clusterd.web.proxmox.answers import quorum_device, resources
from tests.clusterd.conftest import ServedNode
from tests.clusterd.web.browser import Browser, FakeUsers

TOKEN = {"authorization": "PVEAPIToken=monitoring@pve!anna=secret"}
GUESTS = (
    '{"version": 7, "ids": {"100": {"node": "n1", "type": "qemu"}, "101": {"node": "n2", "type": "lxc"}, '
    '"102": {"node": "n2", "type": "qemu"}}}'
)


@pytest.fixture
def node(serve: Callable[..., ServedNode], monkeypatch: pytest.MonkeyPatch) -> ServedNode:
    """A served fake node with three guests, whose usage no program reports."""
    made = serve(users=FakeUsers())
    monkeypatch.setattr(made.backend, "special", lambda name: {"name": name, "text": GUESTS})
    return made


def read(node: ServedNode, path: str) -> Any:
    answer = Browser(node.path, user="").get(f"/api2/json/{path}", headers=TOKEN)
    assert answer.status_code == 200
    return answer.json()["data"]


def test_version(node: ServedNode):
    assert read(node, "version") == {"version": "0.1.0", "release": "0.1", "repoid": ""}


def test_cluster_status(node: ServedNode):
    cluster, first, *_, last = read(node, "cluster/status")
    assert cluster == {"type": "cluster", "id": "cluster", "name": "lab", "version": 1, "nodes": 3, "quorate": 1}
    assert (first["id"], first["nodeid"], first["local"], first["online"]) == ("node/n1", 1, 1, 1)
    assert (last["name"], last["ip"], last["local"]) == ("n3", "127.77.0.3", 0)


def test_a_host_without_a_cluster_lists_itself(node: ServedNode, monkeypatch: pytest.MonkeyPatch):
    status = node.backend.status()
    status["cluster"]["standalone"], status["nodes"] = True, status["nodes"][:1]
    monkeypatch.setattr(node.backend, "status", lambda: status)
    assert [(row["type"], row["nodeid"]) for row in read(node, "cluster/status")] == [("node", 0)]


def test_resources(node: ServedNode):
    """Nodes that are offline have no usage, even if they reported it shortly before."""
    rows = {row["id"]: row for row in read(node, "cluster/resources")}
    assert rows["node/n1"]["status"] == "online" and rows["node/n1"]["maxmem"] == 8589934592
    assert rows["qemu/100"] == {"id": "qemu/100", "type": "qemu", "vmid": 100, "node": "n1", "status": "unknown"}
    status = node.backend.status()
    status["nodes"][0]["online"] = False
    offline = resources(status, node.backend.metrics("", False)["metrics"], "{}")[0]
    assert offline["status"] == "offline" and "cpu" not in offline


@pytest.mark.parametrize(
    ("kind", "found"), [("vm", ["qemu/100", "lxc/101", "qemu/102"]), ("node", ["node/n1", "node/n2", "node/n3"])]
)
def test_resources_of_one_type(node: ServedNode, kind: str, found: list[str]):
    assert [row["id"] for row in read(node, f"cluster/resources?type={kind}")] == found


def test_quorum_device(node: ServedNode):
    """The words are those of corosync-qdevice."""
    assert read(node, "cluster/config/qdevice") == {
        "Model": "Net",
        "QNetd host": "10.0.0.9:5403",
        "Algorithm": "Fifty-Fifty split",
        "Tie-breaker": "Node with lowest node ID",
        "State": "Connected",
    }
    assert quorum_device({**node.backend.device(), "state": "off"}) == {}


@pytest.mark.parametrize(
    ("job", "missing"),
    [
        ("", [100, 101, 102]),
        ("\tall 1\n", []),
        ("\tall 1\n\tenabled 0\n", [100, 101, 102]),
        ("\tall 1\n\texclude 101,102\n", [101, 102]),
        ("\tall 1\n\tnode n2\n", [100]),
        ("\tvmid 100,102\n", [101]),
        ("\tpool web\n", [100, 102]),
        ("\tpool removed\n", [100, 101, 102]),
    ],
)
def test_guests_without_a_backup_job(node: ServedNode, job: str, missing: list[int]):
    """A guest must never be reported as covered if no job covers it."""
    with Client(node.path) as client:
        client.put("jobs.cfg", f"vzdump: nightly\n\tschedule 21:00\n{job}\nrealm-sync: other\n\tall 1\n".encode())
        client.put("user.cfg", b"user:root@pam:1:0::::::\npool:web:a comment:101:local:\n")
    assert [row["vmid"] for row in read(node, "cluster/backup-info/not-backed-up")] == missing


def test_no_backup_jobs_at_all(node: ServedNode):
    found = read(node, "cluster/backup-info/not-backed-up")
    assert found[0] == {"vmid": 100, "type": "qemu", "name": ""} and len(found) == 3


def test_a_guest_that_has_moved_has_its_newest_line():
    """Its former node keeps the last line for some minutes, and may be listed later."""
    lines = [
        {"node": node, "key": "pve2.3-vm/100", "time": time, "text": f"5:web:{state}:0"}
        for node, time, state in (("n1", 20.0, "running"), ("n2", 10.0, "stopped"))
    ]
    (guest,) = resources({"nodes": []}, lines, '{"ids": {"100": {"node": "n1", "type": "qemu"}}}')
    assert guest["status"] == "running"

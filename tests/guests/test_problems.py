"""The problems of guests have codes and times, and suggest a recovery only if it is possible."""

from __future__ import annotations

import json
import re
from typing import Any

import pytest

from guests.cluster.problems import find_problems, list_files
from guests.cluster.reports import GuestState, Report, Trouble
from tests.clusterd.fake import FakeBackend

GUEST = "nodes/n3/qemu-server/100.conf"
VMLIST = json.dumps({"ids": {"100": {"type": "qemu", "node": "n3"}}})
STORAGES = "dir: nas\n\tpath /nas\n\tshared 1\n\ndir: far\n\tpath /far\n\tshared 1\n\tnodes n2,n3\n"
JOB = "local: 100-0\n\ttarget n2\n"
TAKE = "clusterctl guest recover 100 --from n3 --to "
WAIT = "the disks of VM 100"


def status_without_n3(quorate: bool = True) -> Any:
    backend = FakeBackend()
    backend.members, backend.quorate = [1, 2], quorate
    return backend.status()


def value(status: Any, node: str, data: bytes) -> Any:
    return {"node": node, "time": status["time"], "data": data}


@pytest.mark.parametrize(
    "storage, job, replicas, quorate, fix",
    [
        ("nas", "", {}, True, f"{TAKE}n1"),
        ("far", "", {}, True, f"{TAKE}n2"),
        ("local", "", {}, True, WAIT),
        ("local", JOB, {}, True, WAIT),
        ("local", "", {100: 5}, True, WAIT),
        ("local", JOB, {100: 5}, True, f"{TAKE}n2"),
        ("nas", "", {}, False, f"{TAKE}n1"),
    ],
)
def test_guest_of_an_offline_node(storage: str, job: str, replicas: dict[int, int], quorate: bool, fix: str):
    status = status_without_n3(quorate)
    tree = {"storage.cfg": STORAGES, "replication.cfg": job, GUEST: f"scsi0: {storage}:100/vm-100-disk-0.qcow2\n"}
    files = {".vmlist": VMLIST} | {path: tree[path] for path in list_files(status, VMLIST) if path in tree}
    reports = {"n1": Report(1, 1, {}, {}, []), "n2": Report(1, 1, {}, replicas, [])}
    (found,) = find_problems(status, [value(status, node, one.encode()) for node, one in reports.items()], files)
    assert found["code"] == "guests_offline" and found["fix"].endswith(fix)
    assert ("Bring n3 back" in found["fix"], "quorum" in found["fix"]) == (fix == WAIT, not quorate)


def test_code_and_time_of_a_reported_problem():
    status = status_without_n3()
    report = Report(9, 1, {}, {}, [Trouble("error", "t", "f", "guest_crashed", 7, 100)]).encode()
    (found,) = find_problems(status, [value(status, "n1", report)], {".vmlist": "{}"})
    assert (found["code"], found["since"]) == ("guest_crashed", 7)


def test_the_advice_names_what_a_node_with_the_disks_lacks():
    status = status_without_n3()
    files = {".vmlist": VMLIST, "storage.cfg": STORAGES, GUEST: "scsi0: nas:100/vm-100-disk-0.qcow2\n"}
    report = Report(1, 1, {}, {}, [], unable={100: "swtpm is not installed"}).encode()
    (found,) = find_problems(status, [value(status, "n1", report)], files)
    assert re.search(r"n3 .* n1 .* 100: swtpm is not installed$", found["fix"])


ADD, START, REMOVE = "ha add 100 --grace-period 7", "guest start 100", "ha remove 100"


@pytest.mark.parametrize(
    ("is_asleep", "guests", "commands"),
    [
        (False, {100: GuestState("running")}, [ADD, REMOVE]),
        (False, {}, [ADD, START, REMOVE]),
        (True, {}, ["node wake n3", ADD, START, REMOVE]),
    ],
)
def test_a_guest_that_version_0_4_has_left_suspended_is_named(is_asleep: bool, guests: Any, commands: list[str]):
    """Guest 101 no longer exists."""
    status = status_without_n3()
    if is_asleep:
        status["nodes"][2] |= {"votes": 0, "mode": "sleeping"}
    files = {".vmlist": VMLIST.replace("n3", "n1"), "ha/unprotected": "100: 7\n101: 10\n"}
    (found,) = find_problems(status, [value(status, "n1", Report(1, 1, guests, {}, []).encode())], files)
    assert (found["code"], found["guest"]) == ("guest_unprotected", 100)
    assert re.findall(r"`clusterctl ([^`]*)`", found["fix"]) == commands

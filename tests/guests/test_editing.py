"""Tests the pure parts of changing, seeding, cloning and backing up a guest."""

from __future__ import annotations

import calendar
import json
import time
from collections.abc import Iterator

import pytest

from guests.cluster.reports import GuestState, Report, decode_report
from guests.config import editing
from guests.config.affinity import parse_rule
from guests.config.backup_plan import BackupPlan
from guests.config.guest_file import read_keys
from guests.config.machine import parse_machine
from guests.qemu.command_line import Descriptors, guest_arguments
from guests.qemu.tap import Tap
from guests.qemu.volumes import Image
from tests.guests.test_config import TYPICAL

DAY = 86400
SUNDAY = calendar.timegm((2026, 3, 1, 2, 0, 0))


@pytest.fixture
def utc(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    with monkeypatch.context() as patch:
        patch.setenv("TZ", "UTC")
        time.tzset()
        yield
    time.tzset()


def test_an_edit_keeps_comments_and_snapshots() -> None:
    edited = editing.edit_text(TYPICAL, {"memory": "8192", "tags": None})
    assert edited == TYPICAL.replace("memory: 4096", "memory: 8192").replace("tags: prod;web\n", "")


def test_a_clone_shares_no_identity_and_no_volume_with_its_original() -> None:
    keys = read_keys(TYPICAL + "\n") | {"ide0": "nas:100/vm-100-cloudinit.qcow2,media=cdrom"}
    derived = editing.derive_keys(keys, 200, {"scsi0": "local-lvm:vm-200-disk-0"}, b"\x02")
    assert not editing.list_identities(keys) & editing.list_identities(derived)
    assert derived["vmgenid"] != keys["vmgenid"] and derived["net0"].endswith(",bridge=vmbr0,firewall=1,tag=20")
    assert derived["ide2"] == keys["ide2"] and not any("vm-100" in value for value in derived.values())


def test_a_restored_guest_keeps_its_identity_if_it_is_alone() -> None:
    keys = read_keys(TYPICAL)
    assert editing.list_identities(editing.derive_keys(keys, 200, {}, None)) == editing.list_identities(keys)


def test_the_seed_has_the_user_and_the_network() -> None:
    lines = "ide0: local:cloudinit\nciuser: anna\nsshkeys: ssh-ed25519%20AAAA%0A\nnameserver: 192.0.2.53\n"
    text = f"{lines}ipconfig0: ip=192.0.2.10/24,gw=192.0.2.1,ip6=auto\n{TYPICAL}"
    seed = parse_machine(100, text).seed
    user = json.loads(seed["user-data"].removeprefix("#cloud-config"))
    assert (user["hostname"], user["user"]) == ("web-1", {"name": "anna"})
    assert user["ssh_authorized_keys"] == ["ssh-ed25519 AAAA"]
    nic, resolver = json.loads(seed["network-config"])["config"]
    assert nic["subnets"] == [
        {"type": "static", "address": "192.0.2.10/24", "gateway": "192.0.2.1"},
        {"type": "ipv6_slaac"},
    ]
    assert (nic["mac_address"], resolver["address"]) == ("bc:24:11:12:34:56", ["192.0.2.53"])
    assert parse_machine(100, text.replace("memory: 4096", "memory: 64")).seed == seed
    assert parse_machine(100, text.replace("anna", "bert")).seed["meta-data"] != seed["meta-data"]


def test_keys_for_cloud_init_without_its_drive_are_reported() -> None:
    assert parse_machine(100, "ciuser: anna\n").ignored == ("ciuser",)


def arguments(text: str, vhost: int | None = None) -> str:
    sockets = dict.fromkeys(("monitor", "power", "serial0"), 5)
    given = Descriptors(sockets, {"scsi0": Image((7, 8), "raw", False, True)}, {"net0": Tap("tap", 9, 9000, vhost)})
    return " ".join(guest_arguments(parse_machine(100, text), given, incoming=True))


@pytest.mark.parametrize(
    ("text", "word"),
    [
        ("vga: qxl", "qxl-vga"),
        ("vga: std", "usb-tablet"),
        ("vga: serial0\nserial0: socket", "graphics=off"),
        ("net0: virtio=02:00:00:00:00:01,bridge=vmbr0,mtu=1", "host_mtu=9000"),
    ],
)
def test_a_setting_reaches_the_command_line(text: str, word: str) -> None:
    assert word in arguments(text)


def test_the_kernel_moves_the_packets_if_it_has_vhost() -> None:
    nic = "net0: virtio=02:00:00:00:00:01,bridge=a"
    assert "tap,id=net0,fd=9,vhost=on,vhostfd=10" in arguments(nic, vhost=10)
    assert "vhost" not in arguments(nic)


@pytest.mark.parametrize(("every", "later", "due"), [(DAY, -1, -DAY), (DAY, 3600, 0), (7 * DAY, 6 * DAY, 0)])
def test_a_backup_is_due_at_its_time_of_day(utc: None, every: int, later: int, due: int) -> None:
    assert BackupPlan("local", every).last_due(SUNDAY + later) == SUNDAY + due


@pytest.mark.parametrize(("keep", "kept"), [("2", [0, 1]), ("daily=2,monthly=3", [0, 1, 29]), ("weekly=2", [0, 7])])
def test_retention_keeps_the_newest_backup_of_each_period(utc: None, keep: str, kept: list[int]) -> None:
    times = {SUNDAY - age * DAY for age in range(40)}
    assert times - BackupPlan("local", DAY, keep=keep).find_expired(times) == {SUNDAY - age * DAY for age in kept}


def test_a_restriction_follows_the_name_of_a_node_and_not_its_id() -> None:
    """The hosts of a restored cluster get their ids in the order in which they join."""
    rule = parse_rule("nodes: hp2\n")
    assert rule.allows({"id": 3, "name": "hp2", "site": None})
    assert not rule.allows({"id": 2, "name": "hp3", "site": None})


def test_the_report_of_hundreds_of_guests_fits_into_a_status_value() -> None:
    state = GuestState("running", 1 << 31, pending="cores memory", addresses="2001:db8:1:2:3:4:5:6 192.0.2.100")
    report = Report(1, 1, dict.fromkeys(range(500), state), {}, [], unable={n: f"{n:300}" for n in range(500)})
    assert len(report.encode()) <= 32 << 10
    decoded = decode_report(report.encode())
    assert len(decoded.guests) == len(decoded.unable) == 500


def test_qemu_accepts_its_monitor_before_it_starts_the_thread_for_that() -> None:
    assert "id=monitor,fd=5,server=on,wait=on" in arguments("") and "id=power,fd=5,server=on,wait=off" in arguments("")

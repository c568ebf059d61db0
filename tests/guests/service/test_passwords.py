"""Tests that only administrators can read a VM's password for cloud-init, and that the VM still gets it."""

from __future__ import annotations

import os
from collections.abc import Mapping
from pathlib import Path
from types import SimpleNamespace

import pytest

from clusterd.client import ConfigRefused, Conflict, UsageError
from clusterd.paths import guest_password_path
from guests.admin.passwords import hash_password
from guests.admin.settings import send_settings
from guests.config import password
from guests.config.guest_file import guest_path, read_keys
from guests.qemu import media
from guests.qemu.volumes import Image
from guests.service.activity import Answer
from guests.service.backup import backups
from guests.service.lifecycle import clone, create_destroy, power, renumber, settings
from tests.guests.service.rack import Rack
from tests.guests.service.test_inspection import problems
from tests.guests.service.test_migration import ONLINE, move

HASH = "$6$salt$" + "a" * 86
OTHER_HASH = "$6$salt$" + "b" * 86
PLAIN = "$ecret$pa$$word"
DRIVE = "ide2: shared:100/vm-100-cloudinit.qcow2,media=cdrom"
PRIVATE = guest_password_path(100)

Seeds = list[Mapping[str, str]]


@pytest.fixture(autouse=True)
def seeds(monkeypatch: pytest.MonkeyPatch) -> Seeds:
    """Return the seed of each QEMU that is started."""
    built: Seeds = []

    def open_seed(files: Mapping[str, str], _: Path) -> Image:
        built.append(files)
        return Image((os.open(os.devnull, os.O_RDONLY),), "raw", is_device=False, direct=False)

    monkeypatch.setattr(media, "open_seed", open_seed)
    return built


def set_password(rack: Rack, value: str | None) -> Answer:
    return rack.n1.call(settings.change, {"cipassword": value}, {})


def create(rack: Rack) -> None:
    rack.n1.call(create_destroy.define, {"kvm": "0", "ide2": "shared:cloudinit", "cipassword": HASH}, {})


def places_of(rack: Rack, secret: str) -> list[str]:
    """Return the files of the tree that contain a secret. No report or log may contain it."""
    assert secret not in repr([rack.cluster.values, rack.logged, rack.n1.warnings])
    return sorted(path for path, file in rack.cluster.tree.items() if secret in file.text)


@pytest.mark.parametrize(
    "value",
    [
        HASH,
        "$6$rounds=5000$salt$" + "a" * 86,
        "$5$salt$" + "a" * 43,
        "$1$salt$" + "a" * 22,
        "$2b$12$" + "a" * 53,
        "$7$CU..../....salt$" + "a" * 43,
        "$y$j9T$salt$" + "a" * 43,
        "$gy$j9T$salt$" + "a" * 43,
    ],
    ids=lambda value: value[:12],
)
def test_only_a_whole_crypt_format_is_a_hash(value: str) -> None:
    assert password.is_hash(value)
    for other in (value[:-1], f"{value}a", f"{value}\n", f" {value}", PLAIN, "$6$my$password"):
        assert not password.is_hash(other)


def test_a_new_password_is_private_and_reaches_the_vm(rack: Rack, seeds: Seeds) -> None:
    create(rack)
    rack.n1.call(power.start)
    assert places_of(rack, HASH) == [PRIVATE]
    assert HASH in seeds[0]["user-data"]
    assert password.mask(read_keys(rack.file().text))["cipassword"] == password.MASK


def test_a_password_is_changed_and_deleted(rack: Rack) -> None:
    create(rack)
    rack.n1.call(power.start)
    revision = rack.file().revision
    assert set_password(rack, HASH) == {"keys": {}, "pending": []}
    assert rack.file().revision == revision
    assert rack.n1.call(settings.change, {"onboot": "1"}, {}) == {"keys": {"onboot": "1"}, "pending": []}

    assert set_password(rack, OTHER_HASH) == {"keys": {"cipassword": password.MASK}, "pending": ["cipassword"]}
    assert places_of(rack, OTHER_HASH) == [PRIVATE]
    assert set_password(rack, None) == {"keys": {"cipassword": None}, "pending": ["cipassword"]}
    assert PRIVATE not in rack.cluster.tree
    assert "cipassword" not in rack.file().text

    with pytest.raises(UsageError):
        rack.n1.call(settings.change, {password.ID_KEY: "1"}, {})


def test_a_migrating_vm_keeps_the_seed_that_it_was_started_with(rack: Rack, seeds: Seeds) -> None:
    create(rack)
    rack.n1.call(power.start)
    set_password(rack, OTHER_HASH)
    move(rack, ONLINE)
    assert seeds[1] == seeds[0]
    assert HASH in seeds[1]["user-data"]
    assert places_of(rack, HASH) == []


@pytest.mark.parametrize("value", [HASH, PLAIN], ids=["hash", "plain"])
def test_an_exposed_password_is_reported_and_moved_without_changing_the_seed(
    rack: Rack, seeds: Seeds, value: str
) -> None:
    rack.add_guest(DRIVE, f"cipassword: {value}", "[before]", f"cipassword: {OTHER_HASH}", "memory: 64")
    rack.put(guest_path("n1", 101), f"hostpci0: 1\n[PENDING]\ncipassword: {OTHER_HASH}\n")
    rack.n1.call(power.start)
    rack.n1.supervise()
    assert problems(rack).keys() == {"guest_password_exposed"}

    rack.n1.call(settings.hide_password)
    rack.n1.call(settings.hide_password, vmid=101)
    assert places_of(rack, value) == [PRIVATE]
    assert places_of(rack, OTHER_HASH) == []
    assert rack.file().text.endswith("[before]\nmemory: 64")
    assert bool(rack.n1.warnings) == (value == PLAIN)
    assert problems(rack) == {}
    assert rack.n1.host.pending == {100: []}

    rack.n1.call(power.stop)
    rack.n1.call(power.start)
    assert seeds[1] == seeds[0]


def test_the_password_follows_a_clone_a_new_id_and_a_backup(rack: Rack, seeds: Seeds) -> None:
    create(rack)
    rack.n1.call(clone.clone, 101, None, False, None)
    rack.n1.call(renumber.renumber, 102, vmid=101)
    backup = rack.n1.call(backups.back_up, "shared", False)["backup"]
    rack.n1.call(create_destroy.destroy, rack.file().revision)
    rack.n1.run(backups.restore(rack.n1.host, rack.n1.user, backup, 103, None))
    assert places_of(rack, HASH) == [guest_password_path(102), guest_password_path(103)]

    for vmid in (102, 103):
        rack.n1.call(power.start, vmid=vmid)
        assert HASH in seeds[-1]["user-data"]

    (saved,) = rack.shared.glob("dump/*/guest.conf")
    assert f"cipassword: {HASH}\n" in saved.read_text()
    assert saved.stat().st_mode & 0o077 == 0


def test_a_later_vm_with_the_same_id_inherits_no_password(rack: Rack, seeds: Seeds) -> None:
    create(rack)
    rack.put(guest_path("n1", 100), f"kvm: 0\n{DRIVE}\n")
    rack.n1.call(power.start)
    assert HASH not in seeds[0]["user-data"]


def test_a_vm_does_not_start_with_another_password_than_its_own(rack: Rack, seeds: Seeds) -> None:
    create(rack)
    rack.put(PRIVATE, f"0123456789abcdef {OTHER_HASH}\n")
    with pytest.raises(ConfigRefused):
        rack.n1.call(power.start)
    rack.n1.supervise()
    assert problems(rack).keys() == {"guest_password_lost"}

    rack.n1.call(backups.back_up, "shared", False)
    assert "cipassword" not in next(rack.shared.glob("dump/*/guest.conf")).read_text()

    assert set_password(rack, HASH)["keys"] == {"cipassword": password.MASK}
    rack.n1.call(power.start)
    assert HASH in seeds[0]["user-data"]
    assert problems(rack) == {}


def test_the_password_of_a_template_with_linked_clones_can_be_replaced(rack: Rack) -> None:
    rack.add_guest("template: 1", f"cipassword: {HASH}")
    rack.put(guest_path("n1", 101), "scsi0: shared:100/vm-100-disk-0.raw/101/vm-101-disk-0.qcow2\n")
    with pytest.raises(Conflict):
        rack.n1.call(settings.change, {"cipassword": OTHER_HASH, "cores": "2"}, {})
    set_password(rack, OTHER_HASH)
    assert places_of(rack, "$6$") == [PRIVATE]


def test_no_password_is_set_or_reported_while_a_node_is_outdated(rack: Rack, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("guests.service.host.LEVEL", 2)
    rack.add_guest(f"cipassword: {HASH}")
    rack.n2.run(rack.n2.host.publish())
    rack.n1.supervise()
    assert problems(rack) == {}

    session = SimpleNamespace(cluster=rack.n1.daemon)
    guest = rack.n1.run(rack.n1.host.require_own(100))
    with pytest.raises(Conflict):
        rack.n1.run(send_settings(session, guest, "set", {"cipassword": HASH}, reads_files=False))


def test_a_hash_that_cloud_init_would_take_for_the_password_is_refused() -> None:
    assert hash_password(HASH) == HASH
    with pytest.raises(UsageError):
        hash_password("$y$j9T$salt$" + "a" * 43)

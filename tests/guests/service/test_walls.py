"""Tests that neither the tree, nor another node, nor a storage's content makes root touch other files of its host."""

from __future__ import annotations

import os
import stat
from pathlib import Path

import pytest

from clusterd.client import ClientError, ConfigRefused
from guests.cluster.recovery_nodes import read_recovery_nodes
from guests.cluster.tree import Guest
from guests.config.options import Route
from guests.config.storage import Storages
from guests.qemu import allow_list, folders
from guests.service.activity import Caller
from guests.service.ha.failover import fail_over
from guests.service.lifecycle import power
from guests.service.migration import incoming
from guests.service.replication import updates
from guests.service.storage import allow_list_check
from guests.service.transfer.offer import Offer
from tests.guests.service.rack import LOCAL, SHARED, Node, Rack
from tests.guests.service.test_failover import lose_protected_guest
from tests.guests.service.test_migration import move

DISK = Storages("", "n1").volume(LOCAL)


@pytest.fixture
def outside(tmp_path: Path) -> Path:
    """A directory of the host, with files of the names that a storage has."""
    for folder in ("", "100", "images/100"):
        (tmp_path / "etc" / folder).mkdir(parents=True)
        (tmp_path / "etc" / folder / "vm-100-disk-0.raw").write_text("secret")
    return tmp_path / "etc"


def content(folder: Path) -> dict[Path, str]:
    return {path: path.read_text() for path in folder.rglob("*") if path.is_file()}


def allow_only(node: Node, *paths: object) -> None:
    node.paths.allowed = node.paths.lab / "allowed"
    allow_list.write_allowed(node.paths.allowed, map(str, paths))


@pytest.mark.parametrize("depth", [0, 1], ids=["images/100", "images"])
def test_a_migration_does_not_follow_a_link_on_the_target(rack: Rack, outside: Path, depth: int) -> None:
    rack.add_guest(storage="local")
    link, before = rack.n2.path(LOCAL).parents[depth], content(outside)
    link.parent.mkdir(parents=True)
    link.symlink_to(outside)
    with pytest.raises(ConfigRefused, match=f"{link} is a symbolic link"):
        move(rack)
    assert (rack.owner(), content(outside)) == ("n1", before)


@pytest.mark.parametrize(
    "use",
    [
        lambda volumes: volumes.create(DISK.variant("new"), 512),
        lambda volumes: volumes.remove(DISK),
        lambda volumes: volumes.rename(DISK, DISK.variant("copy")),
        lambda volumes: volumes.open(DISK, direct=False),
    ],
    ids=["create", "remove", "rename", "open"],
)
def test_a_link_that_appears_after_the_checks_is_not_followed(rack: Rack, outside: Path, use, monkeypatch) -> None:
    rack.n1.write(LOCAL, "original")
    folder, volumes, before = rack.n1.path(LOCAL).parent, rack.n1.host.volumes, content(outside)
    folder.rename(folder.with_name("away"))
    folder.symlink_to(outside)
    monkeypatch.setattr(volumes, "exists", lambda volume: volume == DISK)
    with pytest.raises(ConfigRefused):
        use(volumes)
    assert content(outside) == before


@pytest.mark.parametrize(
    "kind", ["link", "pipe", "hard link", pytest.param("device", marks=[pytest.mark.full, pytest.mark.needs("root")])]
)
def test_only_a_regular_file_is_a_disk(rack: Rack, outside: Path, kind: str) -> None:
    rack.add_guest()
    path, secret = rack.n1.path(SHARED), outside / "vm-100-disk-0.raw"
    path.unlink()
    path.parent.chmod(0o777)
    {
        "link": lambda: path.symlink_to(secret),
        "pipe": lambda: os.mkfifo(path),
        "hard link": lambda: path.hardlink_to(secret),
        "device": lambda: os.mknod(path, stat.S_IFCHR | 0o600, os.makedev(1, 5)),
    }[kind]()
    with pytest.raises(PermissionError) as caught:
        rack.n1.call(power.start)
    assert (caught.value.filename, rack.launches) == (str(path), [])


@pytest.mark.parametrize("operation", ["migration", "copy"])
def test_another_node_cannot_replace_the_disk_of_another_guest(rack: Rack, operation: str) -> None:
    rack.add_guest(vmid=101)
    rack.n2.write(LOCAL, "of 100")
    offer = Offer(Guest(101, "n1", 1, f"kvm: 0\nscsi0: {LOCAL}"), Route("", True, 0), "", {"scsi0": 512}, b"")
    host, caller = rack.n2.host, Caller(rack.n2.user.call)
    with pytest.raises(ConfigRefused, match="belongs to another guest"):
        if operation == "copy":
            rack.n2.run(updates.receive_replica(host, caller, offer, {}))
        else:
            rack.n2.run(incoming.arrive(host, caller, offer, None, ""))
    assert rack.n2.disks() == {"0.raw": "of 100"}


def test_changes_are_not_merged_where_a_server_could_forge_the_owner(rack: Rack, monkeypatch) -> None:
    rack.n2.keep_replica()
    assert rack.n2.host.replicas.can_merge(DISK)
    monkeypatch.setattr(folders, "_LOCAL_SYSTEMS", ())
    assert not rack.n2.host.replicas.can_merge(DISK)


@pytest.mark.parametrize(
    ("section", "volume", "place"),
    [
        ("dir: s\n\tpath /srv/it's\n\tshared 1", "s:100/a.raw", """'/srv/it'"'"'s'"""),
        ("dir: s\n\tpath /srv/a/../b\n\tshared 1", "s:100/a.raw", "/srv/b"),
        ("dir: s\n\tpath /srv/a/b\n\tshared 1", "s:100/a.raw", "/srv/a/b"),
        ("lvm: s\n\tvgname system", "s:vm-100-disk-0", "lvm:system"),
        ("lvmthin: s\n\tvgname system\n\tthinpool guests", "s:vm-100-disk-0", "lvm:system"),
        ("zfspool: s\n\tpool guests", "s:vm-100-disk-0", "zfs:guests"),
    ],
)
def test_a_place_that_root_has_not_allowed_is_refused(rack: Rack, section: str, volume: str, place: str) -> None:
    allow_only(rack.n1, "/srv/a", "lvm:guests")
    with pytest.raises(ConfigRefused) as caught:
        rack.n1.host.volumes.create(Storages(section, "n1").volume(volume), 512)
    assert caught.value.hint.endswith(f"clusterctl storage allow {place}")


@pytest.mark.parametrize("section", ["dir: ../s\n\tpath /a", "lvm: s\n\tvgname a/../b", "zfspool: s\n\tpool a/../b"])
def test_a_name_cannot_be_a_path(section: str) -> None:
    assert [storage.name for storage in Storages(section, "n1").usable()] == ["local"]


def test_a_migration_to_a_node_that_does_not_allow_the_storage_names_the_command(rack: Rack, monkeypatch) -> None:
    monkeypatch.setattr(allow_list, "is_dangerous", lambda _: False)  # the rack is in /tmp
    rack.add_guest()
    allow_only(rack.n2)
    with pytest.raises(ConfigRefused, match="n2 cannot run VM 100") as caught:
        move(rack)
    assert caught.value.hint.endswith(f"clusterctl storage allow {rack.shared}")
    allow_only(rack.n2, rack.shared)
    move(rack)
    assert rack.owner() == "n2"


def test_a_node_that_does_not_allow_the_storage_does_not_take_the_guest(rack: Rack) -> None:
    allow_only(rack.n2)
    lose_protected_guest(rack)
    with pytest.raises(ClientError, match="has not allowed"):
        rack.n2.run(fail_over(rack.n2.host, 100))
    for node in (rack.n2, rack.n3):
        node.spawn(allow_list_check.follow(node.host))
        rack.wait(1)
        node.run(node.host.publish())
    guest = Guest(100, "n1", 1, rack.file().text)
    assert (rack.owner(), rack.n3.run(read_recovery_nodes(rack.n3.daemon, guest))) == ("n1", ["n3"])


def test_a_node_reports_the_storage_that_a_protected_guest_needs(rack: Rack) -> None:
    rack.add_guest()
    allow_only(rack.n2)
    rack.n2.supervise()

    def reported() -> list[tuple[str, str]]:
        rack.wait(allow_list_check.INTERVAL + 1)
        return [(one.code, one.text.partition(":")[0]) for one in rack.n2.host._published.troubles]

    assert reported() == []
    rack.set_mark(10, node=0)
    assert reported() == [("storage_not_allowed", "n2 cannot run VM 100")]
    allow_only(rack.n2, rack.shared)
    assert reported() == []

"""A joining host finds what it has to bring along, and writes its guests only over their placeholders."""

from __future__ import annotations

from pathlib import Path

import pytest

from cfs.limits import INLINE_BYTES
from clusterd.admin.cluster import leave
from clusterd.admin.cluster.join_belongings import Belongings, read_belongings, write_guests
from clusterd.admin.shared.report import Recorder
from clusterd.client import Client, Conflict, Failed
from clusterd.config.joining_guests import PLACEHOLDER
from clusterd.state.node_paths import NodePaths
from tests.clusterd.config.samples import BASE, config_of, nodelist
from tests.clusterd.config.samples import node as node_entry
from tests.clusterd.conftest import ServedNode

FOLDER = "nodes/hp4/qemu-server"


def put(node: ServedNode, files: dict[str, bytes]) -> None:
    with Client(node.path) as client:
        for path, data in files.items():
            if "/" in path:
                client.mkdir(path.rpartition("/")[0], parents=True)
            client.put(path, data)


def read(node: ServedNode, folder: Path, files: dict[str, bytes]) -> Belongings:
    put(node, files)
    return read_belongings(NodePaths(folder / "corosync.conf", folder, node.path), {"hp4", "old"})


def test_a_former_member_brings_only_what_was_its_own(node: ServedNode, tmp_path: Path) -> None:
    files = {"nodes/old/lxc/101.conf": b"\xff", "nodes/n1/qemu-server/102.conf": b"", "ha/held/102": b""}
    files |= {"storage.cfg": b"dir: all\ndir: mine\n nodes n1,old\ndir: theirs\n nodes n1\n", "ha/held/101": b""}
    files |= {"replication.cfg": b"local: 102-0\n", "priv/storage/theirs.pw": b"", "firewall/102.fw": b""}
    own = read(node, tmp_path, files)
    assert (own.guests, list(own.storages), own.held) == ({101: ("lxc", b"\xff")}, ["all", "mine"], (101,))
    assert (own.others, own.left) == (("102 of n1",), ())


def test_the_storage_local_counts_once_a_guest_uses_it(node: ServedNode, tmp_path: Path) -> None:
    """Otherwise, no renaming could end a clash with it."""
    assert read(node, tmp_path, {f"{FOLDER}/100.conf": b""}).storages == {}
    own = read(node, tmp_path, {f"{FOLDER}/100.conf": b"ide0: local:100/a.raw"})
    assert own.describe()["storages"] == {"local": {"kind": "dir", "values": {"path": "/var/lib/vz"}, "used": True}}


def test_the_files_that_stay_behind_are_listed(node: ServedNode, tmp_path: Path) -> None:
    left = {"firewall/100.fw": b"", "ha/backups/100": b"", "ha/guests/100": b"node: 0\n", "ha/placement/100": b""}
    left["priv/storage/nas.pw"] = b""
    left["replication.cfg"] = b"local: 100-0\n"
    own = read(node, tmp_path, {f"{FOLDER}/100.conf": b"", "storage.cfg": b"cifs: nas\n", **left})
    assert (own.left, own.find_obstacles()) == (tuple(left), [])


def test_a_guest_that_its_guard_would_kill_is_an_obstacle(node: ServedNode, tmp_path: Path) -> None:
    own = read(node, tmp_path, {f"{FOLDER}/100.conf": b"", "ha/guests/100": b"node: 2\npatience: 10\n"})
    assert ["`clusterctl ha remove 100`" in one for one in own.find_obstacles()] == [True]


def test_the_only_node_does_not_leave_while_its_guard_would_kill_a_guest(node: ServedNode, tmp_path: Path) -> None:
    put(node, {"nodes/n1/qemu-server/100.conf": b"", "ha/guests/100": b"node: 1\npatience: 10\n"})
    paths, config = (
        NodePaths(tmp_path / "corosync.conf", tmp_path, node.path),
        config_of(BASE + nodelist(node_entry(1))),
    )
    with pytest.raises(Conflict) as refusal:
        leave._check_may_leave(paths, config, False, False, Recorder(None))
    assert "`clusterctl ha remove 100`" in refusal.value.hint
    put(node, {"ha/guests/100": b"node: 0\npatience: 10\n"})
    leave._check_may_leave(paths, config, False, False, Recorder(None))


def test_only_placeholders_are_replaced_and_holds_come_first(node: ServedNode) -> None:
    texts = {100: b"a", 101: b"b" * (INLINE_BYTES // 2), 102: b"c" * (INLINE_BYTES // 2), 103: b"d" * 2 * INLINE_BYTES}
    put(node, {f"{FOLDER}/{number}.conf": PLACEHOLDER for number in texts} | {f"{FOLDER}/104.conf": b"theirs"})
    own = Belongings({number: ("qemu-server", data) for number, data in {**texts, 104: b"ours"}.items()}, held=(100,))
    with Client(node.path) as client:
        write_guests(client, "hp4", own)
        assert [client.cat(f"{FOLDER}/{number}.conf")["data"] for number in own.guests] == [*texts.values(), b"theirs"]
        assert client.stat("ha/held/100")["revision"] < client.stat(f"{FOLDER}/100.conf")["revision"]


def test_a_lost_reservation_fails_the_join(node: ServedNode) -> None:
    with Client(node.path) as client, pytest.raises(Failed, match=r"reserves .* 100"):
        write_guests(client, "hp4", Belongings({100: ("qemu-server", b"")}))


def test_a_guest_brings_its_private_password(node: ServedNode, tmp_path: Path) -> None:
    files = {f"{FOLDER}/100.conf": b"cipassword-id: 1", "priv/cipassword/100": b"1 own", "priv/cipassword/102": b"2 x"}
    own = read(node, tmp_path, files)
    assert own.passwords == {100: b"1 own"}

    put(node, {f"{FOLDER}/100.conf": PLACEHOLDER, "priv/cipassword/100": b"3 left over"})
    with Client(node.path) as client:
        write_guests(client, "hp4", own)
        assert client.cat("priv/cipassword/100")["data"] == b"1 own"

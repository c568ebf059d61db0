"""Tests the restore of a backup on a host without a cluster. The files are real; the daemon is not."""

from __future__ import annotations

import os
import shutil
import socket
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from cfs.io.opening import open_store
from cfs.log.disk_requests import StoreImage
from clusterd.admin.backup import new_host
from clusterd.admin.backup.archive import Backup
from clusterd.admin.cluster import create_steps
from clusterd.admin.processes import service
from clusterd.admin.shared import addresses, guard, this_node
from clusterd.admin.shared.names import LinkAddress
from clusterd.client import Conflict, Failed
from clusterd.config import authkey
from clusterd.host import disk_probe, interfaces, resolver
from clusterd.mount.mirror import File
from clusterd.state.file_swap import FileSwap
from clusterd.state.node_paths import NodePaths
from quorum.device.credentials import FORMER_PATH, PATH
from tests.clusterd.admin.backup.test_backup import CONFIG, LIMITS, file
from tests.clusterd.cli.arbiter.test_setup import credentials

BACKUP = Backup("prod", "one", 1234.5, 9, LIMITS, CONFIG, {"a": file("a", 9, b"1")})


class Host:
    """A host with a configuration and keys of its own.

    daemon:   the configuration with which the daemon runs, or None.
    clean_up: the function that would run if the command were killed now, or None.
    on_start: runs when the restored cluster has started.
    """

    def __init__(self, folder: Path) -> None:
        self.paths = NodePaths(folder / "etc" / "corosync.conf", folder / "state", str(folder / "socket"))
        self.paths.make_directories()
        for path in (self.paths.config, self.paths.authkey, self.paths.identity):
            path.write_bytes(b"old")
        self.daemon: bytes | None = b"old"
        self.clean_up: Callable[[], object] | None = None
        self.on_start: Callable[[], object] = lambda: None

    def restore(self, backup: Backup = BACKUP) -> None:
        planned = new_host.plan_host(backup, "two", {})
        new_host.restore_host(self.paths, FileSwap(self.paths), backup, planned, lambda _step: None)

    def state(self) -> tuple[bytes | None, dict[Path, bytes]]:
        """Return the daemon's configuration and the content of all files."""
        paths = self.paths.state.parent.rglob("*")
        return self.daemon, {path: path.read_bytes() for path in paths if path.is_file()}

    def store(self) -> StoreImage:
        generation, _, image = open_store(self.paths.state / "store")
        assert generation is not None
        generation.close()
        return image

    def start(self, *_arguments: object) -> None:
        self.daemon = self.daemon or self.paths.config.read_bytes()

    def stop(self, _place: NodePaths) -> None:
        self.daemon = None

    def guard(self, clean_up: Callable[[], object]) -> Callable[[], None]:
        self.clean_up = clean_up
        return lambda: setattr(self, "clean_up", None)


def with_files(*files: File) -> Backup:
    """Return a backup of these files, each with an inode of its own."""
    numbered = (replace(one, inode=number, revision=number) for number, one in enumerate(files, 1))
    return replace(BACKUP, files={one.path: one for one in numbered}, revision=len(files))


def raising(error: BaseException) -> Callable[..., None]:
    def fail(*_arguments: object) -> None:
        raise error

    return fail


def set_addresses(monkeypatch: pytest.MonkeyPatch, *own: str) -> None:
    """Give this host these addresses, each in a /24 network. Its name resolves to 203.0.113.9."""
    monkeypatch.setattr(resolver, "is_local", lambda ip: ip in own)
    monkeypatch.setattr(interfaces, "list_addresses", lambda: [interfaces.InterfaceAddress("e", ip, 24) for ip in own])
    monkeypatch.setattr(addresses, "default_address", lambda *_: "203.0.113.9")


@pytest.fixture
def host(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Host:
    host = Host(tmp_path)
    set_addresses(monkeypatch)
    monkeypatch.setattr(os, "fsync", lambda _descriptor: None)
    monkeypatch.setattr(service, "start", host.start)
    monkeypatch.setattr(service, "stop", host.stop)
    monkeypatch.setattr(disk_probe, "time_writes", lambda *_: [0.0])
    monkeypatch.setattr(service, "running_pid", lambda _place: 7 if host.daemon else None)
    monkeypatch.setattr(guard, "clean_up_if_killed", host.guard)
    monkeypatch.setattr(create_steps, "create_cluster", lambda *_: (host.start(), host.on_start()))
    return host


def test_the_restored_node_runs_with_new_private_keys(host: Host) -> None:
    """Nodes of the lost cluster cannot interfere. Nothing is left that would roll the restore back later."""
    host.restore()
    place, config = host.paths, host.paths.config.read_bytes()
    assert host.daemon == config
    assert authkey.public_half(authkey.read_identity(place.identity)).hex().encode() in config
    assert len(place.authkey.read_bytes()) == authkey.NEW_KEY
    modes = [path.stat().st_mode & 0o077 for path in (place.authkey, place.identity, place.state / "store")]
    assert modes == [0, 0, 0] and not place.config.stat().st_mode & 0o027
    assert host.clean_up is None and not FileSwap(place).pending


def test_each_restore_starts_another_history_and_keeps_the_previous_store(host: Host) -> None:
    """Otherwise, two clusters from one backup would take each other's writes for their own."""
    host.restore()
    first = host.store()
    host.restore()
    assert host.store().lineage.epochs[0].ring_id != first.lineage.epochs[0].ring_id
    assert len([*host.paths.state.rglob("tree.db")]) == 2


def test_the_restored_store_needs_no_other_node(host: Host) -> None:
    host.restore()
    store = host.store()
    (epoch,) = store.lineage.epochs
    assert (epoch.holders, store.lineage.voter_set.votes) == ((2,), {2: 1})
    assert epoch.voter_set == store.lineage.voter_set.version
    assert bytes(store.state.entries["a"].data) == b"1"


def test_old_tokens_and_locks_are_not_restored(host: Host) -> None:
    """A token may have been used since the backup. Files with similar names are restored."""
    folders = ["priv/join-token", "priv/joining", "priv/leaving", "priv/lease", "priv/lock"]
    files = [*(file(path, 1) for path in ("priv", *folders)), file("priv/locksmith", 2, b"")]
    files += [file(f"{folder}/x", 2, b"") for folder in folders]
    host.restore(replace(BACKUP, files={one.path: one for one in files}))
    assert host.store().state.entries.keys() == {"priv", "priv/locksmith"}


def test_the_copy_is_not_in_maintenance(host: Host) -> None:
    folders, work = ["ha", "nodes", "nodes/two"], ["ha/maintenance", "nodes/two/maintenance", "nodes/two/sleep"]
    files = [file(path, at, b"" if path in work else None) for at, path in enumerate([*folders, *work], 1)]
    host.restore(replace(BACKUP, files={one.path: one for one in files}))
    assert host.store().state.entries.keys() == {*folders}


def test_the_copy_has_no_key_of_the_original(host: Host) -> None:
    """Of the credentials for the arbiter, it keeps only the certificate, which is useless without a token."""
    original = credentials()
    keys = ["pve-root-ca.pem", "priv/pve-root-ca.key", "priv/authkey.key", "nodes/two/pve-ssl.key", "corosync.conf"]
    files = [*(file(path, 1) for path in ("priv", "nodes", "nodes/two")), file(PATH, 2, original.encode())]
    host.restore(with_files(*files, *(file(path, 2, b"k") for path in keys)))
    restored = {path: bytes(entry.data) for path, entry in host.store().state.entries.items() if entry.data}
    assert restored == {FORMER_PATH: original.certificate}


def test_the_nodes_of_the_original_cannot_log_in_on_the_copy(host: Host) -> None:
    keys = file("priv/authorized_keys", 1, b"ssh-rsa A root@two\nssh-rsa B anna@laptop\n")
    host.restore(with_files(file("priv", 1), file("nodes", 1), file("nodes/two", 1), keys))
    assert bytes(host.store().state.entries[keys.path].data) == b"ssh-rsa B anna@laptop\n"


def test_the_configuration_gives_no_rights_on_the_host(host: Host) -> None:
    """Whoever could change the original's configuration, or has forged the backup, is not root here."""
    hostile = CONFIG.replace(b"  version: 2\n", b"  version: 2\n  keyfile: /evil\n  token: 3000\n  future: evil\n")
    hostile = hostile.replace(b"    votes: 1\n", b"    heuristics {\nexec_a: /evil\n}\n")
    hostile += b"uidgid {\ngid: evil\n}\nweb {\nterminal: on\n}\nlogging {\nlogfile: /evil\ndebug: on\n}\n"
    backup = replace(BACKUP, config=hostile)
    host.restore(backup)
    config = host.paths.config.read_text()
    assert [word in config for word in ("evil", "terminal", "token: 3000", "debug: on")] == [False, False, True, True]
    assert {"uidgid.gid: evil", "totem.keyfile: /evil"} < {*new_host.plan_host(backup, "two", {}).omitted}


def test_the_guests_of_all_nodes_are_held(host: Host) -> None:
    files = [file(path, 1) for path in ("nodes", "nodes/one", "nodes/one/lxc", "nodes/two", "nodes/two/qemu-server")]
    files += [file("nodes/one/lxc/101.conf", 2, b""), file("nodes/two/qemu-server/100.conf", 3, b"onboot: 1\n")]
    host.restore(with_files(*files))
    assert {path for path in host.store().state.entries if "held/" in path} == {"ha/held/100", "ha/held/101"}


@pytest.mark.parametrize(
    ("keys", "nodes", "options"),
    [
        ("", {b"1" * 32}, ""),
        ("port: 7\nalgorithm: lms\ntie_breaker: 2\n", {b"1" * 32}, " --port 7 --algorithm lms"),
        ("tie_breaker: highest\n", set(), " --corosync --tie-breaker highest"),
    ],
)
def test_the_command_for_the_arbiter_has_its_old_options(keys: str, nodes: set[bytes], options: str) -> None:
    config = f"quorum {{\ndevice {{\nnet {{\nhost: pi\n{keys}}}\n}}\n}}\n".encode()
    key = file(PATH, 2, replace(credentials(), nodes=frozenset(nodes)).encode())
    found = new_host.old_arbiter(replace(BACKUP, config=config, files={PATH: key}))
    assert found is not None and found.command == f"clusterctl arbiter setup pi{options}"


def test_the_check_finds_a_busy_port_and_a_full_disk(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    """A dry run makes this check, too."""
    host.daemon = None
    set_addresses(monkeypatch, "127.0.0.1")
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as other:
        other.bind(("127.0.0.1", 0))
        backup = replace(BACKUP, config=CONFIG.replace(b"5500", b"%d" % other.getsockname()[1]))
        planned = new_host.plan_host(backup, "one", {1: LinkAddress("127.0.0.1")})
        with pytest.raises(Conflict, match="another program is using UDP port"):
            new_host.check_restore(host.paths, backup, planned)
    new_host.check_restore(host.paths, backup, planned)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=1 << 20))
    with pytest.raises(Failed, match="has 1 MiB free"):
        new_host.check_restore(host.paths, backup, planned)


def test_a_hanging_disk_is_found_before_the_daemon_stops(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    """It has permissions and free space like one that works."""
    monkeypatch.setattr(service, "stop", raising(AssertionError("the daemon was stopped")))
    monkeypatch.setattr(disk_probe, "time_writes", raising(Failed("the disk did not respond")))
    with pytest.raises(Failed, match="the disk did not respond"):
        host.restore()


@pytest.mark.parametrize(
    "backup",
    [
        replace(BACKUP, config=CONFIG.replace(b"version: 2", b"version: 9")),
        replace(BACKUP, files={"no/parent": file("no/parent", 1, b"")}),
        replace(BACKUP, files={name: file(name, 1, b"") for name in "ab"}),
        replace(BACKUP, limits={**LIMITS, "depth": 0}),
        replace(BACKUP, limits={**LIMITS, "unknown": 1}),
    ],
    ids=["setting", "tree", "inode", "limit", "unknown limit"],
)
def test_an_unusable_backup_is_refused_before_the_daemon_stops(
    host: Host, backup: Backup, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(service, "stop", raising(AssertionError("the daemon was stopped")))
    before = host.state()
    with pytest.raises(Failed):
        host.restore(backup)
    assert host.state() == before


def test_a_configuration_that_cannot_be_parsed_is_refused() -> None:
    with pytest.raises(Failed):
        new_host.old_nodes(replace(BACKUP, config=b"totem {"))
    with pytest.raises(Failed):
        new_host.old_nodes(replace(BACKUP, config=CONFIG.replace(b"nodeid: 2", b"nodeid: x")))


def test_a_host_in_a_cluster_of_corosync_is_not_changed(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(this_node, "check_no_corosync_cluster", raising(Conflict("corosync is running")))
    before = host.state()
    with pytest.raises(Conflict):
        host.restore()
    assert host.state() == before


@pytest.mark.parametrize("daemon", [b"old", None], ids=["running", "stopped"])
@pytest.mark.parametrize("error", [Failed("not writable"), KeyboardInterrupt()], ids=["failed", "interrupted"])
def test_a_failed_restore_is_rolled_back(host: Host, daemon: bytes | None, error: BaseException) -> None:
    """The old files return, and the daemon runs only if it ran before."""
    host.daemon, host.on_start = daemon, raising(error)
    before = host.state()
    with pytest.raises(type(error)):
        host.restore()
    assert host.state() == before and host.clean_up is None


def test_a_killed_restore_is_rolled_back_by_its_guardian(host: Host) -> None:
    before, after = host.state(), []

    def kill() -> None:
        assert host.clean_up is not None
        host.clean_up()
        after.append(host.state())
        raise SystemExit

    host.on_start = kill
    with pytest.raises(SystemExit):
        host.restore()
    assert after == [before]


def test_the_daemon_returns_if_the_old_files_cannot_be_moved(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(FileSwap, "move_old_files", raising(OSError("read-only file system")))
    before = host.state()
    with pytest.raises(OSError, match="read-only"):
        host.restore()
    assert host.state() == before


@pytest.mark.parametrize(
    ("own", "given", "links"),
    [
        (["192.0.2.1", "198.51.100.1"], {}, {0: "192.0.2.1", 1: "198.51.100.1"}),  # the old addresses
        (["192.0.2.7", "198.51.100.7"], {}, {0: "192.0.2.7", 1: "198.51.100.7"}),  # others in the old networks
        (["198.51.100.7"], {}, {1: "198.51.100.7"}),
        (["192.0.2.1", "192.0.2.7", "10.0.0.7"], {0: "10.0.0.7"}, {0: "10.0.0.7"}),  # the given address counts
        (["198.51.100.7"], {0: "198.51.100.7"}, {0: "198.51.100.7"}),  # no address serves two links
        (["10.0.0.7"], {}, {0: "203.0.113.9"}),
    ],
)
def test_each_link_gets_an_address_of_this_host_or_is_removed(
    monkeypatch: pytest.MonkeyPatch, own: list[str], given: dict[int, str], links: dict[int, str]
) -> None:
    set_addresses(monkeypatch, *own)
    planned = new_host.plan_host(BACKUP, "one", {link: LinkAddress(ip) for link, ip in given.items()})
    assert planned.links == links
    lines = {line.strip() for line in planned.config.decode().splitlines() if "_addr" in line}
    assert lines == {f"ring{link}_addr: {ip}" for link, ip in links.items()}

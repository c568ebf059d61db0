"""Tests the preparation that a dry run and a run share."""

from __future__ import annotations

import contextlib
import shutil
import socket
import sqlite3
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path
from unittest.mock import MagicMock

import pytest

from cfs.tree.digest import make_entry
from cfs.tree.entries import FILE, StateImage
from clusterd.admin.backup import new_host
from clusterd.admin.importing import (
    channel,
    drive,
    old_config,
    old_device,
    pacemaker,
    pmxcfs_database,
    programs,
    progress,
    to_corosync,
    workflow,
)
from clusterd.admin.importing.findings import Findings
from clusterd.admin.importing.host_steps import HostChangeover
from clusterd.admin.importing.key_agreement import KeyAgreement
from clusterd.admin.importing.lockstep import Report, Stack, Stage
from clusterd.admin.processes import replaced_units, service
from clusterd.admin.processes.stopped_node import StoppedNode
from clusterd.admin.shared import this_node
from clusterd.cli.main import main
from clusterd.client import ClientError, Conflict, Failed, OutcomeUnknown, Timeout
from clusterd.host import resolver
from clusterd.jobs import arbiter_enrollment
from clusterd.state import last_config
from tests.clusterd.admin.importing.old_host import KEYS, OldHost, Steps, describe
from transport.checksum import append_checksum

FILE_OF_PMXCFS = make_entry("storage.cfg", FILE, b"dir", revision=2, created=2, mtime=0, writer=1)


@pytest.fixture(autouse=True)
def port(host: OldHost, monkeypatch: pytest.MonkeyPatch) -> Iterator[socket.socket]:
    """Give link 0 a free port, and yield a socket with which a test can occupy it."""
    with socket.socket(type=socket.SOCK_DGRAM) as probe:
        probe.bind(("127.0.0.1", 0))
        number = probe.getsockname()[1]
    configure(b"transport: knet", b"interface {\nmcastport: %d\n}" % number)
    monkeypatch.setattr(drive, "Channel", lambda config, peers: None)
    monkeypatch.setattr(programs, "is_installed", lambda program: True)
    monkeypatch.setattr(old_config, "try_with_corosync", lambda text: None)
    with socket.socket(type=socket.SOCK_DGRAM) as made:
        yield made


def configure(old: bytes, new: bytes) -> None:
    old_config.CONFIG.write_bytes(old_config.CONFIG.read_bytes().replace(old, new))


def prepare(host: OldHost, target: Stack = "clusterd", *without: str) -> tuple[Findings, HostChangeover]:
    prepared = drive.prepare(host.paths, target, without, findings := Findings(), Steps())
    return findings, prepared[0] if prepared else None  # type: ignore[return-value]


def pretend_import(host: OldHost, size: int = 3) -> None:
    """Leave the files of a finished import, with a file of this size in the store."""
    host.paths.make_directories()
    old_config.keep_original()
    host.paths.config.write_bytes(old_config.convert(old_config.CONFIG.read_bytes(), KEYS, {}))
    entry = make_entry("large", FILE, bytes(size), revision=5, created=5, mtime=0, writer=1)
    new_host.write_store(host.paths, StateImage(1, 5, entries={"large": entry}), 1)
    pmxcfs_database.write_entries(pmxcfs_database.PATH, 2, [FILE_OF_PMXCFS])
    progress.write(host.paths, progress.Progress("clusterd", cleared=True, finished=True))


@pytest.mark.parametrize("target", ["clusterd", "corosync"])
def test_the_preparation_changes_nothing(host: OldHost, target: Stack) -> None:
    pmxcfs_database.write_entries(pmxcfs_database.PATH, 2, [FILE_OF_PMXCFS])
    if target == "corosync":
        pretend_import(host)
    before = host.list_files()
    assert describe(prepare(host, target)[0]) == ""
    assert host.list_files() == before


def damage_row() -> None:
    pmxcfs_database.write_entries(pmxcfs_database.PATH, 2, [FILE_OF_PMXCFS])
    with sqlite3.connect(pmxcfs_database.PATH) as database:
        database.execute("UPDATE tree SET parent = 9 WHERE inode = 2")
    database.close()


def link_store(host: OldHost) -> None:
    host.paths.state.mkdir()
    (host.paths.state / "store").symlink_to("/")


def damage_identity(host: OldHost) -> None:
    host.paths.make_directories()
    host.paths.write(host.paths.identity, b"short")


def run_device(host: OldHost) -> None:
    configure(b"two_node: 1", b"device {\nmodel: net\nnet {\nhost: 127.0.0.9\n}\n}")
    host.running.add("corosync-qdevice")


@pytest.mark.parametrize(
    "spoil, problem",
    [
        (lambda host: configure(b"hp2", "büro".encode()), "CONFIG:20: name must be a host name"),
        (lambda host: configure(b"version: 2", b"version: 2\nkeyfile: /none/key"), "/none/key does not exist"),
        (lambda host: configure(b"127.0.0.1", b"192.0.2.1"), "CONFIG:14: this host does not have 192.0.2.1"),
        (lambda host: Path(host.paths.socket).parent.touch(), "cannot write in"),
        (lambda host: damage_row(), "inode 2 has no directory"),
        (lambda host: pmxcfs_database.PATH.write_bytes(b"x" * 4096), "not a database"),
        (link_store, "store is a link"),
        (damage_identity, "expected 32 bytes"),
        (run_device, "stop corosync-qdevice on all nodes"),
        (lambda host: host.running.add("sbd"), "would reset this host"),
        (lambda host: host.running.clear(), "corosync is not running"),
    ],
)
def test_an_obstacle_is_found_before_the_first_step(
    host: OldHost, spoil: Callable[[OldHost], object], problem: str
) -> None:
    spoil(host)
    assert problem in describe(prepare(host)[0])


def test_only_a_missing_key_is_to_be_created(host: OldHost) -> None:
    """Proxmox VE writes the key of a joining node with mode 0644. A new key would split the running cluster."""
    old_config.AUTHKEY.chmod(0o644)
    assert "chmod 600" in (found := describe(prepare(host)[0])) and "corosync-keygen" not in found
    old_config.AUTHKEY.unlink()
    assert "corosync-keygen" in describe(prepare(host)[0])


def test_all_problems_are_reported_at_once(host: OldHost, monkeypatch: pytest.MonkeyPatch) -> None:
    """An invalid configuration hides neither the host's problems nor those of the database."""
    configure(b"nodeid: 2", b"nodeid: two")
    old_config.AUTHKEY.unlink()
    damage_row()
    monkeypatch.setattr(shutil, "disk_usage", lambda path, real=shutil.disk_usage: real(path)._replace(free=2 << 20))
    with pytest.raises(ClientError, match="4 problems on hp1") as refused:
        prepare(host)[0].raise_problems("hp1")
    assert [found["line"] for found in refused.value.as_dict()["findings"]] == [21, None, None, None]
    assert "has 2 MiB of free space" in refused.value.summary


def test_a_port_of_another_program_is_found(host: OldHost, port: socket.socket) -> None:
    """It is no obstacle if the stack that will be stopped has it."""
    changeover = prepare(host)[1]
    port.bind(("127.0.0.1", changeover.config.transport.links[0].port))
    assert "cannot use UDP port" in describe(prepare(host)[0])
    channel.try_ports(changeover.config, {0: "127.0.0.1"}, [int(Path("/proc/self").resolve().name)])


@pytest.mark.parametrize("target", ["clusterd", "corosync"])
def test_a_link_without_its_address_stays_down(host: OldHost, monkeypatch: pytest.MonkeyPatch, target: Stack) -> None:
    """Both stacks run with the other link, so the step that stops them must not fail."""
    for node in (1, 2):
        configure(b"nodeid: %d" % node, b"nodeid: %d\nring1_addr: 192.0.2.%d" % (node, node))
    if target == "corosync":
        pretend_import(host)
    findings, changeover = prepare(host, target)
    assert not findings.problems and "192.0.2.1, its address on link 1" in str(findings.warnings)
    host.running.clear()
    changeover.stop_stacks()
    changeover.free_ports()


def test_a_device_without_a_vote_is_only_a_warning(host: OldHost) -> None:
    run_device(host)
    host.running.remove("corosync-qdevice")
    findings, _ = prepare(host)
    assert not findings.problems and "clusterctl arbiter setup 127.0.0.9" in str(findings.warnings)


def test_the_daemon_finds_its_node_by_the_name_of_an_address(host: OldHost, monkeypatch: pytest.MonkeyPatch) -> None:
    """The node has another name than its host, as corosync allows."""
    configure(b"127.0.0.2\n        name: hp2", b"ring.lan\nname: second")
    configure(b"name: hp1", b"name: first")
    monkeypatch.setattr(resolver, "_look_up", lambda name: [(0, 0, 0, "", ("192.0.2.2", 0))])
    monkeypatch.setattr(resolver.find_local, "__defaults__", (lambda ip: ip == "192.0.2.2",))
    config = old_config.try_conversion(old_config.CONFIG.read_bytes(), {}, Findings())
    assert config is not None and config.me == 2


@pytest.mark.parametrize(
    "state, problem",
    [("masked", "unmask clusterd"), ("enabled", "prevents masking corosync"), ("bad-setting", "cannot load clusterd")],
)
def test_units_are_checked(host: OldHost, monkeypatch: pytest.MonkeyPatch, state: str, problem: str) -> None:
    monkeypatch.setattr(service, "has_systemd", lambda: True)
    monkeypatch.setattr(service, "systemctl", lambda *words: programs._run("echo", state))
    monkeypatch.setattr(replaced_units, "FOLDER", host.folder)
    (host.folder / "corosync.service").write_text("[Service]")
    assert problem in describe(prepare(host)[0])


def test_attributes_of_a_renumbered_node_are_not_lost(host: OldHost, monkeypatch: pytest.MonkeyPatch) -> None:
    configure(b"nodeid: 2", b"nodeid: 70000")
    host.running.add("pacemakerd")
    monkeypatch.setattr(pacemaker, "check_tools", lambda: None)
    monkeypatch.setattr(pacemaker, "in_maintenance", lambda: False)
    monkeypatch.setattr(pacemaker, "list_node_attributes", lambda: {"1": ["site"], "70000": ["standby"]})
    found = describe(prepare(host)[0])
    assert "hp2 gets another id, so Pacemaker would forget its attributes: standby" in found and "site" not in found


def report_from_other(changeover: HostChangeover, **facts: object) -> None:
    changeover.lockstep.reports = {
        2: Report("", 1, changeover.target, Stage.READY, {**changeover.lockstep.facts, **facts})
    }


@pytest.mark.parametrize(
    "facts, problem",
    [({"version": "0.1"}, "has clusterd 0.1"), ({"config": ""}, "differs"), ({}, "Two nodes have the name hp1")],
)
def test_the_nodes_are_compared_before_the_first_step(host: OldHost, facts: dict[str, str], problem: str) -> None:
    configure(b"127.0.0.2\n        name: hp2", b"127.0.0.22")
    changeover = prepare(host)[1]
    report_from_other(changeover, **facts)
    with pytest.raises(Conflict) as refused:
        list(changeover.run())
    assert problem in refused.value.summary and not changeover.begun


def test_pacemaker_does_not_wait_for_a_node_without_it(host: OldHost, monkeypatch: pytest.MonkeyPatch) -> None:
    changeover = prepare(host)[1]
    changeover._new = replace(changeover._new, managers=("pacemaker",))
    report_from_other(changeover, pacemaker=False)
    changeover.compare()
    monkeypatch.setattr(pacemaker, "is_complete", lambda nodes: nodes == 1)
    assert changeover.resume_management()


def add_logfile(host: OldHost) -> None:
    for path in (host.paths.config, old_config.ORIGINAL):  # a path that is new since the import would be omitted
        with path.open("ab") as file:
            file.write(b"logging {\nto_logfile: yes\nlogfile: /none/corosync.log\n}\n")


def add_node(host: OldHost) -> None:
    node = b"nodelist {\nnode {\nname: hp3\nnodeid: 3\nring0_addr: 127.0.0.3\nidentity: %s\n}" % (b"3" * 64)
    host.paths.config.write_bytes(host.paths.config.read_bytes().replace(b"nodelist {", node).replace(b"two_", b"#"))


@pytest.mark.parametrize(
    "size, spoil, problem",
    [
        ((1 << 20) + 1, lambda host: None, "run clusterctl fs rm large"),
        (3, lambda host: pmxcfs_database.PATH.write_bytes(b"x" * 4096), "not a database"),
        (3, lambda host: next(host.paths.state.rglob("tree.db")).write_bytes(b"x" * 4096), "store cannot be read"),
        (3, add_logfile, "does not start without /none"),
        (3, add_node, "run clusterctl leave on hp3"),
    ],
)
def test_an_obstacle_on_the_way_back_is_found_before_the_first_step(
    host: OldHost, size: int, spoil: Callable[[OldHost], object], problem: str
) -> None:
    pretend_import(host, size)
    spoil(host)
    assert problem in describe(prepare(host, "corosync")[0])


def test_the_way_back_names_the_command_for_a_missing_quorum(host: OldHost) -> None:
    pretend_import(host)
    assert "corosync-quorumtool -e 1" in str(prepare(host, "corosync", "hp2")[0].warnings)


def test_a_node_that_was_killed_after_its_first_report_can_go_back(host: OldHost) -> None:
    """The others have begun, and wait for it in either direction."""
    with pytest.raises(Conflict, match="was not imported"):
        prepare(host, "corosync")
    host.paths.make_directories()
    prepare(host)[1].commit_facts()
    findings, changeover = prepare(host, "corosync")
    assert not findings.problems and changeover.read_old_config() == old_config.CONFIG.read_bytes()


def test_a_dry_run_does_not_continue_an_interrupted_import(host: OldHost, monkeypatch: pytest.MonkeyPatch) -> None:
    pretend_import(host)
    progress.write(host.paths, progress.Progress("clusterd", cleared=True))
    monkeypatch.setattr("clusterd.state.node_paths.node_paths", lambda *arguments: host.paths)
    monkeypatch.setattr(drive, "run", lambda *arguments: pytest.fail("it continued"))
    assert main(["import", "--dry-run"]) == 0


@pytest.mark.parametrize("revision", [0, 5])
def test_the_way_back_needs_no_readable_tree(host: OldHost, monkeypatch: pytest.MonkeyPatch, revision: int) -> None:
    """Before its first store and after a restart, a node refuses reads until the others return."""
    pretend_import(host)
    client = MagicMock()
    client.status.return_value = {"store": {"state": "syncing", "revision": revision}}
    client.ls.side_effect = Failed("this node has no store yet")
    monkeypatch.setattr(service, "running_pid", lambda place: 0)
    monkeypatch.setattr(to_corosync, "Client", lambda *words, **options: contextlib.nullcontext(client))
    to_corosync.check_host(host.paths, findings := Findings())
    assert (findings.problems, len(findings.warnings)) == ([], bool(revision))


def stopped_node(host: OldHost, monkeypatch: pytest.MonkeyPatch) -> StoppedNode:
    """Return an imported node whose daemon has run."""
    pretend_import(host)
    config = this_node.cluster_config(host.paths)
    assert config is not None
    (host.paths.state / last_config.NAME).write_bytes(append_checksum(last_config.encode(config)))
    monkeypatch.setattr("clusterd.admin.processes.stopped_node.node_paths", lambda *arguments: host.paths)
    return StoppedNode()


def test_a_host_that_went_back_is_not_recovered(host: OldHost, monkeypatch: pytest.MonkeyPatch) -> None:
    """`recover` would start clusterd again, and mask corosync."""
    node, changeover = stopped_node(host, monkeypatch), prepare(host, "corosync")[1]
    host.running.clear()
    changeover.stop_clusterd()
    assert node.hint() == ""


@pytest.mark.parametrize(
    "record, hint",
    [
        (progress.Progress("clusterd"), "to continue, run `clusterctl import` on all nodes"),
        (progress.Progress("corosync", cleared=True), "to continue, run `clusterctl import --undo` on all nodes"),
        (progress.Progress("corosync", cleared=True, finished=True), ""),  # by version 0.3.0
        (progress.Progress("clusterd", cleared=True, finished=True), "clusterctl recover"),
    ],
)
def test_only_a_lost_configuration_is_recovered(
    host: OldHost, monkeypatch: pytest.MonkeyPatch, record: progress.Progress, hint: str
) -> None:
    node = stopped_node(host, monkeypatch)
    host.paths.config.unlink()
    progress.write(host.paths, record)
    assert hint in node.hint() and bool(node.find_damage()) == ("recover" in hint)


def test_a_cluster_created_after_the_way_back_was_not_imported(host: OldHost) -> None:
    pretend_import(host)
    progress.write(host.paths, progress.Progress("corosync", cleared=True, finished=True))
    with pytest.raises(Conflict, match="was not imported"):
        prepare(host, "corosync")


@pytest.mark.parametrize("begun, error", [(False, Timeout), (True, OutcomeUnknown)])
def test_a_missing_node_is_named_and_not_awaited_forever(
    host: OldHost, monkeypatch: pytest.MonkeyPatch, begun: bool, error: type[ClientError]
) -> None:
    host.paths.make_directories()
    changeover, announced = prepare(host)[1], list[drive.Waiting]()
    if begun:
        changeover.begin()
    monkeypatch.setattr(drive, "_REPORT_DELAY", 0)
    monkeypatch.setattr(drive, "_DEADLINE", 0)
    with pytest.raises(error, match="hp2"):
        drive.run(changeover, MagicMock(find_silent=lambda seconds: set()), announced.append)
    assert ("--undo --without hp2" in workflow.describe_waiting("clusterd", announced[0])[-1]) == begun


def test_a_device_without_certificates_is_told_how_to_get_them(host: OldHost) -> None:
    run_device(host)
    assert "corosync-qdevice-net-certutil -Q -n office 127.0.0.9 127.0.0.1 127.0.0.2" in describe(prepare(host)[0])


@pytest.mark.parametrize("tls, required, usable", [("off", False, True), ("off", True, False), ("on", False, False)])
def test_a_device_without_tls_needs_no_certificate_on_the_way_back(
    host: OldHost, monkeypatch: pytest.MonkeyPatch, tls: str, required: bool, usable: bool
) -> None:
    run_device(host)
    configure(b"host:", b"tls: %s\nhost:" % tls.encode())
    monkeypatch.setattr(old_device.arbiter_key, "read_credentials", lambda client: (MagicMock(), 1))
    monkeypatch.setattr(arbiter_enrollment, "requires_tls", lambda *arguments: required)
    with contextlib.nullcontext() if usable else pytest.raises(Conflict):
        old_device.check_way_back(MagicMock(), prepare(host)[1].config, old_config.CONFIG.read_bytes())


def test_a_device_without_certificates_is_started_again(host: OldHost, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Path, "mkdir", MagicMock())
    monkeypatch.setattr(programs, "start", start := MagicMock())
    old_device.start_again()
    start.assert_called_once_with(programs.QDEVICE)


def test_a_continued_import_starts_the_other_services(host: OldHost, monkeypatch: pytest.MonkeyPatch) -> None:
    """The first run was interrupted after it had started the daemon, but not the mount."""
    changeover = prepare(host)[1]
    monkeypatch.setattr(service, "running_pid", lambda place: 7)
    monkeypatch.setattr(service, "start", start := MagicMock())
    monkeypatch.setattr(programs, "start_sockets", MagicMock())
    changeover.start_stack()
    start.assert_called_once()


@pytest.mark.parametrize(
    "can_ask, crypto, problem", [(True, b"none", ""), (False, b"none", "at a terminal"), (True, b"sha256", "scp -p")]
)
def test_only_an_operator_gives_a_key_to_a_cluster_without_one(
    host: OldHost, can_ask: bool, crypto: bytes, problem: str
) -> None:
    old_config.AUTHKEY.unlink()
    configure(b"crypto_hash: none", b"crypto_hash: " + crypto)
    drive.prepare(host.paths, "clusterd", (), findings := Findings(), Steps(), can_ask)
    assert problem in describe(findings) and bool(findings.problems) == bool(problem)
    assert not old_config.AUTHKEY.exists()


@pytest.mark.parametrize("outcome", ["confirmed", "denied", "other key"])
def test_a_new_key_is_stored_only_after_its_fingerprint_is_confirmed(host: OldHost, outcome: str) -> None:
    changeover = prepare(host)[1]
    old_config.AUTHKEY.unlink()

    def exchange(lockstep: object, agreement: KeyAgreement) -> contextlib.nullcontext[None]:
        if outcome != "other key":
            agreement.receive(KeyAgreement(2, [1], b"2" * 32, b"").encode(1))
        return contextlib.nullcontext()

    reports = MagicMock(exchange_reports=exchange, other_key=frozenset({2}))
    compare = MagicMock(side_effect=Failed("not confirmed") if outcome == "denied" else None)
    with contextlib.nullcontext() if outcome == "confirmed" else pytest.raises(ClientError):
        drive.agree_on_key(changeover, reports, print, compare)
    assert old_config.AUTHKEY.exists() == (outcome == "confirmed")

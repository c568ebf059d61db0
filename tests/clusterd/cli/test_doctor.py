"""Tests of `doctor`: each check on a node with the problem and on one without it."""

from __future__ import annotations

import errno
import os
import socket
import threading
import time
from pathlib import Path
from typing import Any, cast

import pytest

from clusterd.admin.doctor import arbiter, certificates, configuration, daemon, disk, network, run, services
from clusterd.admin.doctor.node_facts import NodeFacts
from clusterd.admin.doctor.run import CHECKS
from clusterd.admin.processes import service
from clusterd.cli.terminal import Terminal
from clusterd.config import authkey
from clusterd.host import disk_probe, interfaces, sockets
from clusterd.jobs import certificate_renewal
from clusterd.mount import mounting
from clusterd.state.config_files import DaemonOptions
from tests.clusterd.admin.doctor.rows import shown, state_and_message
from tests.clusterd.cli.conftest import Ctl
from tests.clusterd.conftest import ServedNode
from tests.clusterd.fake import CONFIG, FakeBackend
from tests.clusterd.jobs.test_certificate_renewal import made
from transport.io.files import write_durably


def patient(directory: Path, text: str | None = CONFIG, running: bool = True, **known: Any) -> NodeFacts:
    """Return the facts of a node with its files in `directory`. known: facts that replace those of FakeBackend."""
    found = NodeFacts(Terminal("/nowhere"))
    config = directory / "corosync.conf"
    if text is not None:
        config.write_text(text)
    options = DaemonOptions(config, directory, node="n1")
    answers = {"status": FakeBackend().status() if running else None, "pid": os.getpid() if running else None}
    answers |= {"links": FakeBackend().links()["links"], "active_text": text, "options": options}
    found.__dict__.update(answers | known)
    return found


@pytest.mark.slow
def test_every_check_reports_on_an_empty_host(
    ctl: Ctl, node: ServedNode, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
):
    """Each check has a row of at most 80 columns. The command exits 1, because there is a problem."""
    node.stop()
    monkeypatch.setattr("clusterd.admin.doctor.node_facts.DEFAULT_CONFIG", Path("/nowhere/corosync.conf"))
    monkeypatch.setattr("clusterd.admin.doctor.node_facts.DEFAULT_STATE", tmp_path)
    run = ctl("doctor", "--json")
    assert run.status == 1
    expected = [name for name, _ in CHECKS if name not in ("trust store", "heuristics", "capacity")]
    assert [row["name"] for row in run.json["checks"]] == expected
    assert all(
        set(row) == {"name", "state", "message", "advice", "code", "since", "skipped"} for row in run.json["checks"]
    )
    assert (run.json["checks"][0]["state"], run.json["checks"][0]["code"]) == ("problem", "doctor_daemon")
    assert run.json["checks"][0]["advice"] == "Create or join a cluster first: see configuration"
    text = ctl("doctor")
    assert (text.status, text.err) == (1, "")
    assert max(map(len, text.out.splitlines())) <= 80
    reasons = {row["skipped"] for row in run.json["checks"] if row["state"] is None}  # more without root
    assert 2 <= len(reasons) == len([line for line in text.out.splitlines() if line.startswith("-")])


def test_hanging_disk_does_not_block_other_checks(ctl: Ctl, monkeypatch: pytest.MonkeyPatch):
    """The other checks still finish."""
    over = threading.Event()
    monkeypatch.setattr(run, "CHECK_TIMEOUT", 0.05)
    monkeypatch.setattr("clusterd.host.extensions.load_all", lambda _: {})
    monkeypatch.setattr(run, "CHECKS", (("hung", lambda _: over.wait()), ("quorum", daemon.quorum)))
    found = ctl("doctor", "--json")
    over.set()
    assert [row["state"] for row in found.json["checks"]] == ["problem", "ok"]


def test_the_daemon(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """If the daemon does not answer, the finding contains the reason and advice."""
    assert shown(daemon.running(patient(tmp_path)))["state"] == "ok"
    found = daemon.running(patient(tmp_path, running=False, query_error="no daemon answers"))
    assert (shown(found)["state"], shown(found)["advice"]) == ("problem", "clusterctl start")
    assert shown(found)["message"].startswith("no daemon answers")
    monkeypatch.setattr(service, "has_systemd", lambda: False)
    (tmp_path / "clusterd.log").write_bytes(b"x" * 100_000 + b"\ncannot start: \xff no such address\n")
    assert "; last log line: cannot start: " in shown(daemon.running(patient(tmp_path, running=False)))["message"]
    hangs = daemon.running(patient(tmp_path, running=False, query_error="no answer", is_hung=True))
    assert shown(hangs)["advice"] == "The daemon may be hung. To restart it: clusterctl stop && clusterctl start"


def test_quorum(tmp_path: Path):
    backend = FakeBackend()
    assert shown(daemon.quorum(patient(tmp_path)))["state"] == "ok"
    backend.members, backend.quorate = [1], False
    assert shown(daemon.quorum(patient(tmp_path, status=backend.status())))["state"] == "problem"


def test_reported_problems_have_rows(ctl: Ctl, node: ServedNode):
    """The daemon's problems replace the result of the check that has found nothing, and all of them are shown."""
    found: list[Any] = [
        {"severity": "error", "node": 2, "text": "n2 is offline", "fix": "on n2: clusterctl start", "check": "quorum"},
        {"severity": "warning", "node": None, "text": "link 1 is down", "fix": None, "check": "links"},
        {"severity": "warning", "node": 3, "text": "n3 is on fire", "fix": None, "check": "a later version's"},
    ]
    status = node.backend.status
    node.backend.status = lambda: {**status(), "problems": [{"code": "", "since": 0, **one} for one in found]}
    run = ctl("doctor", "--json")
    rows = [(row["name"], row["state"], row["message"]) for row in run.json["checks"]]
    assert run.status == 1
    assert [row for row in rows if row[0] == "quorum"] == [("quorum", "problem", "n2 is offline")]
    assert ("links", "warning", "link 1 is down") in rows
    assert rows[-1] == ("a later version's", "warning", "n3 is on fire")


def test_doctor_does_not_advise_to_run_itself(ctl: Ctl, node: ServedNode):
    """`status` refers to `doctor` on the affected node. There, the other findings have the advice."""
    found = [
        {"severity": "error", "node": n, "text": f"n{n} fails", "fix": f"on n{n}: clusterctl doctor", "check": "quorum"}
        for n in (1, 2)
    ]
    status = node.backend.status
    node.backend.status = lambda: {**status(), "problems": [{"code": "", "since": 0, **one} for one in found]}
    rows = ctl("doctor", "--json").json["checks"]
    advice = [row["advice"] for row in rows if row["name"] == "quorum"]
    assert advice == [None, "on n2: clusterctl doctor"]


def test_invalid_configuration(tmp_path: Path):
    """The finding contains the first error with its line, and the command that prints all errors."""
    assert shown(configuration.file(patient(tmp_path)))["state"] == "ok"
    found = configuration.file(patient(tmp_path, CONFIG.replace("cluster_name: lab", "cluster_name:")))
    assert shown(found)["state"] == "problem"
    assert "corosync.conf:" in shown(found)["message"] and shown(found)["advice"].startswith("clusterd --check")
    odd = configuration.file(patient(tmp_path, CONFIG.replace("version: 2\n", "version: 2\n  tokn: 5\n")))
    assert (shown(odd)["state"], "did you mean token?" in shown(odd)["message"]) == ("warning", True)
    missing = tmp_path / "none"
    missing.mkdir()
    assert shown(configuration.file(patient(missing, None)))["message"].endswith(
        "does not exist: this host is not in a cluster"
    )


def test_file_differs_from_active_configuration(tmp_path: Path):
    """A warning appears if the file was edited, but `clusterctl config reload` was forgotten."""
    assert shown(configuration.active(patient(tmp_path)))["state"] == "ok"
    found = configuration.active(patient(tmp_path, active_text=CONFIG + "# before\n"))
    assert shown(found)["state"] == "warning"
    assert "clusterctl config reload" in shown(found)["advice"]


def test_keys_do_not_match_configuration(tmp_path: Path):
    """The text is that of `clusterd --check` and never contains key material."""
    assert shown(configuration.keys(patient(tmp_path)))["state"] == "problem"
    authkey.make_authkey(tmp_path / "authkey")
    write_durably(tmp_path / "identity.key", bytes(32))
    identity = authkey.public_half(bytes(32)).hex()
    found = configuration.keys(patient(tmp_path))
    assert "does not match the identity listed for n1" in shown(found)["message"]
    assert shown(configuration.keys(patient(tmp_path, CONFIG.replace("01" * 32, identity))))["state"] == "ok"


@pytest.mark.parametrize("left, said", [(12.3, "expires in 12 days"), (0.0, "has expired")])
def test_expiring_certificate(node: ServedNode, monkeypatch: pytest.MonkeyPatch, left: float, said: str):
    monkeypatch.setattr(certificate_renewal, "read_certificates", lambda client: (made(), {}))
    monkeypatch.setattr(certificate_renewal.certificates, "days_left", lambda certificate, now: left)
    found = NodeFacts(Terminal(node.path))
    assert tuple(shown(certificates.certificates(found))[key] for key in ("state", "message", "advice")) == (
        "problem",
        f"the certificate of hp1 {said}",
        "clusterctl updatecerts",
    )


def test_address_of_another_host(tmp_path: Path):
    """An address that no socket can be bound to is a problem. Names that do not resolve are reported first."""
    assert shown(configuration.addresses(patient(tmp_path)))["state"] == "ok"
    elsewhere = configuration.addresses(patient(tmp_path, CONFIG.replace("127.77.1.1\n", "192.0.2.1\n")))
    assert (shown(elsewhere)["state"], shown(elsewhere)["message"]) == (
        "problem",
        "link 1: this host does not have the address 192.0.2.1",
    )
    unknown = configuration.addresses(patient(tmp_path, CONFIG.replace("127.77.1.2\n", "no-such.invalid\n")))
    assert (shown(unknown)["state"], shown(unknown)["message"]) == ("problem", "cannot resolve no-such.invalid")


def test_address_on_an_interface_that_is_down(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    down = interfaces.InterfaceAddress("eth1", "127.77.1.1", 24, up=False)
    monkeypatch.setattr(interfaces, "list_addresses", lambda: [down])
    found = configuration.addresses(patient(tmp_path))
    assert state_and_message(found) == ("warning", "link 1: eth1 is down on this host")


def test_port_used_by_another_process(tmp_path: Path):
    """The process is found through the kernel's tables."""
    # The kernel assigns neither this port nor the next one to other tests.
    port = 20000 + os.getpid() % 5000 * 2
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as taken:
        taken.bind(("127.77.0.1", port))
        ports = [f"  interface {{\n    linknumber: {link}\n    mcastport: {port + link}\n  }}\n" for link in (0, 1)]
        text = CONFIG.replace("version: 2\n", "version: 2\n" + "".join(ports))
        found = network.ports(patient(tmp_path, text, pid=1))
        assert shown(found)["state"] == "problem"
        assert f"link 0: UDP port {port} of 127.77.0.1 is used by " in shown(found)["message"]
        assert f"(pid {os.getpid()})" in shown(found)["message"]
        assert shown(network.ports(patient(tmp_path, text, running=False, is_hung=True)))["skipped"] == "no daemon"
        assert sockets.socket_owners([one.inode for one in sockets.udp_sockets() if one.port == port]).keys() == {
            os.getpid()
        }
    closed = network.ports(patient(tmp_path, text))
    assert (shown(closed)["state"], "is not open" in shown(closed)["message"]) == ("problem", True)
    assert shown(network.ports(patient(tmp_path, text, running=False)))["state"] == "ok"


def test_unknown_owner_of_a_port_is_not_in_order(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """Ordinary users cannot see whether the daemon or another program has the port."""
    bound = [sockets.BoundSocket("0.0.0.0", port, port) for port in (5405, 5406)]
    monkeypatch.setattr(sockets, "udp_sockets", lambda: bound)
    monkeypatch.setattr(sockets, "socket_owners", lambda inodes: {})
    found = network.ports(patient(tmp_path))
    assert state_and_message(found) == (None, "skipped: UDP 5405, 5406 open, but only root can see the owning process")


def test_reads_sockets_of_both_families():
    head = "  sl  local_address ...\n"
    rest = "00000000:0000 07 00000000:00000000 00:00000000 00000000     0        0 25110 2 0 0"
    (four,) = sockets.parse_table(f"{head}  1: 0100007F:151D {rest}\n")
    assert four == ("127.0.0.1", 5405, 25110)
    (six,) = sockets.parse_table(f"{head}  1: 00000000000000000000000000000000:151D {rest}\n")
    assert (six.receives("fd00::1", 5405), six.receives("fd00::1", 5406)) == (True, False)


def test_a_socket_on_all_ipv4_addresses_does_not_use_an_ipv6_port():
    """The same port may belong to two programs. A socket on all IPv6 addresses usually receives IPv4, too."""
    four, six = sockets.BoundSocket("0.0.0.0", 5405, 1), sockets.BoundSocket("::", 5405, 1)
    assert [four.receives(address, 5405) for address in ("10.0.0.1", "fd00::1")] == [True, False]
    assert [six.receives(address, 5405) for address in ("10.0.0.1", "fd00::1")] == [True, True]


def test_host_without_ipv6(tmp_path: Path):
    (tmp_path / "udp").write_text("  sl  local_address ...\n")
    assert sockets._all("udp", tmp_path) == []


def test_unknown_card_is_not_in_order(tmp_path: Path):
    """Two links may share a card if the address of one of them is not on this host."""
    text = CONFIG.replace("127.77.1.1\n", "192.0.2.1\n")
    found = network.shared_interfaces(patient(tmp_path, text))
    assert state_and_message(found) == (None, "skipped: this host does not have the address of link 1")


def test_finds_card_below_bridge_or_vlan(tmp_path: Path):
    """Two links may share a card although their interfaces differ."""
    for name, lower in (("eth0", ""), ("vlan7", "eth0"), ("vmbr0", "vlan7"), ("bond0", "eth1")):
        (tmp_path / name).mkdir()
        if lower:
            (tmp_path / name / f"lower_{lower}").mkdir()
    assert [network.physical_interfaces(name, tmp_path) for name in ("eth0", "vmbr0", "bond0")] == [
        {"eth0"},
        {"eth0"},
        {"eth1"},
    ]


def test_guests_on_a_bridge_are_not_network_cards(tmp_path: Path):
    """A bridge also lists the interfaces of its guests. Only in a container do such interfaces count as cards."""
    for path in ("vmbr0/lower_eth0", "vmbr0/lower_tap100i0", "eth0/device", "tap100i0", "br0/lower_veth0", "veth0"):
        (tmp_path / path).mkdir(parents=True)
    assert network.physical_interfaces("vmbr0", tmp_path) == {"eth0"}
    assert network.physical_interfaces("br0", tmp_path) == {"veth0"}


def lines(version: str, ahead: float) -> list[dict[str, Any]]:
    now = time.time()
    return [{"time": now - age, "text": f"{version}:{now - age + ahead:.3f}"} for age in (20.0, 10.0)]


def test_clocks(tmp_path: Path):
    """Without enough reports, the clocks count as not checked."""
    heard = {"n2": lines("0.1.0", 0.002), "n3": lines("0.1.0", -0.9)}
    assert state_and_message(network.clocks(patient(tmp_path, clock_reports=heard))) == (
        "ok",
        "differ by at most 0.90 s",
    )
    found = network.clocks(patient(tmp_path, clock_reports={"n2": heard["n2"]}))
    assert state_and_message(found) == (None, "skipped: not enough reports yet from n3")


def test_unreported_versions(tmp_path: Path):
    """A node that has not reported its version yet counts as not checked."""
    same = {"n2": lines("0.1.0", 0.0), "n3": lines("0.1.0", 0.0)}
    assert shown(daemon.versions(patient(tmp_path, clock_reports=same)))["state"] == "ok"
    assert shown(daemon.versions(patient(tmp_path, clock_reports={"n2": same["n2"]})))["state"] is None


def test_disk_speed_and_space(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """Real fsyncs are measured, and no file is left behind."""
    before = {path.name for path in tmp_path.iterdir()}
    found = disk.speed(patient(tmp_path))
    assert shown(found)["message"].startswith("an fsync takes ")
    assert {path.name for path in tmp_path.iterdir()} - before == {"corosync.conf"}
    monkeypatch.setattr(disk_probe, "time_writes", lambda _, count: [0.011] * count)
    assert shown(disk.speed(patient(tmp_path)))["state"] == "warning"
    for free, state in ((4 << 30, "ok"), (500 << 20, "warning"), (1 << 20, "problem")):
        full = cast(Any, type("Full", (), {"f_bavail": free, "f_frsize": 1}))
        monkeypatch.setattr(os, "statvfs", lambda path, full=full: full)
        assert shown(disk.space(patient(tmp_path)))["state"] == state


def test_the_command_itself_does_not_write_to_the_disk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """A thread that writes to a frozen file system cannot be killed, so the command would never end."""
    monkeypatch.setattr(os, "fsync", lambda fd: pytest.fail("it writes"))
    monkeypatch.setattr(disk_probe, "TIMEOUT", 0.0)
    found = disk.speed(patient(tmp_path, running=False))
    assert (shown(found)["state"], shown(found)["message"]) == (
        "problem",
        f"{tmp_path}: the disk did not respond within 0 s",
    )


def test_a_disk_that_the_daemon_cannot_write_to_is_left_alone(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    facts = patient(tmp_path)
    assert facts.status is not None
    facts.status["store"]["state"] = "disk_error"
    monkeypatch.setattr(disk_probe, "time_writes", lambda *_: pytest.fail("it writes"))
    assert shown(disk.speed(facts))["state"] == "problem"


def test_scheduling_and_memory(tmp_path: Path):
    """This test process has neither real-time priority nor locked memory, like a daemon started without its unit."""
    found = patient(tmp_path)
    if os.sched_getscheduler(0) == os.SCHED_OTHER:
        assert shown(daemon.realtime(found))["state"] == "warning"
    assert shown(daemon.memory(found))["state"] == "warning"
    quiet = patient(tmp_path, CONFIG + "system {\n  sched_rr: no\n}\n")
    assert shown(daemon.realtime(quiet))["state"] == "ok"


@pytest.mark.parametrize(
    ("age", "damage", "repaired", "state"),
    [(60, None, False, "ok"), (3e5, None, False, "warning"), (60, "x", True, "warning"), (60, "x", False, "problem")],
)
def test_last_read_of_the_store(tmp_path: Path, age: float, damage: str | None, repaired: bool, state: str):
    status = FakeBackend().status()
    status["store"]["verified"] = {"time": time.time() - age, "damage": damage, "repaired": repaired}
    assert shown(disk.store(patient(tmp_path, status=status)))["state"] == state


@pytest.mark.parametrize("nodes, state", [(1, None), (2, "warning"), (3, None)])
def test_only_two_nodes_need_an_arbiter(tmp_path: Path, nodes: int, state: str | None):
    status = FakeBackend().status()
    del status["nodes"][nodes:]
    assert shown(arbiter.arbiter(patient(tmp_path, status=status)))["state"] == state


def test_a_daemon_with_a_wrong_configuration_cannot_simply_be_started(tmp_path: Path):
    assert shown(daemon.running(patient(tmp_path, "totem {", running=False)))["advice"].startswith(
        "Correct the configuration"
    )


def test_a_running_daemon_is_not_started_again_to_gain_rights(tmp_path: Path):
    """It would only fail on the ports of the first one."""
    assert shown(daemon.memory(patient(tmp_path)))["advice"].startswith(
        f"As root: kill {os.getpid()}, then clusterctl start"
    )


def test_quarantined_writes(tmp_path: Path):
    """Only writes that lost a merge are reported, for a week. Files that were replaced when the host joined a
    cluster were given up deliberately."""

    def found(age: float, planned: bool) -> str:
        kept = {"id": "a1", "time": time.time() - age, "kind": "tail", "planned": planned}
        return shown(disk.quarantine(patient(tmp_path, query=lambda _: {"discarded": [kept]})))["state"]

    assert found(60.0, False) == "warning"
    assert found(8 * 86400.0, False) == "ok"
    assert found(60.0, True) == "ok"


def test_mount(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(mounting, "mounted_type", lambda _: None)
    found = services.mount(patient(tmp_path))
    assert (shown(found)["state"], shown(found)["message"]) == ("warning", "/etc/pve is not mounted")
    monkeypatch.setattr(mounting, "mounted_type", lambda _: "fuse")
    assert shown(services.mount(patient(tmp_path)))["message"] == "another file system (fuse) is mounted in /etc/pve"
    monkeypatch.setattr(mounting, "mounted_type", lambda _: "fuse.clusterd")
    monkeypatch.setattr(os, "statvfs", lambda _: None)
    assert shown(services.mount(patient(tmp_path)))["state"] == "ok"
    assert shown(services.mount(patient(tmp_path, running=False)))["state"] is None


@pytest.mark.parametrize("hangs", [True, False])
def test_a_mount_that_does_not_respond(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, hangs: bool):
    """Its process is suspended or has exited, but the kernel still lists the mount."""
    over = threading.Event()

    def statvfs(_: object) -> None:
        if not hangs:
            raise OSError(errno.ENOTCONN, "not connected")
        over.wait()

    monkeypatch.setattr(mounting, "mounted_type", lambda _: "fuse.clusterd")
    monkeypatch.setattr(mounting, "ANSWER_TIMEOUT", 0.01 if hangs else 5.0)
    monkeypatch.setattr(os, "statvfs", statvfs)
    found = services.mount(patient(tmp_path))
    over.set()
    assert (shown(found)["state"], shown(found)["message"]) == (
        "problem",
        "/etc/pve is mounted, but clusterd-mount is not responding",
    )


def test_a_silent_arbiter_is_not_blamed_on_a_disk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """A suspended arbiter accepts the connection, and never answers."""
    over, status = threading.Event(), FakeBackend().status()
    status["qdevice"] = cast(Any, {"state": "connecting", "host": "pi", "port": 5403})
    monkeypatch.setattr(arbiter, "ANSWER_TIMEOUT", 0.01)
    monkeypatch.setattr(arbiter, "_check_connection", lambda *_: over.wait(1))
    found = arbiter.arbiter(patient(tmp_path, status=status))
    over.set()
    assert shown(found)["message"] == "pi did not respond within 0.01 s"
    assert (
        shown(found)["advice"] == "On pi: clusterd-qnetd status; if that works, check the network to its TCP port 5403"
    )


def test_a_service_without_access_to_sockets_skips_them(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """The web service sees only processes in /proc."""
    monkeypatch.setattr(sockets, "tcp_sockets", lambda: Path("/proc/net/missing").read_text())
    assert shown(services.web(patient(tmp_path)))["message"] == "skipped: only root can see the open ports"


def test_web_service(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """The web service must listen on its port and should not run as root."""

    def found(owner: tuple[int, str] | None, user: int | None = None) -> tuple[str, str]:
        bound = [sockets.BoundSocket("0.0.0.0", 8006, 77)] if owner else []
        monkeypatch.setattr(sockets, "tcp_sockets", lambda: bound)
        monkeypatch.setattr(
            sockets, "socket_owners", lambda inodes: dict([owner]) if owner and set(inodes) == {77} else {}
        )
        monkeypatch.setattr(services, "_web_service_user", lambda _: user)
        one = services.web(patient(tmp_path))
        return shown(one)["state"], shown(one)["message"]

    assert found(None) == ("warning", "no process listens on TCP port 8006: hosts cannot join through this node")
    assert found((7, "python"), user=995) == ("ok", "listens on TCP port 8006")
    assert found((7, "python"), user=0) == ("warning", "runs as root")
    assert found((7, "nginx")) == ("warning", "nginx uses TCP port 8006: hosts cannot join through this node")

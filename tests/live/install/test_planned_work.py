"""Restarts on installed hosts with systemd, which no writer, reader, lock or guest may notice (L9, M4, V2)."""

from __future__ import annotations

import json
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

import pytest

from clusterd import __version__
from clusterd.admin.processes.service import UNITS
from tests.guests.site import needs_qemu
from tests.harness.hosts import NamespaceHost, hosts, run_parallel
from tests.harness.previous_version import MARK, OtherVersion, replace_line
from tests.harness.systemd_host import boot_systemd
from tests.harness.waiting import wait_until
from tests.live.install import bystander
from tests.live.install.test_installed import CTL, PROGRAM, join_cluster, package, provide_program, stage_program  # noqa: F401

pytestmark = [pytest.mark.full, pytest.mark.timeout(600), pytest.mark.needs("root"), pytest.mark.hardware("FUSE")]
MOUNT, GUARD = "clusterd-mount", "clusterd-guests-guard"
QNETD = f"{PROGRAM}/bin/clusterd-qnetd --socket /run/qnetd"
CONSOLE = "/run/clusterd-guests/106.console"
TOKEN = "3000"
"""Milliseconds. These tests load the machine, and no node may be excluded for that."""
_WATCH_PROCESS = """
import sys, time
while open(f"/proc/{sys.argv[1]}/stat").read().rpartition(")")[2].split()[0] not in "TZ":
    time.sleep(0.02)
"""
"""A program that exits as soon as a process is paused or has ended."""


class Installed:
    """A cluster of hosts with systemd, whose tree has the files that bystander.py needs.

    program: the result of `make install DESTDIR=...`, of this version or the previous one.
    running: an ExitStack that ends the hosts.
    """

    def __init__(self, running: ExitStack, program: Path, place: Path, count: int, arbiter: bool = False) -> None:
        self._running, self._place = running, place
        names = [f"hp{number}" for number in range(1, count + 1)]
        *self._machines, self._pi = running.enter_context(hosts(place, [*names, "pi"]))
        for host in (*self._machines, self._pi):
            provide_program(host, program)
            host.environment["PYTHONPATH"] = ""  # only the installed version runs
            host.run_line("grep -q ^kvm: /etc/group || groupadd --system kvm")  # udev's, on a real host
        first, *others = self.nodes = [running.enter_context(boot_systemd(host)) for host in self._machines]
        run_parallel(*(partial(host.run, f"{PROGRAM}/bin/clusterctl", "install") for host in self.nodes))
        first.run(CTL, "create", "prod")
        first.run(CTL, "set", "totem.token", TOKEN)
        for host in others:
            join_cluster(host, first)
        if arbiter:
            self._start_arbiter()
            token = self._pi.run_line(f"{QNETD} invite").stdout.split()[0]
            first.run(CTL, "qdevice", "setup", self._pi.address(), "--token-file", "-", stdin=token)
        for host in self.nodes:
            wait_mounted(host)
        first.run("mkdir", "-p", "/etc/pve/trial", "/etc/pve/priv/lock")
        first.run("tee", "/etc/pve/trial/fixed", stdin=bystander.TEXT)

    def _start_arbiter(self) -> None:
        self._pi.run_line(f"{QNETD} --state /run/state > /dev/null 2>&1 & echo $! > /run/arbiter")
        wait_until(lambda: self._pi.run_line(f"{QNETD} status", check=False).returncode == 0)

    def restart_arbiter(self) -> None:
        self._pi.run_line("kill $(cat /run/arbiter)")
        wait_until(lambda: self._pi.run_line("grep -q qnetd /proc/$(cat /run/arbiter)/cmdline", check=False).returncode)
        self._start_arbiter()

    def reboot_last(self) -> None:
        """Let systemd shut the last node down, and boot it again."""
        last = self.nodes[-1]
        last.run("systemctl", "poweroff", check=False)  # the shutdown may end this command too
        wait_until(lambda: not Path(f"/proc/{last.pid}").exists(), timeout=120)
        self.nodes[-1] = self._running.enter_context(boot_systemd(self._machines[-1]))
        wait_mounted(self.nodes[-1])

    def wait_complete(self) -> None:
        """Wait until each node may fail."""

        def is_complete(host: NamespaceHost) -> bool:
            status = json.loads(host.run(CTL, "status", "--json", check=False).stdout)
            if "store" not in status or not status["store"]["writable"]:
                return False
            return len(status["may_fail"]["nodes"]) == len(self.nodes)

        wait_until(lambda: all(map(is_complete, self.nodes)), timeout=90)

    @contextmanager
    def protected_guest(self) -> Iterator[None]:
        """Run a protected guest on the first node, and check at the end that it has never been paused or ended."""
        first, shared = self.nodes[0], self._place / "shared"
        shared.mkdir()
        first.run("tee", "/etc/pve/storage.cfg", stdin=f"dir: shared\n\tpath {shared}\n\tshared 1\n")
        for host in self.nodes:
            host.run_line(f"echo {shared} >> /etc/clusterd-storages; systemctl enable --now clusterd-guests")
        self.wait_complete()
        first.run(CTL, "guest", "create", "106", "--demo", "--disk", "shared:1")
        first.run(CTL, "guest", "start", "106")
        if read_version(first) == MARK:  # the previous version has no command `ha`
            first.run(CTL, "guest", "protect", "106", "--patience", "2")
        else:
            first.run(CTL, "ha", "add", "106", "--grace-period", "2")
        qemu, guard = read_property(first, "clusterd-guest@106"), read_property(first, GUARD)
        watcher = first.start_command(f"{PROGRAM}/bin/python", "-c", _WATCH_PROCESS, qemu)
        yield
        counted = first.run("cat", CONSOLE).stdout
        wait_until(lambda: first.run("cat", CONSOLE).stdout != counted)
        assert watcher.poll() is None, first.run("journalctl", "--unit", "clusterd-guest*").stdout
        assert read_property(first, GUARD) not in (guard, "0"), "the guard has been replaced"
        wait_until(lambda: "relaxed" not in first.run("cat", "/etc/pve/ha/guests/106").stdout)

    @contextmanager
    def unnoticed_by_others(self, host: NamespaceHost | None) -> Iterator[None]:
        """Check that all nodes but `host` keep their locks and verdicts, until each node may fail again."""
        with ExitStack() as stack:
            for other in self.nodes:
                if other is not host:
                    stack.enter_context(lock_and_verdict(other))
            yield
            self.wait_complete()


def fake_watchdog(program: Path) -> None:
    """Make an installed version accept these hosts for protected guests, although they have no watchdog."""
    with Path(f"{program}{PROGRAM}/code/guests/fencing/watchdog.py").open("a") as file:
        file.write("\nfind_obstacle = str\n")


def install(host: NamespaceHost, source: Path, target: str) -> None:
    """Replace the program or a part of it under the running services, and then install it, as `make install` does."""
    host.run("mount", "--bind", str(source), target)
    host.run(f"{PROGRAM}/bin/clusterctl", "install")


def read_version(host: NamespaceHost) -> str:
    return json.loads(host.run(CTL, "status", "--json", check=False).stdout)["node"]["version"]


def wait_mounted(host: NamespaceHost) -> None:
    mode = "stat", "--format=%a", "/etc/pve/local"
    wait_until(lambda: host.run(*mode, check=False).stdout == "755\n", timeout=60)


def read_property(host: NamespaceHost, unit: str, name: str = "MainPID") -> str:
    return host.run("systemctl", "show", "--value", f"--property={name}", unit).stdout.strip()


def list_pids(host: NamespaceHost) -> set[str]:
    return {read_property(host, unit) for unit in UNITS} - {"0"}


def is_mounted(host: NamespaceHost) -> bool:
    return " /etc/pve fuse.clusterd " in host.run("cat", "/proc/mounts").stdout


@contextmanager
def bystanders(*nodes: NamespaceHost) -> Iterator[None]:
    """Run bystander.py on these nodes, and check at the end that it has noticed nothing."""
    running = []
    for host in nodes:
        wait_until(lambda host=host: host.run("test", "-s", "/etc/pve/trial/fixed", check=False).returncode == 0)
        for source, target in (("/etc/pve", bystander.BOUND), ("/etc/pve/trial", bystander.BOUND_FOLDER)):
            host.run_line(f"mkdir -p {target}; mount --bind {source} {target}")
        program = f"{PROGRAM}/bin/python", "-c", Path(bystander.__file__).read_text()
        running.append(host.start_command(*program, host.name, "/run/stop"))
        assert read_line(running[-1]) == "started\n"
    yield
    for host, process in zip(nodes, running, strict=True):
        host.run("touch", "/run/stop")
        results = json.loads(process.communicate(timeout=60)[0])
        host.run_line(f"rm /run/stop; umount {bystander.BOUND} {bystander.BOUND_FOLDER}")
        print(host.name, results)
        assert {name: one["error"] for name, one in results.items() if "error" in one} == {}, host.name


def read_line(process: subprocess.Popen[str]) -> str:
    assert process.stdout is not None
    return process.stdout.readline()


@contextmanager
def lock_and_verdict(host: NamespaceHost) -> Iterator[None]:
    """Hold a lock on a node and watch its quorum, and check at the end that neither has been lost."""
    script = "echo held; until [ -e /run/release ]; do sleep 0.2; done; rm /run/release"
    holder = host.start_command(CTL, "lock", "run", host.name, "--", "sh", "-c", script)
    watcher = host.start_command("sh", "-c", f"echo $$; exec {CTL} quorum --watch --json")
    pid, verdicts = read_line(watcher).strip(), [read_line(watcher)]
    assert read_line(holder) == "held\n"
    yield
    host.run_line(f"touch /run/release; kill {pid}")
    verdicts += watcher.communicate(timeout=30)[0].splitlines()
    assert [line for line in verdicts if not json.loads(line)["quorate"]] == [], host.name
    holder.communicate(timeout=30)
    assert holder.returncode == 0, host.name


@pytest.mark.parametrize(("count", "arbiter"), [(3, False), (2, True)], ids=["three", "two and an arbiter"])
@needs_qemu
def test_nobody_notices_planned_work(package: Path, tmp_path: Path, count: int, arbiter: bool) -> None:  # noqa: F811
    """Each node is restarted, all are upgraded at once, and one is rebooted. The arbiter is restarted too."""
    fake_watchdog(package)
    later = shutil.copytree(f"{package}{PROGRAM}/code", package / f"later-{count}")
    replace_line(later / "clusterd/__init__.py", "__version__ = ", '"999.0"')
    with ExitStack() as running:
        cluster = Installed(running, package, tmp_path, count, arbiter)
        first, nodes = cluster.nodes[0], cluster.nodes
        with cluster.protected_guest():
            with bystanders(*nodes):
                for host in nodes:
                    before = list_pids(host)
                    with cluster.unnoticed_by_others(host):
                        host.run(CTL, "node", "restart", timeout=180)
                    assert len(list_pids(host) - before) == len(before), "every service has a new process"
                with cluster.unnoticed_by_others(first):
                    first.run("systemctl", "restart", *UNITS)
                if arbiter:
                    with cluster.unnoticed_by_others(None):
                        cluster.restart_arbiter()
                for host in nodes:
                    install(host, later, f"{PROGRAM}/code")
                run_parallel(*(partial(host.run, CTL, "node", "restart", timeout=240) for host in nodes))
                assert [read_version(host) for host in nodes] == ["999.0"] * count
                cluster.wait_complete()
            with bystanders(*nodes[:-1]), cluster.unnoticed_by_others(nodes[-1]):
                cluster.reboot_last()


@needs_qemu
def test_the_upgrade_from_the_previous_version(package: Path, tmp_path: Path) -> None:  # noqa: F811
    """Neither the guest, nor the other nodes, nor the programs that use the node's own mount notice anything."""
    sources, former = package / "sources", package / "former"
    sources.mkdir()
    try:
        OtherVersion.former(sources)
    except LookupError as error:
        pytest.skip(f"the sources of the previous version are missing: {error}")
    stage_program(sources, former)
    fake_watchdog(package)
    fake_watchdog(former)
    with ExitStack() as running:
        cluster = Installed(running, former, tmp_path, 3)
        with cluster.protected_guest():
            for host in cluster.nodes:
                assert read_version(host) == MARK
                install(host, Path(f"{package}{PROGRAM}"), PROGRAM)
                with bystanders(*cluster.nodes), cluster.unnoticed_by_others(host):
                    host.run(CTL, "node", "restart", timeout=180)
                assert read_version(host) == __version__
                wait_mounted(host)


@pytest.mark.needs("needrestart")
def test_one_run_of_needrestart_is_enough_after_a_new_libc(package: Path, tmp_path: Path) -> None:  # noqa: F811
    """needrestart then also makes systemd execute itself again, during which every call of systemctl fails.

    Here, that happens just before the first call of each kind. A generator keeps systemd away until the call has ended.
    """
    library = "/usr/local/lib/libupdated.so"
    with ExitStack() as running:
        (host,) = Installed(running, package, tmp_path, 1).nodes
        host.run_line(f"cp /usr/lib/*/libz.so.1 {library}; echo {library} > /etc/ld.so.preload")
        host.run_line("systemctl daemon-reexec; systemctl enable --now clusterd-guests")
        host.run("systemctl", "restart", *UNITS)
        host.run_line(f"cp {library} {library}.new; mv {library}.new {library}")
        host.run("mkdir", "-p", "/run/systemd/system-generators", "/run/calls")
        for path, text in (
            ("/run/systemd/system-generators/slow", _GENERATOR),
            ("/usr/local/bin/systemctl", _SYSTEMCTL),
        ):
            host.run("sh", "-c", f"cat > {path}; chmod 755 {path}", stdin=text)
        assert "NEEDRESTART-SVC: clusterd-mount.service" in host.run("needrestart", "-b", "-l").stdout
        host.run("needrestart", "-l", "-r", "a")
        state = "/bin/systemctl", "show", "--value", "--property=ActiveState", "clusterd-restart"
        wait_until(lambda: host.run(*state, check=False).stdout == "inactive\n", timeout=120)
        assert "clusterd" not in host.run("needrestart", "-b", "-l").stdout
        assert "0" not in [read_property(host, unit) for unit in (*UNITS, "clusterd-guests")]
        assert {"try-restart", "restart"} <= set(host.run("ls", "/run/calls").stdout.split())
        wait_until(lambda: "clusterd was restarted" in host.run("journalctl", "--unit=clusterd-restart").stdout)


_GENERATOR = """#!/bin/sh
[ ! -e /run/hold ] || touch /run/away
while [ -e /run/hold ]; do sleep 0.05; done
"""
_SYSTEMCTL = """#!/bin/sh
if grep -q clusterd-restart /proc/self/cgroup && mkdir "/run/calls/$1" 2>/dev/null; then
    touch /run/hold
    until [ -e /run/away ]; do kill -TERM 1; sleep 0.1; done
    trap 'rm /run/hold /run/away' EXIT
fi
/bin/systemctl "$@"
"""
"""SIGTERM makes systemd execute itself again."""


@pytest.fixture(scope="module")
def host(package: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[NamespaceHost]:  # noqa: F811
    with ExitStack() as running:
        yield Installed(running, package, tmp_path_factory.mktemp("host"), 1).nodes[0]


@pytest.fixture
def override(host: NamespaceHost) -> Iterator[None]:
    """Remove at the end what `change_unit` has done."""
    yield
    host.run_line(f"rm -r /run/systemd/system/{MOUNT}.service.d; systemctl daemon-reload")
    host.run("systemctl", "restart", MOUNT)
    wait_mounted(host)


def change_unit(host: NamespaceHost, setting: str, unit: str = MOUNT) -> None:
    folder = f"/run/systemd/system/{unit}.service.d"
    host.run("sh", "-c", f"mkdir {folder}; cat > {folder}/test.conf", stdin=f"[Service]\n{setting}\n")
    host.run("systemctl", "daemon-reload")


@pytest.mark.parametrize("units", [[MOUNT], ["clusterd"], list(UNITS)], ids=["mount", "daemon", "all"])
def test_nobody_notices_systemctl_restart(host: NamespaceHost, units: list[str]) -> None:
    with bystanders(host):
        host.run("systemctl", "restart", *units)
        wait_mounted(host)
    assert read_property(host, MOUNT, "NFileDescriptorStore") == "0"
    wait_until(lambda: "Wait for the restart" not in host.run("systemctl", "--type=scope").stdout)


def test_a_stop_unmounts(host: NamespaceHost) -> None:
    host.run("systemctl", "stop", MOUNT)
    assert not is_mounted(host)
    host.run("systemctl", "start", MOUNT)


def test_a_crash_gives_errors_and_a_new_mount(host: NamespaceHost) -> None:
    """No call hangs, and a write that was lost is not reported as saved."""
    host.run("systemctl", "restart", MOUNT)
    script = f"import os; f = open('/etc/pve/lost', 'wb', 0); f.write(b'x'); os.kill({read_property(host, MOUNT)}, 9)"
    done = host.run(f"{PROGRAM}/bin/python", "-c", f"{script}; f.close()", check=False, timeout=20)
    assert "Errno 107" in done.stderr or "Errno 103" in done.stderr
    wait_until(lambda: host.run("cat", "/etc/pve/trial/fixed", check=False).stdout == bystander.TEXT)


def test_a_version_that_cannot_read_the_state_mounts_again(host: NamespaceHost, override: None) -> None:
    program = "from clusterd.mount import saved_state, __main__; saved_state.FORMAT += 1; __main__.main()"
    change_unit(host, f'ExecStart=\nExecStart={PROGRAM}/bin/python -c "{program}"')
    host.run("systemctl", "restart", MOUNT)
    assert host.run("cat", "/etc/pve/trial/fixed").stdout == bystander.TEXT
    wait_until(lambda: "mounting again" in host.run("journalctl", "--unit", MOUNT).stdout)


@pytest.mark.parametrize(
    "setting",
    ["ExecStart=\nExecStart=/bin/false", "ExecCondition=/bin/false\nRestart=no", "EnvironmentFile=-/etc/pve/none"],
    ids=["fails", "is not started", "waits for systemd, which waits for the mount"],
)
def test_no_call_hangs_if_the_next_process(host: NamespaceHost, override: None, setting: str) -> None:
    change_unit(host, setting)
    host.run("systemctl", "restart", "--no-block", MOUNT)
    reader = "cd /etc/pve; while stat --file-system .; do sleep 0.2; done"
    try:
        host.run("sh", "-c", reader, timeout=50)  # it ends with the first error
    except subprocess.TimeoutExpired:
        host.run_line("umount --no-canonicalize --force --lazy /etc/pve")  # otherwise, the host could not be stopped
        raise
    wait_until(lambda: not is_mounted(host) or host.run("ls", "/etc/pve", check=False).returncode == 0)
    wait_until(lambda: "Wait for the restart" not in host.run("systemctl", "--type=scope").stdout, timeout=60)
    assert " /etc/pve fuse.clusterd-stopped " in host.run("cat", "/proc/mounts").stdout


GUEST = "clusterd-guest@101", GUARD


@pytest.mark.needs("needrestart")
def test_needrestart_spares_guests_and_restarts_through_the_lock(host: NamespaceHost) -> None:
    """All services run a library that has been replaced. So does a program in the place of a guest's QEMU."""
    library = "/usr/local/lib/libupdated.so"
    host.run_line(f"cp /usr/lib/*/libz.so.1 {library}")
    for unit in (*UNITS, *GUEST):
        folder = f"/run/systemd/system/{unit}.service.d"
        settings = f"[Service]\nEnvironment=LD_PRELOAD={library}\n"
        if "@" in unit:
            settings += "ExecStart=\nExecStart=/bin/sleep 600\nExecStop=\nStandardInput=null\nSupplementaryGroups=\n"
        host.run("sh", "-c", f"mkdir {folder}; cat > {folder}/library.conf", stdin=settings)
    host.run_line("mkdir -p /run/clusterd-guests; systemctl daemon-reload")
    host.run("systemctl", "restart", *UNITS, *GUEST)
    wait_mounted(host)
    host.run_line(f"cp {library} {library}.new; mv {library}.new {library}")
    before, guests = list_pids(host), [read_property(host, unit) for unit in GUEST]
    ours = "/etc/needrestart/conf.d/clusterd.conf"
    found = host.run_line(f"mv {ours} /run/aside; needrestart -b -l; mv /run/aside {ours}").stdout
    assert all(f"{unit}.service" in found for unit in GUEST), found

    holder = host.start_command(
        CTL, "lock", "run", "restart", "--", "sh", "-c", "echo; exec cat", stdin=subprocess.PIPE
    )
    read_line(holder)
    with bystanders(host):
        host.run("needrestart", "-l", "-r", "a")
        wait_until(lambda: "clusterctl node restart" in host.run(CTL, "fs", "cat", "priv/lease/restart").stdout)
        assert list_pids(host) == before
        holder.communicate(timeout=30)
        wait_until(lambda: read_property(host, "clusterd-restart") == "0", timeout=120)
    assert len(list_pids(host) - before) == len(before)
    assert [read_property(host, unit) for unit in GUEST] == guests and "0" not in guests
    assert "clusterd" not in host.run("needrestart", "-b", "-l").stdout


@pytest.mark.parametrize("unit", [MOUNT, "clusterd-web", "clusterd-guests"])
def test_a_restart_names_the_service_that_has_failed(host: NamespaceHost, unit: str) -> None:
    host.run("systemctl", "start", unit)
    change_unit(host, "ExecStart=\nExecStart=/bin/false", unit)
    try:
        done = host.run(CTL, "node", "restart", check=False, timeout=180)
        started = host.run(CTL, "start")
    finally:
        host.run_line(f"rm -r /run/systemd/system/{unit}.service.d; systemctl daemon-reload; systemctl restart {unit}")
    assert done.returncode == 1
    assert f"{unit} is not running" in done.stderr and f"journalctl -u {unit}" in done.stderr
    assert f"{unit} has failed" in started.stdout or unit not in UNITS
    wait_mounted(host)


def test_unattended_upgrades_do_not_reboot(host: NamespaceHost) -> None:
    """The setting in the package's own file would reboot all nodes at the same time."""
    option = "Unattended-Upgrade::Automatic-Reboot"
    host.run("tee", "/etc/apt/apt.conf.d/50unattended-upgrades", stdin=f'{option} "true";\n')
    assert host.run("apt-config", "shell", "REBOOT", f"{option}/b").stdout == "REBOOT='false'\n"

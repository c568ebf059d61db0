"""While clusterd-mount is not running, /etc/pve gives errors, other services start, and `status` reports it."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.harness.hosts import NamespaceHost, hosts
from tests.harness.previous_version import OtherVersion
from tests.harness.waiting import wait_until
from tests.live.install.test_installed import CTL, PROGRAM, package, provide_program, stage_program  # noqa: F401
from tests.live.install.test_planned_work import MOUNT, Installed, install, read_property, wait_mounted

pytestmark = [pytest.mark.full, pytest.mark.timeout(600), pytest.mark.needs("root"), pytest.mark.hardware("FUSE")]
FLOOR, TREE = "fuse.clusterd-stopped", "fuse.clusterd"
NOT_CONNECTED = "Transport endpoint is not connected"
GUEST = "clusterd-guest@101"


def list_mounts(host: NamespaceHost) -> list[str]:
    """Return the types of the file systems at /etc/pve, the topmost last."""
    rows = [line.split() for line in host.run("cat", "/proc/mounts").stdout.splitlines()]
    return [row[2] for row in rows if row[1] == "/etc/pve"]


def check_errors(host: NamespaceHost) -> None:
    for line in ("ls /etc/pve", "cat /etc/pve/corosync.conf", "touch /etc/pve/new", "tar -cf /run/tar /etc/pve"):
        done = host.run_line(line, check=False)
        assert done.returncode and NOT_CONNECTED in done.stderr, line


def check_ordinary_directory(host: NamespaceHost) -> None:
    assert list_mounts(host) == []
    host.run_line("touch /etc/pve/file && rm /etc/pve/file")


def add_setting(host: NamespaceHost, unit: str, text: str) -> None:
    folder = f"/etc/systemd/system/{unit}.service.d"
    host.run("sh", "-c", f"mkdir -p {folder}; cat > {folder}/test.conf", stdin=f"[Service]\n{text}\n")
    host.run("systemctl", "daemon-reload")


def find_mount_problems(host: NamespaceHost) -> list[dict[str, str]]:
    status = json.loads(host.run(CTL, "status", "--json", check=False).stdout)
    return [one for one in status["problems"] if one["code"] == "mount_stopped"]


def test_leave_and_uninstall_leave_no_dead_mount(package: Path, tmp_path: Path) -> None:  # noqa: F811
    with ExitStack() as running:
        host = Installed(running, package, tmp_path, 2).nodes[-1]
        host.run(CTL, "leave", "--yes")
        host.run_line("echo standalone > /etc/pve/file")
        host.run(CTL, "uninstall")
        check_ordinary_directory(host)


@pytest.mark.parametrize(
    "ending", [f"{CTL} stop", "kill -9 $(grep -o '[0-9]*' /run/clusterd/clusterd-mount.run | head -1)"]
)
def test_a_host_without_systemd(package: Path, tmp_path: Path, ending: str) -> None:  # noqa: F811
    with hosts(tmp_path, ["hp1"]) as (host,):
        provide_program(host, package)
        host.run(f"{PROGRAM}/bin/clusterctl", "install")
        host.run(CTL, "create", "prod")
        for _ in range(2):
            host.run(CTL, "start")
            wait_mounted(host)
            assert list_mounts(host) == [FLOOR, TREE]
            host.run_line(ending)
            wait_until(lambda: host.run("stat", "--file-system", "/etc/pve", check=False).returncode)
            check_errors(host)
        if ending.startswith("kill"):  # the daemon is still running
            wait_until(lambda: "mount_stopped" in host.run(CTL, "status", "--json").stdout, timeout=60)
        host.run(CTL, "uninstall")
        check_ordinary_directory(host)


def test_the_upgrade_from_a_mount_without_a_floor_and_back(package: Path, tmp_path: Path) -> None:  # noqa: F811
    sources, former = package / "sources", package / "former"
    sources.mkdir()
    OtherVersion.former(sources)
    stage_program(sources, former)
    with ExitStack() as running:
        (host,) = Installed(running, former, tmp_path, 1).nodes
        for ending in ("stop", "kill --signal=KILL"):
            install(host, Path(f"{package}{PROGRAM}"), PROGRAM)
            host.run(CTL, "node", "restart", timeout=180)
            assert list_mounts(host) == [TREE]
            add_setting(host, MOUNT, "Restart=no")
            host.run_line(f"systemctl {ending} {MOUNT}")
            wait_until(lambda: read_property(host, MOUNT, "ActiveState") in ("inactive", "failed"))
            check_errors(host)
            host.run(CTL, "start")
            assert list_mounts(host) == [FLOOR, TREE]

            install(host, Path(f"{former}{PROGRAM}"), PROGRAM)
            host.run(CTL, "node", "restart", timeout=180)
            host.run("systemctl", "stop", MOUNT)
            assert list_mounts(host) == []
            host.run(CTL, "start")
            wait_mounted(host)


# The remaining tests share one cluster, beside which no other hosts can exist.


@pytest.fixture(scope="module")
def cluster(package: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Installed]:  # noqa: F811
    with ExitStack() as running:
        yield Installed(running, package, tmp_path_factory.mktemp("cluster"), 2)


@pytest.fixture
def host(cluster: Installed) -> Iterator[NamespaceHost]:
    """Yield the last node, and undo at the end what the test has done to its mount."""
    yield cluster.nodes[-1]
    last = cluster.nodes[-1]
    last.run_line("rm -rf /etc/systemd/system/clusterd*.service.d; systemctl daemon-reload")
    last.run(CTL, "start")
    wait_mounted(last)


@pytest.mark.needs("rsync")
@pytest.mark.parametrize("ending", ["systemctl stop clusterd-mount", "kill -9 {pid}", "umount --lazy /etc/pve"])
def test_rsync_keeps_its_copy(host: NamespaceHost, ending: str) -> None:
    add_setting(host, MOUNT, "Restart=no")
    copy = "rsync -a --delete /etc/pve/ /run/copy"
    host.run_line(copy)
    host.run_line(ending.format(pid=read_property(host, MOUNT)))
    wait_until(lambda: read_property(host, MOUNT, "ActiveState") in ("inactive", "failed"))
    assert host.run_line(copy, check=False).returncode == 23
    host.run("test", "-s", "/run/copy/corosync.conf")
    check_errors(host)
    assert list_mounts(host) == [FLOOR]


def test_the_directory_is_never_seen_empty(host: NamespaceHost) -> None:
    """Not even for a moment, during a stop, a crash or a restart. And no mounts pile up."""
    script = 'until [ -e /run/end ]; do if names=$(ls /etc/pve 2>/dev/null); then [ -n "$names" ] || exit 1; fi; done'
    reader = host.start_command("sh", "-c", f"{script}; rm /run/end")
    for line in (f"systemctl stop {MOUNT}", f"systemctl kill --signal=KILL {MOUNT}", f"systemctl restart {MOUNT}"):
        before = read_property(host, MOUNT)
        host.run_line(line)
        wait_until(lambda before=before: read_property(host, MOUNT) != before)
        host.run("systemctl", "start", MOUNT)
        wait_mounted(host)
    host.run("touch", "/run/end")
    reader.communicate(timeout=30)
    assert reader.returncode == 0
    assert list_mounts(host) == [FLOOR, TREE]


def test_sandboxed_services_start_and_see_the_later_mount(host: NamespaceHost) -> None:
    """Only a guest does not see it."""
    host.run("mount", "--make-rshared", "/")  # as systemd does outside of containers
    host.run("systemctl", "stop", MOUNT)
    add_setting(host, GUEST, "ExecStart=\nExecStart=/bin/sleep 600\nExecStop=\nStandardInput=null")
    host.run("systemctl", "restart", "clusterd", "clusterd-web", "clusterd-firewall", "clusterd-guests", GUEST)
    settings = "--property=Type=exec", "--property=ProtectSystem=strict"
    host.run("systemd-run", "--unit=foreign", *settings, "sleep", "600")
    host.run("systemd-run", "--unit=writer", *settings, "--property=ReadWritePaths=/etc/pve", "sleep", "600")
    check_errors(host)
    host.run("systemctl", "start", MOUNT)
    wait_mounted(host)

    def sees_files(unit: str) -> bool:
        path = f"/proc/{read_property(host, unit)}/root/etc/pve/corosync.conf"
        return host.run("test", "-s", path, check=False).returncode == 0

    assert [sees_files(unit) for unit in ("foreign", "writer", GUEST)] == [True, True, False]
    host.run("systemctl", "stop", "foreign", "writer", GUEST)


def test_another_node_reports_the_stopped_mount(cluster: Installed, host: NamespaceHost) -> None:
    first = cluster.nodes[0]
    host.run("systemctl", "stop", MOUNT)
    host.run("systemctl", "restart", "clusterd")  # this daemon has never seen the mount
    wait_until(lambda: find_mount_problems(first), timeout=60)
    (problem,) = find_mount_problems(first)
    assert problem["text"] == "/etc/pve is not available on hp2, because clusterd-mount is not running"
    assert problem["fix"].startswith("on hp2: clusterctl start;")
    host.run(CTL, "start")
    wait_until(lambda: not find_mount_problems(first))


def test_errors_begin_before_ordinary_services_start(cluster: Installed, host: NamespaceHost) -> None:
    """At boot, the mount waits for the network and the daemon. A backup that is overdue does not."""
    add_setting(host, "clusterd", "ExecStartPre=+/bin/sh -c 'ls /etc/pve > /run/at-boot 2>&1; true'")
    cluster.reboot_last()
    assert NOT_CONNECTED in cluster.nodes[-1].run("cat", "/run/at-boot").stdout
    assert list_mounts(cluster.nodes[-1]) == [FLOOR, TREE]

"""The Debian package on freshly installed systems: from nothing to a cluster, upgrades, power failures, removal."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.harness.hosts import NamespaceHost, hosts, run_parallel
from tests.harness.processes import ROOT
from tests.harness.systemd_host import boot_systemd
from tests.harness.waiting import wait_until

pytestmark = [
    pytest.mark.full,
    pytest.mark.timeout(1200),  # the first run downloads two systems
    pytest.mark.needs("root"),
    pytest.mark.needs("mmdebstrap"),
]

BUILD = str(ROOT / "packaging/deb.sh")
SYSTEM = "iproute2,procps,python3,python3-click,python3-cryptography,python3-structlog,systemd,systemd-sysv"
UNITS = ("clusterd", "clusterd-mount", "clusterd-web")
APT = ("apt-get", "install", "--yes", "--quiet", "--allow-downgrades", "--no-install-recommends")
STEPS = ("prerm", "preinst", "postrm", "unpacked", "postinst", "done")
"""The steps of an upgrade, in dpkg's order. "done" is the end of postinst."""
FAILURE = '[ "$(cat /srv/fail 2>/dev/null)" != {step} ] || {{ rm /srv/fail; kill -KILL $PPID; sleep infinity; }}\n'
"""Kills dpkg from a maintainer script. Then the test kills everything else on the host."""


@pytest.fixture(scope="module", params=["12", "13"])
def packages(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """Yield a fresh system whose directory /srv contains version 0 of the package, made for that release, and the
    arbiter's package.

    The cores are interpreted, because compiling takes minutes.
    """
    place = tmp_path_factory.mktemp("packages")
    environment = {**os.environ, "OUTPUT": str(place / "dist"), "DEB_BUILD_PROFILES": "pkg.clusterd.interpreted"}
    subprocess.run([BUILD, request.param], env=environment, check=True)
    image = subprocess.run([BUILD, "--image", request.param, "node", SYSTEM], stdout=subprocess.PIPE, check=True)
    system = place / "fresh"
    system.mkdir()
    subprocess.run(["tar", "-xf", image.stdout.decode().strip(), "-C", str(system)], check=True)
    names = {"clusterd_*": "0.deb", "clusterd-qnetd_*_all": "arbiter.deb", "clusterd-compat_*_all": "compat.deb"}
    for pattern, name in names.items():
        (made,) = (place / "dist").glob(f"{pattern}.deb")
        shutil.move(made, system / "srv" / name)
    yield system
    shutil.rmtree(system)


def repack(system: Path) -> None:
    """Create versions 1 and 2 of the package, whose maintainer scripts fail at the step named in /srv/fail."""
    tree = system / "srv/tree"
    subprocess.run(["dpkg-deb", "--raw-extract", str(system / "srv/0.deb"), str(tree)], check=True)
    for script in (tree / "DEBIAN").glob("p*"):
        text = script.read_text().replace("set -e\n", f"set -e\n{FAILURE.format(step=script.name)}", 1)
        script.write_text(text + FAILURE.format(step="done") * (script.name == "postinst"))
    control = tree / "DEBIAN/control"
    (before,) = [text.split()[1] for text in control.read_text().splitlines() if text.startswith("Version:")]
    for version in ("1", "2"):
        control.write_text(control.read_text().replace(f"Version: {before}", f"Version: {version}"))
        code = (tree / "usr/lib/clusterd" / before).rename(tree / "usr/lib/clusterd" / version) / "code"
        package = code / "clusterd/__init__.py"
        package.write_text(re.sub(r'__version__ = ".*"', f'__version__ = "{version}"', package.read_text()))
        bytecode = ["python3", "-m", "compileall", "-qf", "--invalidation-mode=unchecked-hash"]
        subprocess.run(["chroot", str(system), *bytecode, f"/{package.relative_to(system)}"], check=True)
        subprocess.run(["dpkg-deb", "--build", "-Znone", str(tree), str(system / f"srv/{version}.deb")], check=True)
        before = version
    shutil.rmtree(tree)


def is_complete(host: NamespaceHost, version: str = "") -> bool:
    """Return True if all nodes are online and this host's files are writable.

    version: the version that the daemon must have.
    """
    done = host.run("clusterctl", "status", "--json", check=False)
    if done.returncode:
        return False
    answer = json.loads(done.stdout)
    online = all(node["online"] for node in answer["nodes"])
    return online and answer["store"]["writable"] and answer["node"]["version"].startswith(version)


def test_a_cluster_of_packages(packages: Path, tmp_path: Path) -> None:
    """Three fresh hosts become a cluster, keep quorum while all are upgraded at once, and survive power failures."""
    repack(packages)
    (tmp_path / "hosts").mkdir()
    with hosts(tmp_path / "hosts", ["hp1", "hp2", "hp3"]) as made, ExitStack() as booted:
        one, two = [booted.enter_context(boot_systemd(host, packages)) for host in made[:2]]
        with boot_systemd(made[2], packages) as three:
            for host in (one, two, three):
                host.run(*APT, "/srv/0.deb", timeout=120)
                assert host.run("systemctl", "is-active", *UNITS, check=False).stdout.split() == ["inactive"] * 3
            one.run("clusterctl", "create", "prod")
            for host in (two, three):
                token = one.run("clusterctl", "node", "invite").stdout.split()[0]
                host.run("clusterctl", "add", one.address(), "--token-file", "-", stdin=token)
            wait_until(lambda: all(map(is_complete, (one, two, three))))
            assert "qm migrate" in one.run("qm", "help").stdout and one.run("clusterd-guests", "--version").stdout
            assert "no guests" in one.run("clusterctl", "guest", "list").stdout
            check_upgrade(one, two, three)
            interrupt_upgrade(three, STEPS[0], "2")
        refused = one.run("clusterctl", "restart", "--wait", "1", check=False)
        assert (refused.returncode, "hp3 is offline" in refused.stderr) == (124, True), refused
        for step in STEPS[1:]:
            with boot_systemd(made[2], packages) as three:
                finish_upgrade(three, "2")
                three.run(*APT, "/srv/1.deb", timeout=120)
                wait_until(lambda three=three: is_complete(three, "1"))
                interrupt_upgrade(three, step, "2")
        with boot_systemd(made[2], packages) as three:
            finish_upgrade(three, "2")
            check_removal(three)


def interrupt_upgrade(host: NamespaceHost, step: str, version: str) -> None:
    """Upgrade a host until dpkg is killed at this step."""
    if step == "unpacked":
        host.run("dpkg", "--unpack", f"/srv/{version}.deb")
        return
    host.run_line(f"echo {step} > /srv/fail")
    assert host.run(*APT, f"/srv/{version}.deb", check=False, timeout=120).returncode != 0
    host.run("test", "!", "-e", "/srv/fail")


def finish_upgrade(host: NamespaceHost, version: str) -> None:
    """Check that the node has started after a power failure during an upgrade, and complete the upgrade."""
    wait_until(lambda: is_complete(host))
    host.run("dpkg", "--configure", "-a", check=False, timeout=120)  # fails if the package was not unpacked completely
    host.run(*APT, f"/srv/{version}.deb", timeout=120)
    wait_until(lambda: is_complete(host, version))


def check_upgrade(*nodes: NamespaceHost) -> None:
    """Check that no node sees a loss of quorum while all are upgraded at the same time."""
    watchers = [
        subprocess.Popen(node.command("clusterctl", "quorum", "--watch", "--json"), stdout=subprocess.PIPE, text=True)
        for node in nodes
    ]
    run_parallel(*(lambda node=node: node.run(*APT, "/srv/1.deb", timeout=180) for node in nodes))
    wait_until(lambda: all(is_complete(node, "1") for node in nodes), timeout=120)
    for watcher in watchers:  # each ends with its daemon
        lines = [json.loads(line) for line in watcher.communicate(timeout=30)[0].splitlines()]
        verdicts = [(line["quorate"], line["members"]) for line in lines if "quorate" in line]
        assert all(quorate for quorate, _ in verdicts[:-1]), verdicts  # the last one is of a node that leaves


def check_removal(host: NamespaceHost) -> None:
    """Check that `remove` keeps the configuration and the data, and `purge` keeps nothing."""
    refused = host.run("clusterctl", "uninstall", check=False)
    assert refused.returncode == 2 and "apt" in refused.stderr and is_complete(host)
    assert "clusterctl leave" in host.run("apt-get", "remove", "--yes", "clusterd").stdout
    assert host.run("pgrep", "-u", "clusterd", check=False).stdout == ""
    host.run("test", "-f", "/etc/clusterd/corosync.conf")
    assert host.run("findmnt", "/etc/pve", check=False).stdout == ""
    host.run_line("ls /etc/pve && touch /etc/pve/file && rm /etc/pve/file")  # an ordinary directory
    host.run(*APT, "/srv/2.deb", timeout=120)
    wait_until(lambda: is_complete(host))
    check_stopped_mount(host)
    assert "Removing /etc/clusterd" in host.run("apt-get", "purge", "--yes", "clusterd").stdout
    places = "/etc", "/var/lib", "/usr/lib", "/usr/bin", "/usr/share"
    left = host.run("find", *places, "-name", "*clusterd*", "-not", "-path", "/var/lib/dpkg/*").stdout
    assert left == "", left
    host.run("test", "!", "-e", "/etc/pve")


def check_stopped_mount(host: NamespaceHost) -> None:
    """Check that a mount that is stopped, or has not started yet, gives errors. Leave it stopped."""
    wait_until(lambda: host.run("test", "-e", "/etc/pve/corosync.conf", check=False).returncode == 0)
    host.run("systemctl", "stop", "clusterd-mount")
    assert "not connected" in host.run("ls", "/etc/pve", check=False).stderr
    host.run("umount", "/etc/pve")  # as at boot
    host.run("ls", "/etc/pve")
    host.run("systemctl", "start", "clusterd-mount-point")
    assert "not connected" in host.run("ls", "/etc/pve", check=False).stderr


def download(system: Path, *names: str) -> None:
    """Download Debian packages with their dependencies to the directory /srv/debian of a system."""
    (system / "srv/debian/partial").mkdir(parents=True)
    (system / "etc/resolv.conf").unlink(missing_ok=True)
    shutil.copy("/etc/resolv.conf", system / "etc")
    options = "-o", "Dir::Cache::archives=/srv/debian", "--download-only", "--no-install-recommends"
    for words in (["update"], ["install", "--yes", *options, *names]):
        subprocess.run(["chroot", str(system), "apt-get", "--quiet", *words], check=True, stdout=subprocess.DEVNULL)


def test_pacemaker_on_a_node(packages: Path, tmp_path: Path) -> None:
    """Debian's corosync and Pacemaker are installed together with clusterd-compat, and use clusterd from the start."""
    download(packages, "corosync", "pacemaker")
    (tmp_path / "hosts").mkdir()
    with hosts(tmp_path / "hosts", ["hp1"]) as (made,), boot_systemd(made, packages) as host:
        host.run(*APT, "/srv/0.deb", timeout=120)
        host.run("clusterctl", "create", "prod")
        host.run("sh", "-c", f"{' '.join(APT)} /srv/compat.deb /srv/debian/*.deb", timeout=600)
        check_pacemaker(host)
        host.run("sh", "-c", f"{' '.join(APT)} --reinstall /srv/debian/corosync_*.deb", timeout=300)
        check_pacemaker(host)
        before = main_pid(host, "pacemaker")
        host.run("clusterctl", "restart")
        check_pacemaker(host)
        assert main_pid(host, "pacemaker") == before
        host.run("systemctl", "disable", "--now", "corosync")  # pcs runs this, too
        assert main_pid(host, "pacemaker") == "0"
        assert is_complete(host)
        assert host.run("systemctl", "is-enabled", "clusterd").stdout == "enabled\n"
        host.run("clusterctl", "stop")
        host.run("clusterctl", "start")
        assert (main_pid(host, "corosync"), is_complete(host)) == ("0", True)
        host.run("systemctl", "enable", "--now", "corosync", "pacemaker")
        check_pacemaker(host)
        host.run("clusterctl", "stop")
        assert (main_pid(host, "pacemaker"), main_pid(host, "corosync")) == ("0", "0")
        host.run("apt-get", "remove", "--yes", "clusterd-compat", timeout=120)
        assert "/usr/sbin/corosync" in host.run("systemctl", "cat", "corosync").stdout
        assert not has_corosync_started(host)
        host.run("systemctl", "start", "corosync", check=False)  # its configuration may be unusable
        wait_until(lambda: has_corosync_started(host))


def has_corosync_started(host: NamespaceHost) -> bool:
    """Return True if corosync's daemon has ever logged a line on this host."""
    return bool(host.run("journalctl", "--quiet", "--identifier=corosync").stdout)


def check_pacemaker(host: NamespaceHost) -> None:
    """Check that Pacemaker runs on clusterd, and that corosync's daemon has never started."""
    wait_until(lambda: "crmd" in host.run("clusterctl", "compat", "status", check=False).stdout, timeout=120)
    assert "Quorate:          Yes" in host.run("corosync-quorumtool", "-s").stdout
    assert not has_corosync_started(host)


def main_pid(host: NamespaceHost, unit: str) -> str:
    """Return the id of a service's process, or "0" if it is not running."""
    return host.run("systemctl", "show", "--property=MainPID", "--value", unit).stdout.strip()


def test_the_arbiters_package(packages: Path, tmp_path: Path) -> None:
    """It works alone and beside a node, in any order of installation and removal. `clusterctl` is always present."""
    (tmp_path / "hosts").mkdir()
    with hosts(tmp_path / "hosts", ["pi"]) as (made,), boot_systemd(made, packages) as host:
        host.run(*APT, "/srv/arbiter.deb", timeout=120)
        assert "clusterctl arbiter setup 10.100.0.1" in host.run("clusterd-qnetd", "invite").stdout
        refused = host.run("setpriv", "--reuid=65534", "--clear-groups", "clusterd-qnetd", "invite", check=False)
        assert (refused.returncode, "only root" in refused.stderr) == (8, True)
        assert "install clusterd" in host.run("clusterctl", "status", check=False).stderr
        for first in ("clusterd-qnetd", "clusterd"):
            host.run(*APT, "/srv/arbiter.deb", "/srv/0.deb", timeout=120)
            check_both(host)
            host.run("apt-get", "remove", "--yes", first, timeout=120)
            if first == "clusterd":
                check_arbiter(host)
            else:
                assert host.run("clusterctl", "qnetd", "status", check=False).returncode == 3
        host.run("apt-get", "purge", "--yes", "clusterd", timeout=120)
        check_arbiter(host)
        host.run("systemctl", "is-enabled", "clusterd-qnetd")
        host.run("apt-get", "purge", "--yes", "clusterd-qnetd", timeout=120)
        places = "/etc", "/var/lib", "/usr"
        assert host.run("find", *places, "-name", "*cluster[cd]*", "-not", "-path", "/var/lib/dpkg/*").stdout == ""


def check_both(host: NamespaceHost) -> None:
    check_arbiter(host)
    assert "/lib/clusterd/" in host.run("readlink", "/usr/bin/clusterctl").stdout


def check_arbiter(host: NamespaceHost) -> None:
    """Check that the arbiter runs, and that clusterctl shows it."""
    assert host.run("systemctl", "is-active", "clusterd-qnetd").stdout == "active\n"
    assert "No cluster uses this arbiter yet" in host.run("clusterctl", "qnetd", "status").stdout

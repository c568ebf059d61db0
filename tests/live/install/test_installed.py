"""`make install`, and the life of a cluster whose daemons run as ordinary users (docs/start/create-a-cluster.md)."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
from pathlib import Path

import pytest

from clusterd import build
from clusterd.admin.processes.service import UNITS
from tests.harness import corosync_peers
from tests.harness.examples import example
from tests.harness.hosts import NamespaceHost, hosts, run_parallel
from tests.harness.processes import ROOT
from tests.harness.setup_page import SetupPage
from tests.harness.systemd_host import boot_systemd
from tests.harness.waiting import wait_until
from tests.live.network.test_firewalls import STATEFUL, load, opened

pytestmark = [
    pytest.mark.full,
    pytest.mark.timeout(300),  # enough for a busy machine; each takes half a minute of CPU time
    pytest.mark.needs("root"),
]

PROGRAM = "/usr/local/lib/clusterd"
CTL = "/usr/local/bin/clusterctl"


@pytest.fixture(scope="module")
def package(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Install the program once and return its directory. pip needs the network, which the hosts do not have."""
    return stage_program(ROOT, tmp_path_factory.mktemp("package"))


def stage_program(sources: Path, place: Path) -> Path:
    """Install these sources below `place`, and return it.

    If the tests run compiled, this checkout is installed from its wheel. Nothing else is compiled: that takes minutes.
    """
    wanted = build() if sources == ROOT else "interpreted"
    command = ["make", "install", f"DESTDIR={place}", f"WHEEL={'dist/*.whl' if wanted == 'compiled' else ''}"]
    environment = {key: value for key, value in os.environ.items() if key not in ("PYTHON", "PYTHONPATH")}
    environment["CC"] = "none"
    done = subprocess.run(command, cwd=sources, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    assert f"({wanted})" in done.stdout and ("no C compiler found" in done.stderr) == (wanted == "interpreted")
    for parent in [*place.parents][:3]:
        parent.chmod(parent.stat().st_mode | 0o011)  # pytest's directories are for their owner only
    place.chmod(0o755)
    return place


def provide_program(host: NamespaceHost, package: Path) -> None:
    """Copy the program to a host."""
    host.run("mkdir", "-p", PROGRAM)
    host.run("mount", "--bind", f"{package}{PROGRAM}", PROGRAM)


def join_cluster(host: NamespaceHost, member: NamespaceHost) -> None:
    token = member.run(CTL, "node", "invite").stdout.split()[0]
    host.run(CTL, "add", member.address(), "--token-file", "-", stdin=token)


def owners(host: NamespaceHost, *directories: str) -> set[str]:
    """Return the owners of all files in these directories."""
    return set(host.run("find", *directories, "-printf", "%u\n").stdout.split())


def processes(host: NamespaceHost) -> dict[str, str]:
    """Return the node's processes and their users."""
    rows = [line.split() for line in host.run("ps", "-eo", "user:20,args").stdout.splitlines()]
    return {row[4]: row[0] for row in rows if row[2:4] == ["-I", "-m"]}


def revision(host: NamespaceHost) -> int:
    """Return the number of changes to the tree so far."""
    return int(json.loads(host.run(CTL, "status", "--json").stdout)["store"]["revision"])


def test_the_life_of_a_cluster_without_systemd(package: Path, tmp_path: Path) -> None:
    """Without systemd, nodes can join, change and leave a cluster with daemons that run as ordinary users."""
    with hosts(tmp_path, ["hp1", "hp2", "hp3"]) as (one, two, three):
        for host in (one, two, three):
            provide_program(host, package)
            assert "created user clusterd-web" in host.run(f"{PROGRAM}/bin/clusterctl", "install").stdout
        assert "already installed; nothing was changed" in one.run(CTL, "install").stdout
        one.run(CTL, "create", "prod")
        assert processes(one) == {"clusterd": "clusterd", "clusterd.mount": "root", "clusterd.web": "clusterd-web"}
        join_cluster(two, one)
        join_cluster(three, two)
        three.run(CTL, "key", "rotate")
        three.run("sed", "-i", "s/config_version: .*/config_version: 50/", "/etc/clusterd/corosync.conf")
        three.run(CTL, "reload")
        assert "config_version: 50" in one.run("cat", "/etc/clusterd/corosync.conf").stdout

        two.run(CTL, "leave", "--yes")
        join_cluster(two, three)
        kept = json.loads(two.run(CTL, "fs", "discarded", "--json").stdout)["discarded"]
        assert "before this host joined the cluster prod" in kept[-1]["reason"]
        for host in (one, two, three):
            assert owners(host, "/etc/clusterd", "/var/lib/clusterd") == {"clusterd"}

        three.run(CTL, "stop")
        three.run("rm", "-r", "/run/clusterd")  # as a boot does
        three.run(CTL, "start")
        three.run(CTL, "wait-quorum", "--timeout", "20")
        refused = three.run("setpriv", "--reuid", "nobody", "--clear-groups", CTL, "leave", check=False)
        assert (refused.returncode, refused.stderr.count("\n")) == (8, 1)
        assert "only root can do this" in refused.stderr


OLD_CONFIG = """totem {
    version: 2
    cluster_name: old
    cluster_uuid: 0f3c59c7a1a64d0f
    config_version: 7
    transport: knet
}
nodelist {
    node {
        name: hp1
        nodeid: 11
        ring0_addr: 10.100.0.1
    }
    node {
        name: hp2
        nodeid: 12
        ring0_addr: 10.100.0.2
    }
}
quorum {
    provider: corosync_votequorum
}
"""
OLD_TREE = """
mkdir -p /mnt/old/nodes/hp2/qemu-server /mnt/old/nodes/hp1/lxc /mnt/old/priv/lock/ha_manager_lock
cd /mnt/old
echo old | tee corosync.conf .members .vmlist .debug pve-root-ca.pem nodes/hp1/pve-ssl.pem > storage.cfg
echo 'memory: 2048' > nodes/hp2/qemu-server/100.conf
ln -s nodes/hp1 local
ln -s nodes/hp1/qemu-server qemu-server
ln -s nodes/hp1/lxc lxc
ln -s nodes/hp1/openvz openvz
"""


@pytest.mark.needs("root", *corosync_peers.PROGRAMS)
def test_a_cluster_of_corosync_and_pmxcfs_is_taken_over(package: Path, tmp_path: Path) -> None:
    """The steps in docs/move/ keep the node ids, addresses and files."""
    with hosts(tmp_path, ["hp1", "hp2"]) as (one, two):
        for host in (one, two):
            host.environment["PATH"] = f"/usr/local/bin:{os.environ['PATH']}"
            host.run("mount", "-t", "tmpfs", "tmpfs", "/mnt")
            provide_program(host, package)
            host.run(f"{PROGRAM}/bin/clusterctl", "install")
            host.run_line("mkdir -p /etc/corosync; umask 077; printf '%0256d' 7 > /etc/corosync/authkey")
            host.run("tee", "/etc/corosync/corosync.conf", stdin=OLD_CONFIG)
            host.run("corosync")
        wait_until(lambda: "Total votes:      2" in one.run("corosync-quorumtool", "-s", check=False).stdout)
        check = example("docs/move/from-corosync.md", "import --dry-run")
        run_parallel(*(lambda host=host: host.run_line(check) for host in (one, two)))
        line = example("docs/move/from-corosync.md", "import\n").strip()
        run_parallel(*(lambda host=host: host.run_line(f"{line} --yes") for host in (one, two)))
        nodes = json.loads(two.run(CTL, "nodes", "--json").stdout)["nodes"]
        assert [(node["id"], node["name"], node["online"]) for node in nodes] == [(11, "hp1", True), (12, "hp2", True)]

        one.run_line(OLD_TREE)
        pack = example("docs/move/from-proxmox-ve.md", "-czf")
        one.run_line(pack.replace("/etc/pve", "/mnt/old").replace("/root", "/mnt"))
        one.run_line("cd /mnt && " + example("docs/move/from-proxmox-ve.md", "-xzf"))
        assert two.run_line("cat /etc/pve/storage.cfg /etc/pve/qemu-server/100.conf").stdout == "old\nmemory: 2048\n"
        assert "cluster_name: old" in two.run("cat", "/etc/pve/corosync.conf").stdout
        assert "all certificates are already valid" in one.run(CTL, "updatecerts").stdout


@pytest.mark.system
def test_the_life_of_a_cluster_with_systemd(package: Path, tmp_path: Path) -> None:
    """Two hosts, booted by systemd, can do everything with the installed units, and recover from every kind of stop."""
    with hosts(tmp_path, ["hp1", "hp2"], networks=2) as (first, second):
        for host in (first, second):
            provide_program(host, package)
        with boot_systemd(first) as one:
            with boot_systemd(second) as two:
                for host in (one, two):
                    assert "installed the systemd units" in host.run(f"{PROGRAM}/bin/clusterctl", "install").stdout
                create_and_join_in_a_browser(one, two)
                check_redirections(one, two)
                assert find_warnings(one) == find_warnings(two) == []
                two.run("systemctl", "reboot", check=False)
                wait_until(lambda: not Path(f"/proc/{two.pid}").exists())
            with boot_systemd(second) as two:
                wait_until_complete(one, two)
                for host in (one, two):
                    host.run("systemctl", "kill", "--signal=KILL", *UNITS)
                wait_until_complete(one, two)
        # Leaving these blocks has killed all processes of both hosts at once, as a power failure does.
        with boot_systemd(first) as one, boot_systemd(second) as two:
            wait_until_complete(one, two)
            assert find_warnings(one) == find_warnings(two) == []
            check_firewall(two, one)
            check_administration(two)
            check_backup(two)
            two.run(CTL, "leave", "--yes")
            assert not opened(two)
            assert owners(two, "/etc/clusterd", "/var/lib/clusterd") == {"clusterd"}
            check_uninstall(two)


RIGHTS = """#!/bin/sh
ping -c 1 pi > /dev/null || exit
echo rights: $(grep CapPrm /proc/self/status) policy $(cut -d ' ' -f 41 /proc/self/stat) limit $(ulimit -r) \\
    oom $(cat /proc/self/oom_score_adj) >&2
exit 3
"""
"""A heuristic that pings, and then fails with a description of its rights."""


@pytest.mark.system
@pytest.mark.needs("ping")
def test_heuristics_can_ping_and_have_no_rights_of_the_daemon(package: Path, tmp_path: Path) -> None:
    """A command runs only after root has allowed it. Its error output is in the journal."""
    with hosts(tmp_path, ["hp1", "pi"]) as (first, pi):
        provide_program(first, package)
        provide_program(pi, package)
        arbiter = f"{PROGRAM}/bin/clusterd-qnetd", "--socket", "/run/qnetd"
        pi.run("sh", "-c", f"{' '.join(arbiter)} --state /run/state > /dev/null 2>&1 &")
        with boot_systemd(first) as one:
            one.run("sh", "-c", f"echo {pi.address()} pi >> /etc/hosts")
            one.run("sh", "-c", "cat > /etc/rights && chmod 755 /etc/rights", stdin=RIGHTS)
            one.run(f"{PROGRAM}/bin/clusterctl", "install")
            one.run(CTL, "create", "prod")
            token = pi.run(*arbiter, "invite").stdout.split()[0]
            one.run(CTL, "qdevice", "setup", "pi", "--token-file", "-", stdin=token)
            section = r"s|model: net|&\nheuristics {\nmode: on\ninterval: 1000\nexec_a: /etc/rights\n}|"
            one.run("sed", "-i", f"{section}; s/config_version: .*/config_version: 50/", "/etc/clusterd/corosync.conf")
            assert "clusterctl arbiter allow" in one.run(CTL, "reload").stdout
            journal = "journalctl", "--unit=clusterd", "--output=cat", "--grep=heuristics: "
            wait_until(lambda: "on hp1: clusterctl arbiter allow" in one.run(CTL, "status", check=False).stdout)
            assert "exited" not in one.run(*journal).stdout
            one.run(CTL, "arbiter", "allow", "--yes")
            wait_until(lambda: "exited" in one.run(*journal).stdout)
            assert one.run(*journal).stdout.splitlines()[-1] == (
                "device: heuristics: a exited with status 3: rights: CapPrm: 0000000000000000 policy 0 limit 0 oom 500"
            )


TERMINAL = """
import ssl
from websockets.sync.client import connect
from clusterd.client import Client
from clusterd.web.callers import COOKIE

with Client() as client:
    ticket = client.log_in("192.0.2.9", "", client.create_web_link()["secret"])["ticket"]
trusted = ssl.create_default_context(cafile="/etc/pve/pve-root-ca.pem")
address, cookie = "127.0.0.1:8006/nodes/hp2/terminal", {"cookie": f"{COOKIE}={ticket}"}
screen, answers = "", {"login: ": "anna", "Password: ": "secret-7", "$ ": "uname -n; cat /proc/self/status; exit"}
with connect(f"wss://{address}", ssl=trusted, origin="https://127.0.0.1:8006", additional_headers=cookie) as terminal:
    for output in terminal:
        screen += output.decode()
        for question in [one for one in answers if one in screen]:
            terminal.send('{"keys": "%s\\\\r"}\\n' % answers.pop(question))
print(screen)
"""
"""Opens a terminal on hp2 through the web service of this host, as a browser does, and prints what it shows."""


@pytest.mark.system
def test_r172_a_terminal_on_another_node(package: Path, tmp_path: Path) -> None:
    """The accounts of the host decide, the session has no restrictions of the web service, and the use is recorded."""
    with hosts(tmp_path, ["hp1", "hp2"]) as (first, second):
        for host in (first, second):
            provide_program(host, package)
        with boot_systemd(first) as one, boot_systemd(second) as two:
            for host in (one, two):
                host.run(f"{PROGRAM}/bin/clusterctl", "install")
            one.run(CTL, "create", "prod")
            join_cluster(two, one)
            two.run_line("useradd --no-create-home --shell /bin/sh anna && echo anna:secret-7 | chpasswd")
            open_terminal = f"{PROGRAM}/bin/python", "-c", TERMINAL
            assert "clusterctl config set web.terminal on" in one.run(*open_terminal).stdout
            one.run(CTL, "set", "web.terminal", "on")
            screen = one.run(*open_terminal).stdout
            assert "hp2\n" in screen.replace("\r", "") and "NoNewPrivs:\t0" in screen, screen
            wait_until(lambda: len(terminal_entries(one)) == 2)
            closed, opened = terminal_entries(one)
            assert opened == ("hp2", "admin@pve", "a terminal was opened (by admin@pve from 10.100.0.1)")  # hp1
            assert closed[2].startswith("a terminal was closed after ")


def terminal_entries(host: NamespaceHost) -> list[tuple[str, str, str]]:
    """Return the entries of the history about terminals, newest first."""
    entries = json.loads(host.run(CTL, "log", "--json").stdout)["entries"]
    return [(one["node"], one["user"], one["text"]) for one in entries if "a terminal was" in one["text"]]


def create_and_join_in_a_browser(one: NamespaceHost, two: NamespaceHost) -> None:
    """Create a cluster with two links on the setup page of one fresh host, and join it on that of another."""
    page = SetupPage(one, [CTL])
    created = page.create("prod", **{f"link_{one.address(network)}": str(network) for network in (0, 1)})
    assert "is in cluster prod" in created, created
    assert "logs in one browser as administrator" in page.get("/continue")
    page = SetupPage(two, [CTL])
    joined = page.join(one.run(CTL, "node", "invite").stdout)
    assert "is in cluster prod" in joined, joined
    assert 'name="password"' in page.get("/continue")
    assert page.command.wait(20) == 0


def check_redirections(writer: NamespaceHost, reader: NamespaceHost) -> None:
    """Check that each redirection of a shell is one change, which another node sees completely or not at all."""
    writer.run_line("echo 0 > /etc/pve/file")
    before = revision(writer)
    writes = "for i in $(seq 50); do echo $i > /etc/pve/file; done; mkdir /etc/pve/end"
    reads = "until [ -e /etc/pve/end ]; do text=$(cat /etc/pve/file); [ $text -ge 0 ] || exit 1; done"
    wait_until(lambda: reader.run("test", "-e", "/etc/pve/file", check=False).returncode == 0)
    run_parallel(lambda: writer.run_line(writes), lambda: reader.run_line(reads))
    assert revision(writer) == before + 51
    assert reader.run("cat", "/etc/pve/file").stdout == "50\n"


def find_warnings(host: NamespaceHost) -> list[str]:
    """Return the findings of `doctor` that need attention, except for this machine's disk and the missing arbiter."""
    checks = json.loads(host.run(CTL, "doctor", "--json").stdout)["checks"]
    return [
        row["message"] for row in checks if row["code"] not in (None, "arbiter_missing") and "disk" not in row["name"]
    ]


def wait_until_complete(*nodes: NamespaceHost) -> None:
    """Wait until all services run on each host, and its files are mounted and writable."""
    for host in nodes:
        host.run(CTL, "wait-quorum", "--timeout", "30")
        wait_until(
            lambda host=host: (
                host.run("systemctl", "is-active", *UNITS, check=False).stdout.split() == ["active"] * len(UNITS)
            )
        )
        assert host.run("cat", "/etc/pve/file").stdout == "50\n"
        host.run_line("echo 50 > /etc/pve/file")


def check_firewall(host: NamespaceHost, member: NamespaceHost) -> None:
    """Check that the unit may change the firewall, and that its rules outlive a restart but not a stop."""
    load(host, STATEFUL)
    ports = {f"UDP {5405 + network} from {member.address(network)}" for network in (0, 1)}
    wait_until(lambda: opened(host) == ports)
    host.run("systemctl", "restart", "clusterd-firewall")
    host.run("systemctl", "restart", "clusterd")
    host.run(CTL, "wait-quorum", "--timeout", "20")
    assert opened(host) == ports
    host.run("systemctl", "stop", "clusterd-firewall")
    assert not opened(host)
    host.run("systemctl", "start", "clusterd-firewall")
    wait_until(lambda: opened(host) == ports)
    if shutil.which("firewalld"):
        host.run("systemctl", "start", "dbus", "firewalld")
        show = "firewall-cmd", "--zone=public", "--list-rich-rules"
        wait_until(lambda: host.run(*show).stdout.count("accept") == len(ports))
        host.run("systemctl", "stop", "firewalld")


def check_administration(host: NamespaceHost) -> None:
    """Check the commands that need more than the units' permissions, or that start and stop them."""
    host.run(CTL, "key", "rotate")  # writes below /etc, which is read-only for most units
    host.run("systemctl", "restart", "clusterd")
    host.run(CTL, "wait-quorum", "--timeout", "20")
    host.run(CTL, "stop")
    assert host.run("systemctl", "is-enabled", *UNITS).stdout.split() == ["enabled"] * len(
        UNITS
    )  # the next boot starts it
    assert "Transport endpoint is not connected" in host.run("ls", "/etc/pve", check=False).stderr
    assert host.run("touch", "/etc/pve/unmounted", check=False).returncode != 0, "this file would prevent the mount"
    host.run(CTL, "start")
    wait_until_complete(host)


def check_backup(host: NamespaceHost) -> None:
    """Check that the daily backup works with the rights of its unit, and that `status` reports a failed one."""

    def finding() -> str:
        checks = json.loads(host.run(CTL, "doctor", "--json", check=False).stdout)["checks"]
        return next(str(row["message"]) for row in checks if row["name"] == "backup")

    assert finding() == "skipped: the daily backup is not enabled"
    host.run("systemctl", "enable", "--now", "clusterd-backup.timer")
    assert host.run("systemctl", "start", "clusterd-backup", check=False).returncode != 0
    assert finding() == "the last backup on hp2 failed"
    wait_until(lambda: "the last backup on hp2 failed" in host.run(CTL, "status").stdout)
    key = "age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj"
    host.run("tee", "/etc/clusterd/backup-keys", stdin=key)
    host.run("systemctl", "start", "clusterd-backup")
    wait_until(lambda: finding().endswith(" 0 hours old"))
    assert host.run("find", "/var/backups/clusterd", "-type", "f", "-printf", "%u %m\n").stdout == "root 600\n"
    host.run("rm", "-r", "/var/backups/clusterd", "/etc/clusterd/backup-keys")


def check_uninstall(host: NamespaceHost) -> None:
    """Check that uninstalling leaves the configuration and the data, and nothing else."""
    host.run(CTL, "uninstall")
    assert host.run("systemctl", "is-active", *UNITS, check=False).stdout.split() == ["inactive"] * len(UNITS)
    places = "/usr/local/bin", "/usr/local/share", "/etc/systemd/system"
    assert host.run("find", *places, "-name", "*clusterd*").stdout == ""
    assert "already uninstalled" in host.run(f"{PROGRAM}/bin/clusterctl", "uninstall").stdout
    host.run("test", "-f", "/etc/clusterd/corosync.conf")
    host.run("rmdir", "/etc/pve")


SWAPPER = """
import ctypes, os, time
swap = ctypes.CDLL(None).renameat2
while not os.path.exists("/run/end"):
    for path in {paths}:
        if not os.path.lexists(path + ".link"):
            os.symlink("/etc/canary", path + ".link")
        swap(-100, path.encode(), -100, (path + ".link").encode(), 2)  # RENAME_EXCHANGE
    time.sleep(0.001)
"""
"""Keeps replacing files and directories of the daemon's user with links to a directory of root, and restoring them.

It ends when /run/end exists.
"""


@pytest.mark.timeout(300)
def test_root_follows_no_links_of_the_daemons_user(package: Path, tmp_path: Path) -> None:
    """While the daemon's user swaps its files for links, the commands that root runs change nothing else."""
    with hosts(tmp_path, ["hp1", "hp2"]) as (one, two):
        for host in (one, two):
            provide_program(host, package)
            host.run(f"{PROGRAM}/bin/clusterctl", "install")
        one.run(CTL, "keygen", "/etc/clusterd/authkey")  # a file of root, which the daemon has to read
        one.run(CTL, "create", "prod")
        token = one.run(CTL, "node", "invite", "--ttl", "1h").stdout.split()[0]
        two.run(CTL, "create", "other")
        # With many files, there is much time for a swap between finding a file and changing it.
        folders = [f"{place}/before-joining" for place in ("/etc/clusterd", "/var/lib/clusterd")]
        two.run("mkdir", "/etc/canary", *folders)
        for folder in ("/etc/canary", *folders):
            two.run_line(f"cd {folder} && seq 3000 | xargs touch")
        two.run("chown", "-R", "clusterd:clusterd", *folders)
        show = "find /etc/canary -printf '%p %u %g %m %s\\n' | sort"
        before = two.run_line(show).stdout
        user = two.run("id", "-u", "clusterd").stdout.strip()
        script = SWAPPER.format(paths=[*folders, "/var/lib/clusterd/leaving"])
        command = ["setpriv", "--reuid", user, "--regid", user, "--clear-groups", "/usr/bin/python3", "-c", script]
        with subprocess.Popen(two.command(*command)) as swapper:
            try:
                for words in (
                    ["install"],
                    ["doctor"],
                    ["fs", "discarded"],
                    ["leave", "--yes"],
                    ["add", one.address(), "--token-file", "-"],
                    ["stop"],
                    ["start"],
                ):
                    two.run(
                        "timeout", "20", CTL, *words, check=False, stdin=token
                    )  # may fail, because its own files are swapped too
                    assert two.run_line(show).stdout == before, words
                assert swapper.poll() is None
            finally:
                two.run("touch", "/run/end")


def test_shutdown_powers_off_hosts_with_systemd(package: Path, tmp_path: Path) -> None:
    """Another user cannot do so through the socket. Each systemd runs in its own namespaces, and only exits."""
    with hosts(tmp_path, ["hp1", "hp2"]) as (first, second):
        for host in (first, second):
            provide_program(host, package)
        with boot_systemd(first) as one, boot_systemd(second) as two:
            run_parallel(*(lambda host=host: host.run(f"{PROGRAM}/bin/clusterctl", "install") for host in (one, two)))
            one.run(CTL, "create", "prod")
            join_cluster(two, one)
            request = f"{PROGRAM}/bin/python", "-c", "from clusterd.host import power; power.power_off()"
            refused = two.run("setpriv", "--reuid", "clusterd-web", "--clear-groups", *request, check=False)
            assert "PermissionError" in refused.stderr
            one.run(CTL, "shutdown", check=False)  # the host may end the command
            wait_until(lambda: not any(Path(f"/proc/{host.pid}").exists() for host in (one, two)), "both to power off")

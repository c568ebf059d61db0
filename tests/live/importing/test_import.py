"""Moves running clusters of Debian's corosync to clusterd and back with `clusterctl import`."""

from __future__ import annotations

import hashlib
import itertools
import json
import re
import signal
import subprocess
import sys
from collections.abc import Iterator, Mapping
from pathlib import Path

import pytest

from tests.harness import corosync_peers
from tests.harness.arbitrated import create_cluster
from tests.harness.hosts import NamespaceHost, hosts, run_parallel
from tests.harness.join_site import CUTTING
from tests.harness.waiting import wait_until

pytestmark = [
    pytest.mark.full,
    pytest.mark.timeout(300),
    pytest.mark.needs("root", *corosync_peers.PROGRAMS),
]
CONFIG = """\
# the office cluster
totem {
    version: 2
    cluster_name: office
    config_version: 7
    transport: knet
    crypto_cipher: aes256
    crypto_hash: sha256
}
nodelist {
NODES}
quorum {
    provider: corosync_votequorum
}
logging {
    to_syslog: no
    to_logfile: yes
    logfile: /var/log/corosync.log
}
"""
NODE = """\
    node {{
        name: {name}
        nodeid: {id}
        ring0_addr: {address}
        quorum_votes: {votes}
    }}
"""


def write_corosync_files(members: list[NamespaceHost]) -> None:
    """Configure a cluster whose node ids are 11, 12, ... The second node has two votes."""
    nodes = "".join(
        NODE.format(name=host.name, id=10 + host.number, address=host.address(), votes=1 + (host.number == 2))
        for host in members
    )
    for host in members:
        host.run("mkdir", "-p", "/etc/corosync")
        host.run("tee", "/etc/corosync/corosync.conf", stdin=CONFIG.replace("NODES", nodes))
        host.run_line("umask 077; printf '%0256d' 7 > /etc/corosync/authkey")


def start_corosync(members: list[NamespaceHost]) -> None:
    write_corosync_files(members)
    for host in members:
        host.run("corosync")
    wait_until(lambda: all(is_corosync_whole(host, len(members)) for host in members))


def is_corosync_whole(host: NamespaceHost, nodes: int) -> bool:
    shown = host.run("corosync-quorumtool", "-si", check=False).stdout
    return re.search(rf"^Nodes: +{nodes}$", shown, re.M) is not None and "Quorate:          Yes" in shown


def run_import(host: NamespaceHost, *options: str, check: bool = True) -> subprocess.CompletedProcess[str]:
    command = (sys.executable, "-m", "clusterd.cli", "import", "--yes", *options)
    return host.run(*command, check=check, timeout=200)


def run_everywhere(members: list[NamespaceHost], *options: str) -> list[subprocess.CompletedProcess[str]]:
    return run_parallel(*(lambda host=host: run_import(host, *options) for host in members))


@pytest.fixture
def members(tmp_path: Path) -> Iterator[list[NamespaceHost]]:
    with hosts(tmp_path, ["hp1", "hp2", "hp3"]) as made:
        start_corosync(made)
        yield made


PMXCFS_TREE = """
import sqlite3, sys
database = sqlite3.connect("/var/lib/pve-cluster/config.db")
database.execute("PRAGMA journal_mode = WAL")
database.execute("CREATE TABLE tree (inode INTEGER PRIMARY KEY NOT NULL, parent INTEGER NOT NULL,"
    "version INTEGER NOT NULL, writer INTEGER NOT NULL,"
    "mtime INTEGER NOT NULL, type INTEGER NOT NULL, name TEXT NOT NULL, data BLOB)")
rows = {"": (0, 0)}
for number, (path, data) in enumerate(eval(sys.stdin.read()).items(), 1):
    above, _, name = path.rpartition("/")
    rows[path] = number, None
    database.execute("INSERT INTO tree VALUES (?, ?, ?, 11, ?, ?, ?, ?)",
        (number, rows[above][0], number, 1766600000 + number, 4 if data is None else 8, name, data))
database.execute("INSERT INTO tree VALUES (0, 0, ?, 11, 1766600000, 8, '__version__', NULL)", (int(sys.argv[1]),))
database.commit()
"""
"""Creates the database that pmxcfs has. Argument: its version. Reads path -> content, or None for a directory."""


@pytest.mark.system
def test_a_cluster_of_corosync_moves_to_clusterd_and_back(members: list[NamespaceHost]) -> None:
    """Names, ids, addresses and votes stay the same. corosync gets its own file back, byte for byte."""
    before = members[0].run("cat", "/etc/corosync/corosync.conf").stdout
    for words in (("create", "new"), ("add", members[1].address())):
        (refusal,) = members[0].ctl(*words, check=False).stderr.splitlines()
        assert "corosync" in refusal and "clusterctl import" in refusal
    for done in run_everywhere(members):
        assert "Cluster office now uses clusterd." in done.stdout
    assert not any(host.run("pgrep", "-x", "corosync", check=False).stdout for host in members)
    nodes = json.loads(members[0].ctl("nodes", "--json").stdout)["nodes"]
    assert [(node["id"], node["name"], node["votes"], node["online"]) for node in nodes] == [
        (11, "hp1", 1, True),
        (12, "hp2", 2, True),
        (13, "hp3", 1, True),
    ]
    assert "no effect" not in members[0].ctl("status").stdout
    assert "already uses clusterd; nothing was changed" in members[1].ctl("import").stdout
    for done in run_everywhere(members, "--undo"):
        assert "Cluster office now uses corosync." in done.stdout
    assert all(is_corosync_whole(host, 3) for host in members)
    assert members[2].run("cat", "/etc/corosync/corosync.conf").stdout == before
    assert members[0].ctl("status", check=False).returncode == 3
    assert members[0].run("test", "-e", "/etc/clusterd/identity.key", check=False).returncode == 1


def test_the_files_of_an_import_that_was_undone_are_not_used_again(members: list[NamespaceHost]) -> None:
    """The second import begins with a lower version than the saved file has (Q7)."""
    one = members[0]
    run_everywhere(members)
    for votes in ("2", "1"):
        one.ctl("node", "set", "hp1", "--votes", votes)
        one.run_line("test -e /var/lib/saved || cp -a /etc/clusterd /var/lib/saved")
    run_everywhere(members, "--undo")

    one.run_line("cp -a /var/lib/saved/. /etc/clusterd")
    for command in (("start",), ("import", "--dry-run")):
        refusal = one.ctl(*command, check=False)
        assert (refusal.returncode, "rm -f /etc/clusterd/corosync.conf" in refusal.stderr) == (6, True), refusal.stderr
    one.run_line("rm /etc/clusterd/corosync.conf /etc/clusterd/identity.key")

    run_everywhere(members)
    key = one.run("sha256sum", "/etc/clusterd/authkey", "/etc/clusterd/identity.key").stdout
    one.ctl("stop")
    one.run_line("cp -a /var/lib/saved/. /etc/clusterd; head -c 256 /dev/urandom > /etc/clusterd/authkey")
    one.ctl("start")
    assert [node["votes"] for node in json.loads(one.ctl("nodes", "--json").stdout)["nodes"]] == [1, 2, 1]
    assert one.run("sha256sum", "/etc/clusterd/authkey", "/etc/clusterd/identity.key").stdout == key


TREE = {
    "corosync.conf": b"old",
    "storage.cfg": b"dir: local\n",
    "nodes": None,
    "nodes/hp2": None,
    "nodes/hp2/qemu-server": None,
    "nodes/hp2/qemu-server/100.conf": b"memory: 2048\n",
    "priv": None,
    "priv/shadow.cfg": b"secret",
    "priv/lock": None,
    "large": bytes(range(256)) * 4096,
}
READ_DATABASE = """
import json, sqlite3
database = sqlite3.connect("/var/lib/pve-cluster/config.db")
rows = database.execute("SELECT name, data FROM tree")
print(json.dumps({name: (data or b"").decode("latin-1") for name, data in rows}))
"""


def provide_pmxcfs(host: NamespaceHost, tree: Mapping[str, bytes | None], version: int) -> None:
    """Create the database of pmxcfs, and start a process with its name."""
    host.run_line("mkdir -p /var/lib/pve-cluster; printf '#!/bin/sh\nsleep 999' > /usr/local/bin/pmxcfs")
    host.run_line("chmod +x /usr/local/bin/pmxcfs; setsid pmxcfs >/dev/null 2>&1 &")
    host.run(sys.executable, "-c", PMXCFS_TREE, str(version), stdin=repr(tree))


def test_the_files_of_pmxcfs_move_along(members: list[NamespaceHost]) -> None:
    """The newest files win, as with pmxcfs. On the way back, it gets what has changed meanwhile."""
    for host, version in zip(members, (20, 22, 21), strict=True):
        provide_pmxcfs(host, {**TREE, "newest": host.name.encode()}, version)
    run_everywhere(members)
    first, second, _ = members
    wait_until(
        lambda: all(host.run("test", "-e", "/etc/pve/newest", check=False).returncode == 0 for host in (first, second))
    )
    assert not first.run("pgrep", "-x", "pmxcfs", check=False).stdout
    for path, data in {**TREE, "newest": b"hp2"}.items():
        if data is not None and path != "corosync.conf":
            digest = first.run_line(f"sha256sum /etc/pve/{path}").stdout.split()[0]
            assert digest == hashlib.sha256(data).hexdigest(), path
    modes = dict(line.split() for line in first.run_line("find /etc/pve -printf '%P %m\n'").stdout.splitlines()[1:])
    expected = {"storage.cfg": "640", "priv": "700", "priv/shadow.cfg": "600", "nodes/hp2": "755"}
    assert {path: modes[path] for path in expected} == expected
    second.run_line("mv /etc/pve/nodes/hp2/qemu-server/100.conf /etc/pve/nodes/hp1/qemu-server/ && rm /etc/pve/large")
    run_everywhere(members, "--undo")
    rows = json.loads(first.run(sys.executable, "-c", READ_DATABASE).stdout)
    assert first.run("pgrep", "-x", "pmxcfs").stdout and "large" not in rows
    assert rows["corosync.conf"] == first.run("cat", "/etc/corosync/corosync.conf").stdout


@pytest.mark.timeout(1200)
def test_a_killed_import_continues_or_is_undone(members: list[NamespaceHost], tmp_path: Path) -> None:
    """Wherever the command is killed on one node, the others wait. All nodes can then continue or go back."""
    killed, *others = members
    before = killed.run("cat", "/etc/corosync/corosync.conf").stdout
    for step in range(1, 100):
        waiting = [host.start_command("clusterctl", "import", "--yes") for host in others]
        killed.environment = {"PYTHONPATH": CUTTING, "CUT_AT": str(step), "CUT_COUNT": str(tmp_path / "steps")}
        done = run_import(killed, check=False)
        killed.environment = {}
        if step % 2:
            run_import(killed)
            assert [command.wait(200) for command in waiting] == [0, 0]
            assert len(json.loads(killed.ctl("nodes", "--json").stdout)["nodes"]) == 3
        else:
            for host in others:
                host.run("pkill", "-KILL", "-f", "import --yes", check=False)
        run_everywhere(members, "--undo")
        assert all(is_corosync_whole(host, 3) for host in members)
        assert killed.run("cat", "/etc/corosync/corosync.conf").stdout == before
        for command in waiting:
            command.communicate()
        if done.returncode == 0:
            break


@pytest.mark.timeout(2400)
def test_a_killed_way_back_continues_or_is_reversed(members: list[NamespaceHost], tmp_path: Path) -> None:
    """Wherever `import --undo` is killed on one node, all nodes can continue or return to clusterd. No file is lost."""
    killed, *others = members
    before = killed.run("cat", "/etc/corosync/corosync.conf").stdout
    for host in members:
        provide_pmxcfs(host, {"corosync.conf": before.encode()}, 20)
    run_everywhere(members)
    for step, continues in itertools.product(range(1, 100), (True, False)):
        content = f"before step {step}, {continues}"
        killed.ctl("fs", "put", "written", "-", stdin=content)
        waiting = [host.start_command("clusterctl", "import", "--yes", "--undo") for host in others]
        killed.environment = {"PYTHONPATH": CUTTING, "CUT_AT": str(step), "CUT_COUNT": str(tmp_path / "steps")}
        done = run_import(killed, "--undo", check=False)
        killed.environment = {}
        assert done.returncode in (0, -signal.SIGKILL), done
        if continues:
            run_import(killed, "--undo")
            assert [command.wait(200) for command in waiting] == [0, 0]
            assert all(is_corosync_whole(host, 3) for host in members)
            assert killed.run("cat", "/etc/corosync/corosync.conf").stdout == before
            assert json.loads(killed.run(sys.executable, "-c", READ_DATABASE).stdout)["written"] == content
        else:
            for host in others:
                host.run("pkill", "-KILL", "-f", "import --yes", check=False)
        for command in waiting:
            command.communicate()
        run_everywhere(members)
        for host in members:
            assert not host.run("pgrep", "-x", "corosync", check=False).stdout
            assert host.ctl("fs", "cat", "written").stdout == content
        if done.returncode == 0:
            break


def test_a_way_back_that_one_node_never_began_is_reversed(members: list[NamespaceHost]) -> None:
    """The others must keep their stores, because a single one is not enough to become writable."""
    for host in members:
        provide_pmxcfs(host, {"corosync.conf": host.run("cat", "/etc/corosync/corosync.conf").stdout.encode()}, 20)
    run_everywhere(members)
    members[0].ctl("fs", "put", "written", "-", stdin="before")
    for host in members[1:]:
        host.run("sh", "-c", """echo '{"target": "corosync", "managers": []}' > /var/lib/clusterd/import""")
    run_everywhere(members)
    for host in members:
        assert host.ctl("fs", "cat", "written").stdout == "before"
        host.ctl("fs", "put", host.name, "-", stdin="after")
        assert "already uses clusterd" in run_import(host).stdout


def test_the_way_back_works_without_a_dead_node(members: list[NamespaceHost]) -> None:
    """The others have quorum without it. After its repair, it joins them with the same command."""
    run_everywhere(members)
    *alive, dead = members
    dead.power_off()
    run_everywhere(alive, "--undo", "--without", dead.name)
    assert all(is_corosync_whole(host, 2) for host in alive)
    dead.power_on()
    run_everywhere(members, "--undo")
    assert all(is_corosync_whole(host, 3) for host in members)


def test_the_corosync_of_a_new_installation_is_no_obstacle(tmp_path: Path) -> None:
    """Debian's package starts a single node on loopback. Such hosts can create and join a cluster."""
    with hosts(tmp_path, ["hp1", "hp2"]) as made:
        for host in made:
            alone = NODE.format(name="node1", id=1, address="127.0.0.1", votes=1)
            write_corosync_files([host])
            host.run("tee", "/etc/corosync/corosync.conf", stdin=CONFIG.replace("NODES", alone))
            host.run("corosync")
            wait_until(lambda host=host: is_corosync_whole(host, 1))
        create_cluster("prod", made)
        assert len(json.loads(made[1].ctl("quorum", "--json").stdout)["members"]) == 2

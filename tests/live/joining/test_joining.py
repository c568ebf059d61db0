"""A host that already has a tree joins a cluster and leaves it again.

The numbers in the test names refer to tests/proxmox-manual.md.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from tests.harness.hosts import NamespaceHost, hosts, run_parallel
from tests.harness.waiting import wait_until
from tests.live.joining.test_manual import KNOWN, NEW, member_names, run_interactively

pytestmark = [pytest.mark.full, pytest.mark.needs("root")]
BOTH = "dir: shared\n\ndir: own\n\tnodes two\n"


@pytest.fixture(scope="module")
def two(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[NamespaceHost]]:
    """Yield host `one`, a cluster with a storage, and host `two`, which has left its own cluster and has a guest."""
    with hosts(tmp_path_factory.mktemp("hosts"), ["one", "two"]) as made:
        one, two = made
        run_parallel(
            partial(run_interactively, one, "pvecm create first", NEW),
            partial(run_interactively, two, "pvecm create second", NEW),
        )
        one.run_line("echo 'dir: shared' > /etc/pve/storage.cfg")
        two.run_line("echo 'dir: own' > /etc/pve/storage.cfg; echo 'name: guest' > /etc/pve/qemu-server/100.conf")
        two.run_line("clusterctl leave --yes")
        yield made


def test_r055_a_host_does_not_join_with_a_number_that_is_in_use(two: list[NamespaceHost]) -> None:
    one, two_ = two
    one.run_line("echo 'name: other' > /etc/pve/qemu-server/100.conf")
    code, screen = two_.run_interactively(f"pvecm add {one.address()}", KNOWN)
    assert (code, "clusterctl guest renumber 100" in screen) == (1, True), screen
    assert two_.run_line("cat /etc/pve/storage.cfg /etc/pve/qemu-server/100.conf").stdout == "dir: own\nname: guest\n"
    assert member_names(one) == ["one"]


def test_r054_a_joining_host_gets_the_clusters_tree_and_keeps_its_own(two: list[NamespaceHost]) -> None:
    """A joining host gets the tree of the cluster, and its former tree is quarantined on its disk."""
    one, two_ = two
    two_.run_line("mv /etc/pve/qemu-server/100.conf /etc/pve/qemu-server/101.conf")
    two_.run_line(f"echo '{one.address()} one.example' >> /etc/hosts")
    run_interactively(two_, "pvecm add one.example --link0 two", KNOWN)
    assert "is already a member of cluster first" in two_.run_line("clusterctl join one.example").stdout
    assert two_.run_line("cat /etc/pve/storage.cfg /etc/pve/qemu-server/101.conf").stdout == f"{BOTH}name: guest\n"
    two_.run_line("rm /etc/pve/qemu-server/101.conf")
    text = two_.run_line("cat /etc/pve/corosync.conf").stdout
    assert re.findall(r"ring0_addr: (\S+)", text) == [one.address(), two_.address()]  # requirement 155
    kept = json.loads(two_.run_line("clusterctl fs discarded --json").stdout)["discarded"]
    assert two_.run_line(f"clusterctl fs discarded {kept[-1]['id']} storage.cfg").stdout == "dir: own\n"


def test_r007_a_node_leaves(two: list[NamespaceHost]) -> None:
    """A node that leaves keeps its tree writable, and its vote is no longer expected."""
    one, two_ = two
    two_.run_line("clusterctl leave --yes")
    assert "stored only on" not in two_.run_line("clusterctl status").stdout  # its tree needs no other node
    wait_until(lambda: member_names(one) == ["one"])
    assert re.search(r"Expected votes: +1\n", one.run_line("pvecm status").stdout)
    two_.run_line("echo 'dir: mine' > /etc/pve/storage.cfg")
    assert one.run_line("cat /etc/pve/storage.cfg").stdout == BOTH
    assert two_.run_line("pvecm status", check=False).stderr.startswith("Error: Corosync config")


def test_a_former_node_that_is_listed_again_gets_the_clusters_tree(two: list[NamespaceHost]) -> None:
    """A node that has left and is listed again by hand gets the tree of the cluster, and its own is quarantined."""
    one, two_ = two
    one.run_line("echo 'dir: later' > /etc/pve/storage.cfg")
    listed = two_.run_line("sed -n '/^  node {/,/^  }/p' /etc/clusterd/corosync.conf").stdout
    text = one.run_line("cat /etc/clusterd/corosync.conf").stdout
    version = int(re.findall(r"config_version: (\d+)", text)[0])
    text = text.replace(f"config_version: {version}", f"config_version: {version + 1}")
    text = text.replace("nodelist {\n", f"nodelist {{\n{listed}")
    one.run("tee", "/etc/clusterd/corosync.conf", stdin=text)
    one.run_line("clusterctl config reload")
    two_.control_service("stop")
    two_.run("tee", "/etc/clusterd/corosync.conf", stdin=text)
    key = Path(f"/proc/{one.pid}/root/etc/clusterd/authkey").read_bytes()
    Path(f"/proc/{two_.pid}/root/etc/clusterd/authkey").write_bytes(key)
    two_.control_service("start")
    for host in (two_, one):
        host.run_line("clusterctl wait-quorum --timeout 30")
        wait_until(partial(_has, host, "dir: later\n"))
    one.run_line("echo 'dir: both' > /etc/pve/storage.cfg")
    wait_until(partial(_has, two_, "dir: both\n"))
    kept = json.loads(two_.run_line("clusterctl fs discarded --json").stdout)["discarded"]
    assert two_.run_line(f"clusterctl fs discarded {kept[-1]['id']} storage.cfg").stdout == "dir: mine\n"


def _has(host: NamespaceHost, text: str) -> bool:
    return host.run_line("cat /etc/pve/storage.cfg", check=False).stdout == text


def test_a_removed_host_must_leave_before_it_joins_again(two: list[NamespaceHost]) -> None:
    """`add` on a removed host reports the removal, and works after `leave`."""
    one, two_ = two

    def add() -> tuple[int, str]:
        token = one.run_line("clusterctl node invite").stdout.split()[0]
        done = two_.ctl("add", one.address(), "--token-file", "-", check=False, stdin=token)
        return done.returncode, done.stderr

    assert add() == (0, "")
    assert add() == (0, "")  # it is already a node
    one.run_line("clusterctl node remove two --leave --yes")
    wait_until(lambda: add()[0] == 3)  # its daemon has exited, so this host does not know why
    two_.run_line("clusterctl start")
    wait_until(lambda: add()[0] == 6)
    assert "this host was removed from cluster first (run `clusterctl leave`" in add()[1]
    two_.run_line("clusterctl leave --yes")
    assert add() == (0, "")

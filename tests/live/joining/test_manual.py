"""The cluster chapters of Proxmox VE's manual on five hosts: every command as printed there, in the same order.

Each test continues where the previous one ended. There are two clusters: `prod-central` starts on the first network,
and `test`, which hp5 creates, uses the second and third. These hosts have no systemd: where the manual has a line with
`systemctl`, a comment names the step that replaces it.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from functools import partial

import pytest

from tests.harness.hosts import NamespaceHost, hosts, run_parallel
from tests.harness.waiting import wait_until

pytestmark = [
    pytest.mark.full,
    pytest.mark.needs("root"),
]
PASSWORD = "correct horse"
NEW = {"New password": PASSWORD, "Repeat": PASSWORD}
KNOWN = {"Password": PASSWORD, "(yes/no)": "yes"}
CONFIG = "/etc/pve/corosync.conf"


@pytest.fixture(scope="module")
def five(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[NamespaceHost]]:
    with hosts(tmp_path_factory.mktemp("hosts"), [f"hp{number}" for number in range(1, 6)], 3) as made:
        yield made


def run_interactively(host: NamespaceHost, line: str, answers: dict[str, str]) -> str:
    """Run a command line on a terminal and return the text on the screen. It must succeed."""
    code, screen = host.run_interactively(line, answers)
    assert code == 0, (host.name, line, screen)
    return screen


def pvecm_status(host: NamespaceHost) -> str:
    """Return the output of `pvecm status` with single spaces. Values that differ between runs are masked."""
    text = host.run_line("pvecm status", check=False).stdout
    text = re.sub(r"(?m)^(Date|Ring ID|Config Version): .*$", r"\1: ...", text)
    return "\n".join(" ".join(line.split()) for line in re.sub(r"(?m)^-+\n", "", text).splitlines())


def member_names(host: NamespaceHost) -> list[str]:
    """Return the names of the members, as `pvecm nodes` lists them."""
    return [line.split()[2] for line in host.run_line("pvecm nodes", check=False).stdout.splitlines()[4:]]


def daemon_pid(host: NamespaceHost) -> str:
    return host.run_line("cat /run/clusterd/clusterd.run").stdout


def edit_config(host: NamespaceHost, script: str) -> None:
    """Change corosync.conf as the manual describes: edit a copy with sed(1), and rename it.

    Returns when all nodes have confirmed the change.
    """
    host.run_line(f"cp {CONFIG} {CONFIG}.new")
    version = int(host.run_line(f"sed -n 's/.*config_version: //p' {CONFIG}").stdout)
    host.run("sed", "-i", f"s/config_version: .*/config_version: {version + 1}/; {script}", f"{CONFIG}.new")
    host.run_line(f"cp {CONFIG} {CONFIG}.bak")
    host.run_line(f"mv {CONFIG}.new {CONFIG}")
    # systemctl status corosync; journalctl -b -u corosync: the log of clusterd
    log = "/var/lib/clusterd/clusterd.log"
    wait_until(lambda: f"version {version + 1} confirmed by all nodes" in host.run_line(f"cat {log}").stdout)


@pytest.mark.system
def test_create_a_cluster(five: list[NamespaceHost]) -> None:
    """`create` needs only a name. With two links, the one with the higher priority is used first."""
    hp1, _, _, _, hp5 = five
    links = f"--link0 {hp5.address(1)},priority=15 --link1 {hp5.address(2)},priority=20"
    screen, _ = run_parallel(
        partial(run_interactively, hp1, "pvecm create prod-central", NEW),
        partial(run_interactively, hp5, f"pvecm create test {links}", NEW),
    )
    assert "migration traffic off their networks" in screen
    assert "Name: prod-central\n" in pvecm_status(hp1)
    assert "Quorate: Yes\n" in pvecm_status(hp1)
    text = hp5.run_line(f"cat {CONFIG}").stdout
    assert re.findall(r"(?:ring\d_addr|knet_link_priority): (\S+)", text) == [
        hp5.address(1),
        hp5.address(2),
        "15",
        "20",
    ]


@pytest.mark.system
def test_add_nodes(five: list[NamespaceHost]) -> None:
    """`add` on each new host needs the address of any member and the password, and then all four nodes are members."""
    hp1, hp2, hp3, hp4, _ = five
    screen = run_interactively(hp2, f"pvecm add {hp1.address()}", KNOWN)
    assert screen.count("ok") > 3, screen  # each step is reported
    run_interactively(hp3, f"pvecm add {hp2.address()}", KNOWN)
    run_interactively(hp4, f"pvecm add {hp1.address()} --link0 {hp4.address()}", KNOWN)
    assert (
        pvecm_status(hp2)
        == f"""Cluster information
Name: prod-central
Config Version: ...
Transport: knet
Secure auth: on

Quorum information
Date: ...
Quorum provider: corosync_votequorum
Nodes: 4
Node ID: 0x00000002
Ring ID: ...
Quorate: Yes

Votequorum information
Expected votes: 4
Highest expected: 4
Total votes: 4
Quorum: 3
Flags: Quorate

Membership information
Nodeid Votes Name
0x00000001 1 {hp1.address()}
0x00000002 1 {hp2.address()} (local)
0x00000003 1 {hp3.address()}
0x00000004 1 {hp4.address()}"""
    )
    assert hp2.run_line("pvecm nodes").stdout == (
        """
Membership information
----------------------
    Nodeid      Votes Name
         1          1 hp1
         2          1 hp2 (local)
         3          1 hp3
         4          1 hp4
"""
    )


def test_remove_a_node(five: list[NamespaceHost]) -> None:
    """A node that was removed while it was off gets neither a vote nor data when it is switched on again."""
    hp1, _, _, hp4, _ = five
    hp4.power_off()
    wait_until(lambda: member_names(hp1) == ["hp1", "hp2", "hp3"])
    assert hp1.run_line("pvecm delnode hp4").stdout == "Killing node 4\n"
    assert "Expected votes: 3\nHighest expected: 3\nTotal votes: 3\nQuorum: 2\nFlags: Quorate\n" in pvecm_status(hp1)
    assert hp1.run_line("ls /etc/pve/nodes").stdout.split() == ["hp1", "hp2", "hp3", "hp4"]
    hp1.run_line("echo 'not for hp4' > /etc/pve/after-removal")

    ring = hp1.run_line("pvecm status | grep Ring").stdout
    hp4.power_on()
    wait_until(lambda: "removed from the cluster" in hp4.run_line("pvecm status", check=False).stderr)
    assert "Quorate: No\n" in pvecm_status(hp4)
    assert hp4.run_line("cat /etc/pve/after-removal", check=False).stdout == ""
    assert hp1.run_line("pvecm status | grep Ring").stdout == ring
    hp1.run_line("rm -r /etc/pve/nodes/hp4")
    assert hp1.run_line("ls /etc/pve/nodes").stdout.split() == ["hp1", "hp2", "hp3"]


def test_add_a_node_with_a_separate_cluster_network(five: list[NamespaceHost]) -> None:
    """A removed host can join another cluster with an address on each of its links, without being reinstalled."""
    *_, hp4, hp5 = five
    hp4.run_line("clusterctl leave --yes")  # the manual: a fresh install
    run_interactively(hp4, f"pvecm add {hp5.address(1)} --link0 {hp4.address(1)} --link1 {hp4.address(2)}", KNOWN)
    assert member_names(hp5) == ["hp5", "hp4"]
    assert "after-removal" not in hp4.run_line("ls /etc/pve").stdout


def test_separate_a_node_without_reinstalling(five: list[NamespaceHost]) -> None:
    """A node can be separated by hand as the manual describes, and then join the cluster that had removed it."""
    hp1, _, _, hp4, hp5 = five
    hp4.control_service("stop")  # systemctl stop pve-cluster; systemctl stop corosync
    # pmxcfs -l
    hp4.run_line("mkdir -p /run/clusterd; clusterd --local > /run/log 2>&1 & clusterd-mount > /run/mount.log 2>&1 &")
    wait_until(lambda: hp4.run_line(f"test -e {CONFIG}", check=False).returncode == 0)
    hp4.run_line(f"rm {CONFIG}; rm -r /etc/clusterd/*")
    hp4.run_line("killall --wait python")  # killall pmxcfs
    hp4.run_line("clusterctl leave --alone --yes")  # systemctl start pve-cluster
    assert "Mode:             standalone" in hp4.run_line("clusterctl status").stdout
    hp4.run_line("echo writable > /etc/pve/alone")

    refused = hp5.run_line("pvecm delnode hp4", check=False)
    assert (refused.returncode, "1 of 2 votes, 2 needed" in refused.stderr) == (255, True)
    hp5.run_line("pvecm expected 1")
    assert hp5.run_line("pvecm delnode hp4").stdout == "Killing node 2\n"
    assert member_names(hp5) == ["hp5"]

    hp4.run_line("rm -r /etc/pve/nodes/hp5")
    run_interactively(hp4, f"pvecm add {hp1.address()}", KNOWN)  # `rm /var/lib/corosync/*` is not needed before
    assert member_names(hp1) == ["hp1", "hp2", "hp3", "hp4"]


def test_separate_the_cluster_network_afterwards(five: list[NamespaceHost]) -> None:
    """One edit of corosync.conf moves all nodes to another network without a restart."""
    four = five[:4]
    before = [daemon_pid(host) for host in four]
    edit_config(four[0], "s/ring0_addr: 10.100/ring0_addr: 10.101/")
    for host in four:
        host.unplug(0)
    shown = pvecm_status(four[1])
    assert (re.findall(r"10\.\S+", shown), "Quorate: Yes\n" in shown) == ([host.address(1) for host in four], True)
    assert [daemon_pid(host) for host in four] == before


def test_add_a_redundant_link(five: list[NamespaceHost]) -> None:
    """One edit of corosync.conf adds a second link, and a node then remains a member without the first link."""
    four = five[:4]
    link = r"s/^\( *\)ring0_addr: 10.101\(.*\)/&\n\1ring1_addr: 10.102\2/"
    interface = r"s/^\( *\)interface {/\1interface {\n    linknumber: 1\n  }\n&/"
    before = daemon_pid(four[2])
    edit_config(four[0], f"{link}; {interface}")
    wait_until(
        lambda: re.search("link 1 to hp1.* is up", four[2].run_line("cat /var/lib/clusterd/clusterd.log").stdout)
    )
    ring = four[2].run_line("pvecm status | grep Ring").stdout
    four[2].unplug(1)
    wait_until(lambda: "down" in four[2].run_line("clusterctl link list").stdout)
    assert member_names(four[2]) == ["hp1", "hp2", "hp3", "hp4"]
    assert "Quorate: Yes\n" in pvecm_status(four[2])
    assert (four[2].run_line("pvecm status | grep Ring").stdout, daemon_pid(four[2])) == (ring, before)
    four[2].plug_in_again(1)


def test_write_the_configuration_without_quorum(five: list[NamespaceHost]) -> None:
    """The last of four nodes can change its files only after `expected 1`."""
    hp1, *others = five[:4]
    for host in others:
        host.power_off()
    wait_until(lambda: member_names(hp1) == ["hp1"])
    assert "Activity blocked" in pvecm_status(hp1)
    refused = hp1.run_line(f"cp {CONFIG} {CONFIG}.new", check=False)
    assert (refused.returncode, hp1.run_line(f"test -s {CONFIG}").returncode) == (1, 0), refused
    hp1.run_line("pvecm expected 1")
    edit_config(hp1, "s/debug: off/debug: on/")


def test_cold_start(five: list[NamespaceHost]) -> None:
    """After a complete shutdown, the first node waits for a majority, and late nodes can still join."""
    hp1, hp2, hp3, hp4 = five[:4]
    hp1.power_off()
    hp1.power_on()
    assert "Quorate: No\n" in pvecm_status(hp1)
    # The unit that starts guests waits like this.
    assert hp1.run_line("clusterctl wait-quorum --timeout 0.5", check=False).returncode == 124
    run_parallel(hp2.power_on, hp3.power_on)
    hp1.run_line("clusterctl wait-quorum --timeout 30")
    wait_until(lambda: hp3.run_line("echo works > /etc/pve/again", check=False).returncode == 0)
    hp4.power_on()
    wait_until(lambda: member_names(hp1) == ["hp1", "hp2", "hp3", "hp4"])
    wait_until(lambda: "debug: on" in hp4.run_line(f"cat {CONFIG}", check=False).stdout)

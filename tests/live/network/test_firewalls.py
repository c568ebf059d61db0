"""clusterd-firewall opens the firewalls of real hosts for the cluster: nftables, ufw and firewalld.

The numbers in the test names refer to tests/proxmox-manual.md.
"""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest

from tests.harness.examples import command_lines, example
from tests.harness.hosts import NamespaceHost, hosts
from tests.harness.waiting import wait_until

pytestmark = [
    pytest.mark.full,
    pytest.mark.needs("root", "nft"),
]
STATEFUL = """
flush ruleset
table inet filter {
  chain input {
    type filter hook input priority filter; policy drop;
    ct state established,related accept
    iif lo accept
    icmp type echo-request accept
    tcp dport { 22, 8006 } accept
  }
}
"""
"""The firewall of a typical server, which also lets other hosts join."""
STATELESS = STATEFUL.replace("    ct state established,related accept\n", "    tcp sport 8006 accept\n").replace(
    "accept\n  }", "accept\n    reject\n  }"
)
"""A firewall that accepts no replies, so packets of the cluster arrive only if its ports are open."""


def start(host: NamespaceHost) -> None:
    host.run_line("clusterd-firewall >> /run/firewall.log 2>&1 & echo $! > /run/firewall.pid")


def stop(host: NamespaceHost, signal: str = "TERM") -> None:
    host.run_line(f"pid=$(cat /run/firewall.pid); kill -{signal} $pid; while kill -0 $pid 2>/dev/null; do :; done")


def load(host: NamespaceHost, rules: str) -> None:
    host.run("nft", "-f", "-", stdin=rules)


def opened(host: NamespaceHost) -> set[str]:
    """Return what the rules of clusterd-firewall accept."""
    return set(re.findall(r'accept comment "clusterd: (.*)"', host.run("nft", "list", "ruleset").stdout))


def add_host(host: NamespaceHost, member: NamespaceHost) -> None:
    token = member.ctl("node", "invite").stdout.split()[0]
    host.ctl("add", member.address(), "--token-file", "-", stdin=token)


def links(host: NamespaceHost) -> dict[int, str]:
    return {row["link"]: row["state"] for row in json.loads(host.ctl("link", "list", "--json").stdout)["links"]}


def test_a_host_joins_from_behind_its_firewall(tmp_path: Path) -> None:
    """Firewalls that accept replies and TCP port 8006 are no obstacle, even before the cluster's ports are open."""
    with hosts(tmp_path, ["hp1", "hp2"], networks=2) as (one, two):
        for host in (one, two):
            load(host, STATEFUL)
        one.ctl("create", "prod", "--link0", one.address(0), "--link1", one.address(1))
        add_host(two, one)
        wait_until(lambda: links(two) == {0: "up", 1: "up"})


@pytest.mark.system
def test_r131_nftables_follows_the_cluster(tmp_path: Path) -> None:
    """The ports in use are open to the members on each link, even after a reload of the rules, and are closed again."""
    with hosts(tmp_path, ["hp1", "hp2"], networks=2) as (one, two):
        for host in (one, two):
            load(host, STATEFUL)
            start(host)
        one.ctl("create", "prod")
        add_host(two, one)
        wait_until(lambda: opened(one) == {"UDP 5405 from 10.100.0.2"})
        wait_until(lambda: opened(two) == {"UDP 5405 from 10.100.0.1"})
        for host in (one, two):
            load(host, STATELESS)
        wait_until(lambda: opened(one) and opened(two))
        one.ctl("wait-quorum", "--timeout", "30")

        one.ctl("link", "add", "1", "--network", "10.101.0.0/24")  # fails unless every node confirms it
        assert links(one) == links(two) == {0: "up", 1: "up"}
        assert opened(one) == {"UDP 5405 from 10.100.0.2", "UDP 5406 from 10.101.0.2"}

        one.run("nft", "insert rule inet filter input udp dport 5406 drop")  # an administrator's, which stays in force
        wait_until(lambda: "has a rule that drops UDP 5406 from 10.101.0.2" in two.ctl("status").stdout)
        wait_until(lambda: links(one)[1] == "down")
        load(one, STATELESS)
        wait_until(lambda: links(one)[1] == "up" and "has a rule" not in two.ctl("status").stdout)
        one.ctl("link", "remove", "1")
        wait_until(lambda: opened(one) == {"UDP 5405 from 10.100.0.2"})

        for host in (one, two):  # without the ports, STATELESS would separate the nodes
            load(host, STATEFUL)
        one.ctl("set", "system.firewall", "no")
        wait_until(lambda: not opened(one) and not opened(two))
        one.ctl("set", "--unset", "system.firewall")
        wait_until(lambda: opened(one) and opened(two))

        stop(one, "KILL")  # its rules stay, and the next process takes them over
        assert opened(one)
        start(one)
        two.ctl("leave", "--yes")
        wait_until(lambda: not opened(one) and not opened(two))


@pytest.mark.system
@pytest.mark.needs("ufw")
def test_r131_ufw_follows_the_cluster(tmp_path: Path) -> None:
    """With ufw, the rules are in the chains of iptables, which can still read them."""
    with hosts(tmp_path, ["hp1", "hp2"]) as (one, two):
        for host in (one, two):
            host.run("ufw", "allow", "8006/tcp")
            host.run("ufw", "--force", "enable")
            start(host)
        one.ctl("create", "prod")
        add_host(two, one)
        rule = '-A INPUT -s 10.100.0.2/32 -p udp -m udp --dport 5405 -m comment --comment "{}" -j ACCEPT'
        expected = rule.format("clusterd: UDP 5405 from 10.100.0.2")
        wait_until(lambda: expected == one.run("iptables", "-S", "INPUT").stdout.splitlines()[-1])
        one.run("ufw", "default", "reject")
        one.run("ufw", "reload")
        wait_until(lambda: expected in one.run("iptables", "-S", "INPUT").stdout)
        saved = one.run("cat", "/etc/ufw/user.rules").stdout
        assert "5405" not in saved
        stop(one)
        assert not opened(one)


@pytest.mark.system
@pytest.mark.needs("firewalld")
def test_r131_firewalld_follows_the_cluster(tmp_path: Path) -> None:
    """firewalld gets rich rules for its zones, also after it has discarded them in a reload."""
    with hosts(tmp_path, ["hp1", "hp2"]) as (one, two):
        one.run_line("mkdir -p /run/dbus && dbus-daemon --system --fork && firewalld")
        wait_until(lambda: one.run("firewall-cmd", "--state", check=False).returncode == 0)
        one.run("firewall-cmd", "--zone=internal", "--change-interface=eth0")
        one.run("firewall-cmd", "--zone=internal", "--add-port=8006/tcp")

        def rules() -> str:
            return one.run("firewall-cmd", "--zone=internal", "--list-rich-rules").stdout.strip()

        start(one)
        one.ctl("create", "prod")
        add_host(two, one)
        rule = 'rule priority="5405" family="ipv4" source address="10.100.0.2" port port="5405" protocol="udp" accept'
        wait_until(lambda: rules() == rule)
        one.run("firewall-cmd", "--permanent", "--zone=internal", "--add-interface=eth0")
        one.run("firewall-cmd", "--reload")
        wait_until(lambda: rules() == rule)
        two.ctl("leave", "--yes")
        wait_until(lambda: rules() == "")


@pytest.mark.needs("ufw", "firewalld", "curl")
@pytest.mark.parametrize(
    ("program", "enable"),
    [
        ("nft", f"echo '{STATEFUL.replace(', 8006', '')}' | nft -f -"),
        ("ufw", "ufw --force enable"),
        ("firewall-cmd", "mkdir -p /run/dbus && dbus-daemon --system --fork && firewalld"),
    ],
    ids=["nftables", "ufw", "firewalld"],
)
def test_the_documented_rule_admits_only_the_joining_host(program: str, enable: str, tmp_path: Path) -> None:
    rules = command_lines(example("docs/how-to/open-the-firewall.md", "8006"))
    (rule,) = [line for line in rules if line.startswith(program)]
    with hosts(tmp_path, ["hp1", "hp2", "other"]) as (one, two, other):

        def connects(host: NamespaceHost) -> bool:
            request = "curl", "--insecure", "--connect-timeout", "2", f"https://{one.address()}:8006/join"
            return host.run(*request, check=False).returncode == 0

        one.ctl("create", "prod")
        wait_until(lambda: connects(two))
        one.run_line(enable)
        wait_until(lambda: not connects(two))
        one.run_line(rule.replace("10.0.0.4", two.address()))
        wait_until(lambda: connects(two))
        assert not connects(other)

"""Two hosts and an arbiter, set up and changed as documented. Test numbers: tests/proxmox-manual.md."""

from __future__ import annotations

import json
import re
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from clusterd.client import ClientError
from quorum.device.credentials import PATH, DeviceCredentials
from tests.harness.compat_hosts import start_listeners
from tests.harness.corosync_peers import start_arbiter, stop_program
from tests.harness.hosts import NamespaceHost
from tests.harness.join_site import JoinSite, client_of, make_site
from tests.harness.waiting import wait_until

pytestmark = [
    pytest.mark.full,
    pytest.mark.timeout(300),  # as for other clusters on hosts of their own
    pytest.mark.needs("root"),
]


class ArbiterSite:
    """A cluster of hp1 and hp2, the host hp3 without a cluster, and the host `pi` with an arbiter."""

    def __init__(self, site: JoinSite) -> None:
        self.site = site
        self.one, self.two, self.three, self.pi = site.member, site.host, site.other, site.more[0]
        self.join(self.two)
        start_arbiter(self.pi)

    def join(self, host: NamespaceHost) -> None:
        self.site.token = self.site.new_token()
        self.site.join(host)

    def invite(self) -> str:
        return self.pi.run_line("clusterd-qnetd invite").stdout.split()[0]

    def set_up(self, *options: str) -> str:
        words = ("qdevice", "setup", self.pi.address(), "--token-file", "-", *options)
        return self.one.ctl(*words, stdin=self.invite() + "\n").stdout

    def status(self, host: NamespaceHost | None = None) -> Any:
        with client_of(host or self.one) as client:
            return client.status()

    @property
    def votes(self) -> tuple[int, int]:
        """The device's votes, and the number of nodes."""
        status = self.status()
        return status["qdevice"]["votes"], len(status["nodes"])

    def credentials(self) -> DeviceCredentials:
        with client_of(self.one) as client:
            return DeviceCredentials.decode(client.cat(PATH)["data"])


@pytest.fixture
def site(tmp_path: Path) -> Iterator[ArbiterSite]:
    with make_site(tmp_path, ["hp1", "hp2", "hp3", "pi"]) as made:
        yield ArbiterSite(made)


def writable(host: NamespaceHost) -> bool:
    try:
        with client_of(host) as client:
            client.put("now", str(time.time()).encode(), timeout=1.0)
    except ClientError:
        return False
    return True


@pytest.mark.system
def test_r183_one_of_two_nodes_goes_on(site: ArbiterSite) -> None:
    """After `arbiter setup`, which ends with "Done" (206), either node can fail and the other stays writable. The
    first node does not continue with old files (V17)."""
    output = site.set_up()
    assert re.findall(r"^Done\.", output, re.MULTILINE) == ["Done."]
    assert site.votes == (1, 2)
    assert "A,V,NMW" in site.two.run_line("pvecm status").stdout
    site.two.power_off()
    began = time.monotonic()
    wait_until(lambda: writable(site.one), timeout=10)
    assert time.monotonic() - began < 5
    site.one.power_off()
    site.two.power_on()
    wait_until(lambda: site.status(site.two)["qdevice"]["witness"])
    wait_until(lambda: "the newest writes are on hp1" in site.status(site.two)["verdict"])
    assert not writable(site.two)
    site.one.power_on()
    wait_until(lambda: writable(site.two))


def test_r215_nodes_come_and_go_beside_the_arbiter(site: ArbiterSite) -> None:
    """One command adds or removes a node, and the arbiter's votes follow (V16). No quorum is lost meanwhile."""
    site.set_up()
    site.join(site.three)
    assert site.votes == (0, 3)
    before = site.credentials()
    site.three.ctl("leave", "--yes")
    wait_until(lambda: site.votes == (1, 2))
    wait_until(lambda: "1 vote now, because a node has left" in site.one.ctl("log").stdout)  # not after a timeout
    wait_until(lambda: site.credentials().key != before.key)  # the removed node had the previous one
    assert len(site.credentials().nodes) == 2
    wait_until(lambda: "A,V,NMW" in site.two.run_line("pvecm status").stdout)
    site.join(site.three)
    site.three.power_off()
    wait_until(lambda: len(site.status()["quorum"]["members"]) == 2)
    site.one.ctl("delnode", "hp3", "--yes")
    assert site.votes == (1, 2)
    assert site.site.quorum_losses()[1:] == []  # the first one is from the start of the daemon


def test_the_last_node_replaces_a_dead_one(site: ArbiterSite) -> None:
    """The remaining node needs the arbiter's vote, and can still remove the dead node and admit another one."""
    site.set_up()
    site.two.power_off()
    wait_until(lambda: writable(site.one), timeout=10)
    refused = site.three.ctl("add", site.one.address(), "--token-file", "-", stdin=site.site.new_token(), check=False)
    assert "start the missing nodes, or remove them" in refused.stderr, refused
    site.one.ctl("delnode", "hp2", "--yes")
    assert site.votes == (0, 1)
    site.join(site.three)
    assert site.votes == (1, 2)


def test_a_moved_arbiter_takes_one_command(site: ArbiterSite) -> None:
    """The same arbiter at another address needs no token. A replaced one needs a new token."""
    site.set_up("--tie-breaker", "highest")
    site.pi.run_line("ip addr add 10.100.0.77/24 dev eth0")
    output = site.one.ctl("qdevice", "setup", "10.100.0.77").stdout
    assert "without a token" in output and "Done." in output
    found = json.loads(site.two.ctl("qdevice", "status", "--json").stdout)["qdevice"]
    assert (found["host"], found["tie_breaker"], found["votes"]) == ("10.100.0.77", "highest", 1)
    stop_program(site.pi, "clusterd-qnetd")
    site.pi.run_line("rm -r /var/lib/clusterd-qnetd")
    start_arbiter(site.pi)
    refused = site.one.ctl("qdevice", "setup", site.pi.address(), check=False)
    assert "cannot prompt without a terminal: Token from `clusterd-qnetd invite`" in refused.stderr
    assert "Done." in site.set_up()
    assert "already set up" in site.one.ctl("qdevice", "setup", site.pi.address()).stdout


def test_a_failed_setup_changes_nothing(site: ArbiterSite) -> None:
    """Checks run first and name the nodes that prevent the setup (202)."""
    site.two.run_line("ip route add prohibit 10.100.0.4/32")
    token = site.invite()
    refused = site.one.ctl("qdevice", "setup", site.pi.address(), "--token-file", "-", stdin=token, check=False)
    assert refused.returncode == 1 and "cannot be reached from hp2: " in refused.stderr
    assert site.status()["qdevice"] is None
    site.two.run_line("ip route del prohibit 10.100.0.4/32")
    site.two.power_off()
    wait_until(lambda: not site.status()["quorum"]["quorate"])
    refused = site.one.ctl("qdevice", "setup", site.pi.address(), "--token-file", "-", stdin=token, check=False)
    assert refused.returncode == 4
    site.two.power_on()
    wait_until(lambda: writable(site.one))
    assert "Done." in site.one.ctl("qdevice", "setup", site.pi.address(), "--token-file", "-", stdin=token).stdout


def test_a_restored_copy_takes_the_arbiter_only_when_told_to(site: ArbiterSite, tmp_path: Path) -> None:
    """A drill leaves the original alone, even with a token. After the original's end, the printed commands work."""
    site.set_up()
    backup, copy, setup = str(tmp_path / "backup"), site.three, ("arbiter", "setup", site.pi.address())
    site.one.ctl("backup", backup, "--passphrase-file", "-", stdin="three words here")
    restored = copy.ctl("restore", backup, "--passphrase-file", "-", "--as", "hp1", "--yes", stdin="three words here")
    assert copy.ctl(*setup, check=False).returncode == 2
    assert "clusterd-qnetd invite" in restored.stdout and f"clusterctl {' '.join(setup)}\n" in restored.stdout
    token, since = site.invite(), site.status()["qdevice"]["since"]
    for option in (["--dry-run"], []):
        assert "is still running" in copy.ctl(*setup, "--token-file", "-", *option, stdin=token, check=False).stderr
    assert (site.status()["qdevice"]["state"], site.status()["qdevice"]["since"]) == ("connected", since)
    for host in (site.one, site.two):
        host.power_off()
    wait_until(lambda: not copy.ctl(*setup, "--token-file", "-", "--dry-run", stdin=token, check=False).returncode, 60)
    done = copy.ctl(*setup, "--token-file", "-", stdin=token).stdout
    assert "Done." in done and "!!" not in done
    (cluster,) = json.loads(site.pi.run_line("clusterd-qnetd status --json").stdout)["clusters"]
    assert [(node["address"], node["vote"]) for node in cluster["nodes"]] == [(copy.address(), True)]
    assert site.pi.run_line("ls /var/lib/clusterd-qnetd/records").stdout.split() == ["disk.probe", "prod"]


@pytest.mark.needs("corosync-quorumtool")
def test_every_way_to_change_votes_works_beside_an_arbiter(site: ArbiterSite) -> None:
    """Each of them sets the device's votes to 0 first."""
    site.set_up()
    site.one.ctl("node", "set", "hp1", "--votes", "2", "--dry-run")
    start_listeners(site.one)
    site.one.run("corosync-quorumtool", "-v", "2", "-n", "1")
    assert ([node["votes"] for node in site.status()["nodes"]], site.votes) == ([2, 1], (0, 2))
    site.two.ctl("node", "set", "hp1", "--votes", "1")
    assert site.votes == (1, 2)


@pytest.mark.parametrize("signal", ["INT", "KILL"])
def test_an_interrupted_setup_leaves_both_sides_as_they_were(site: ArbiterSite, signal: str) -> None:
    """hp2 lets the check through, but never gets a vote, because its daemon cannot connect afterwards."""
    token, stored = site.invite(), "cd /var/lib/clusterd-qnetd; find clusters records -type f; cksum tokens"
    before = site.pi.run_line(stored).stdout
    setup = f"clusterctl arbiter setup {site.pi.address()} --token-file /run/token"
    site.one.run_line(f"mkfifo /run/token; env --default-signal {setup} >/run/out 2>&1 & echo $! >/run/pid")
    wait_until(lambda: "can be reached" in site.one.run_line("cat /run/out").stdout, timeout=30)
    site.two.run_line(f"ip route add prohibit {site.pi.address()}/32")
    site.one.run_line(f"echo {token} >/run/token")
    wait_until(lambda: (site.status()["qdevice"] or {}).get("state") == "connected", timeout=30)
    site.one.run_line(f"kill -{signal} $(cat /run/pid)")
    wait_until(lambda: site.one.ctl("fs", "stat", PATH, check=False).returncode == 7, timeout=60)
    assert (site.status()["qdevice"], site.pi.run_line(stored).stdout) == (None, before)
    site.two.run_line(f"ip route del prohibit {site.pi.address()}/32")
    assert "Done." in site.one.ctl("qdevice", "setup", site.pi.address(), "--token-file", "-", stdin=token).stdout

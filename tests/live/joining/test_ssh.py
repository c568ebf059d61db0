"""`clusterctl updatecerts --ssh` with real SSH servers: programs log in to other nodes as root, without questions."""

from __future__ import annotations

import re
from collections.abc import Iterator

import pytest

from tests.harness.hosts import NamespaceHost, hosts
from tests.harness.waiting import wait_until

pytestmark = [
    pytest.mark.full,
    pytest.mark.needs("root"),
    pytest.mark.needs("sshd"),
]
BATCH = "ssh", "-o", "BatchMode=yes"


def start_server(host: NamespaceHost) -> None:
    """Give a host new SSH keys and an empty home directory for root, and start its SSH server."""
    host.run_line("sed -i 's,^root:.*,root:x:0:0:root:/var/lib/home:/bin/bash,' /etc/passwd")
    host.run_line("mkdir -p /var/lib/home /run/sshd && rm -f /etc/ssh/ssh_host_* && ssh-keygen -A && /usr/sbin/sshd")
    host.run_line("echo '10.100.0.1 hp1\n10.100.0.2 hp2' >> /etc/hosts")


def has_name(keys: str, name: str) -> bool:
    """Return True if a list of keys names a host. The same letters may also occur inside a key."""
    return name in re.split(r"[\s,@]", keys)


def join(host: NamespaceHost, member: NamespaceHost) -> None:
    token = member.ctl("node", "invite").stdout.split()[0]
    host.ctl("add", member.address(), "--token-file", "-", stdin=token)


@pytest.fixture(scope="module")
def pair(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[NamespaceHost]]:
    """Yield two members, after `updatecerts --ssh` on both."""
    with hosts(tmp_path_factory.mktemp("ssh"), ["hp1", "hp2"]) as made:
        one, two = made
        for host in made:
            start_server(host)
        one.ctl("create", "prod")
        join(two, one)
        assert "Host key verification failed" in one.run(*BATCH, "hp2", "true", check=False).stderr
        for host in (one, two, one):
            host.ctl("updatecerts", "--ssh", "--yes")
        yield made


def reached(host: NamespaceHost, *words: str) -> str:
    """Return the name of the host that a host reaches with SSH, or "" if it cannot log in."""
    return host.run(*BATCH, *words, "uname", "-n", check=False).stdout.strip()


@pytest.mark.system
def test_r178_root_can_log_in_on_every_node(pair: list[NamespaceHost]) -> None:
    """Both nodes reach each other under all names, and themselves. An administrator's key works once confirmed."""
    for host in pair:
        assert [reached(host, name) for name in ("hp1", "hp2", "10.100.0.1", "10.100.0.2")] == ["hp1", "hp2"] * 2
    one, two = pair
    one.run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", "anna@laptop", "-f", "/run/laptop")
    one.run_line("cat /run/laptop.pub >> /etc/pve/priv/authorized_keys")
    laptop = "-o", "IdentitiesOnly=yes", "-i", "/run/laptop", "-o", "IdentityAgent=none", "hp2"
    assert "add --yes" in two.run("clusterctl", "updatecerts", "--ssh", check=False).stderr
    assert reached(one, *laptop) == ""
    assert one.run("ssh-keygen", "-lf", "/run/laptop").stdout.split()[1] in two.ctl("updatecerts", "--ssh", "-y").stderr
    assert reached(one, *laptop) == "hp2"
    one.ctl("updatecerts", "--ssh", "--yes")
    assert "all certificates are already valid" in two.ctl("updatecerts", "--ssh").stdout


def test_r180_host_keys_are_pinned(pair: list[NamespaceHost]) -> None:
    """The options of Proxmox VE's migration, which accept only the key that the node itself has stored."""
    options = ["-e", "none", "-o", "HostKeyAlias=hp2", "-o", "GlobalKnownHostsFile=none"]
    pinned = [*options, "-o", "UserKnownHostsFile=/etc/pve/nodes/hp2/ssh_known_hosts"]
    assert reached(pair[0], *pinned, "root@10.100.0.2") == "hp2"
    assert reached(pair[0], *pinned, "root@10.100.0.1") == ""


def test_r177_root_prefers_aes(pair: list[NamespaceHost]) -> None:
    """Transfers between nodes are encrypted with AES, unless root has a configuration of its own."""
    assert "\nciphers aes128-ctr," in pair[0].run("ssh", "-G", "hp2").stdout
    pair[0].run_line("echo 'Ciphers aes256-ctr' > ~root/.ssh/config")
    pair[0].ctl("updatecerts", "--ssh")
    assert "\nciphers aes256-ctr\n" in pair[0].run("ssh", "-G", "hp2").stdout


def test_r179_the_server_needs_no_passwords(pair: list[NamespaceHost]) -> None:
    """Nodes log in with keys. The configuration of the SSH server stays, but a setting that locks root out is
    reported."""
    before = pair[1].run_line("cat /etc/ssh/sshd_config").stdout
    pair[1].run_line("echo 'PermitRootLogin no' > /etc/ssh/sshd_config.d/strict.conf")
    assert "PermitRootLogin prohibit-password" in pair[1].ctl("updatecerts", "--ssh").stdout
    pair[1].run_line("rm /etc/ssh/sshd_config.d/strict.conf")
    assert "PermitRootLogin" not in pair[1].ctl("updatecerts", "--ssh").stdout
    assert pair[1].run_line("cat /etc/ssh/sshd_config").stdout == before


def test_r101_a_reinstalled_host_returns_with_new_keys(pair: list[NamespaceHost]) -> None:
    """A host that has left can no longer log in. After it has returned with new keys, SSH does not warn about them."""
    one, two = pair
    lists = "cat /etc/pve/priv/authorized_keys /etc/pve/priv/known_hosts"
    one.run(*BATCH, "-o", "GlobalKnownHostsFile=none", "-o", "StrictHostKeyChecking=accept-new", "hp2", "true")
    two.ctl("leave", "--yes")
    wait_until(lambda: not has_name(one.run_line(lists).stdout, "hp2"))
    assert not has_name(two.run_line(lists).stdout, "hp1")
    wait_until(lambda: not has_name(one.run_line("cat ~root/.ssh/authorized_keys2").stdout, "hp2"))
    wait_until(lambda: (reached(two, "hp1"), reached(one, "hp2")) == ("", ""))
    two.run_line("rm -r ~root/.ssh /etc/ssh/ssh_host_* && ssh-keygen -A && kill -HUP $(cat /run/sshd.pid)")
    join(two, one)
    for host in (two, one):
        host.ctl("updatecerts", "--ssh", "--yes")
    assert (reached(two, "hp1"), reached(one, "hp2")) == ("hp1", "hp2")

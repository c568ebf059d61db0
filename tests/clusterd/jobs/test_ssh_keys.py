"""SSH keys in the tree. tests/live/joining/test_ssh.py uses them with real SSH servers."""

from __future__ import annotations

from clusterd.client import Client
from clusterd.jobs import ssh_keys
from clusterd.jobs.ssh_keys import NodeKeys, add_keys, remove_keys
from clusterd.paths import AUTHORIZED_KEYS, KNOWN_HOSTS
from tests.clusterd.conftest import ServedNode

HP1 = NodeKeys("hp1", ("10.0.0.1",), ("ssh-rsa H1", "ssh-ed25519 E1"), "ssh-rsa R1")
HP2 = NodeKeys("hp2", ("10.0.0.2", "hp2.example.com"), ("ssh-rsa H2",), "ssh-rsa R2")


def test_each_node_adds_its_keys():
    """The files have the format that Proxmox VE's programs read."""
    files = add_keys({}, HP1)
    files |= add_keys(files, HP2)
    assert files == {
        "nodes/hp1/ssh_known_hosts": b"hp1 ssh-rsa H1\nhp1 ssh-ed25519 E1\n",
        "nodes/hp2/ssh_known_hosts": b"hp2 ssh-rsa H2\n",
        KNOWN_HOSTS: b"hp1,10.0.0.1 ssh-rsa H1\nhp1,10.0.0.1 ssh-ed25519 E1\nhp2,10.0.0.2,hp2.example.com ssh-rsa H2\n",
        AUTHORIZED_KEYS: b"ssh-rsa R1 root@hp1\nssh-rsa R2 root@hp2\n",
    }
    assert files | add_keys(files, HP1) == files


def test_new_keys_replace_the_old_ones():
    """Keys of a host that was reinstalled are removed, also under an address that another host had before."""
    before = {KNOWN_HOSTS: b"old,10.0.0.1 ssh-rsa X\n", AUTHORIZED_KEYS: b"ssh-rsa X root@hp1\nssh-rsa A anna@laptop\n"}
    files = add_keys(before, HP1)
    assert b"old" not in files[KNOWN_HOSTS]
    assert files[AUTHORIZED_KEYS] == b"ssh-rsa A anna@laptop\nssh-rsa R1 root@hp1\n"


def test_only_the_keys_of_removed_nodes_are_removed():
    """The keys of administrators stay, and options and comments of their lines too."""
    others = b'# laptops\n\nfrom="10.0.0.0/8" ssh-rsa A anna@laptop\nssh-rsa B root@desk\n\xff\n'
    files = add_keys({AUTHORIZED_KEYS: others}, HP1)
    files |= add_keys(files, HP2)
    left = remove_keys(files, {"hp2"})
    assert left == {KNOWN_HOSTS: add_keys({}, HP1)[KNOWN_HOSTS], AUTHORIZED_KEYS: others + b"ssh-rsa R1 root@hp1\n"}


def test_keys_go_with_their_node(node: ServedNode):
    """The keys of a node that is no longer listed are deleted once, and not while a node is being renamed."""
    with Client(node.path) as client:
        for keys in (NodeKeys("n1", (), ("ssh-rsa H",), "ssh-rsa R"), HP2):
            client.mkdir(f"nodes/{keys.node}", parents=True)
            assert ssh_keys.share_keys(client, keys)
            assert not ssh_keys.share_keys(client, keys)
        client.put("priv/renaming", b"hp2\nhp3\n")
        assert ssh_keys.forget_removed_nodes(client) == []
        client.remove("priv/renaming")
        assert ssh_keys.forget_removed_nodes(client, dry_run=True) == ["hp2"]
        assert ssh_keys.forget_removed_nodes(client) == ["hp2"]
        assert ssh_keys.forget_removed_nodes(client) == []
        assert client.cat(AUTHORIZED_KEYS)["data"] == b"ssh-rsa R root@n1\n"

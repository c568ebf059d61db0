"""Tests of `node remove` and `leave`. The numbers in the names refer to tests/proxmox-manual.md."""

from __future__ import annotations

import json
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from clusterd.admin.cluster import leave
from clusterd.auth import totp
from clusterd.client import Client, Failed, NotFound
from clusterd.config.schema import NodeSelector, load_config
from clusterd.control.errors import ConfigRefused
from clusterd.host import disk_probe
from clusterd.jobs import arbiter_key, certificate_renewal
from clusterd.paths import AUTHORITY, AUTHORITY_KEY, AUTHORIZED_KEYS, JOIN_TOKENS, RENAMING, SESSION_SALT
from quorum.device.credentials import PATH as DEVICE_CREDENTIALS
from tests.clusterd.cli.conftest import Ctl
from tests.clusterd.conftest import ServedNode
from tests.clusterd.fake import CONFIG


@pytest.fixture
def without_n3(node: ServedNode) -> ServedNode:
    """A cluster in which n3 is switched off."""
    node.backend.members = [1, 2]
    return node


def guests(node: ServedNode, listed: dict[str, Any]) -> None:
    node.backend.special = lambda name: {"name": name, "text": json.dumps({"version": 1, "ids": listed})}  # type: ignore[method-assign]


@pytest.mark.parametrize("json", [[], ["--json"]])
def test_r080_removal_requires_confirmation(ctl: Ctl, without_n3: ServedNode, json: list[str]) -> None:
    """Without a terminal, the command exits 2 and names the option that confirms the removal."""
    run = ctl("delnode", "n3", *json)
    assert (run.status, without_n3.backend.config) == (2, CONFIG)
    assert "Remove n3 (id 3) from the cluster?" in run.err and "--yes" in run.err
    assert (ctl("delnode", "n3", "--json").status, without_n3.backend.config) == (2, CONFIG)


@pytest.mark.parametrize("name", ["n3", "3", "127.77.0.3", "127.77.1.3"])
def test_v12_node_is_found_by_name_id_or_address(ctl: Ctl, without_n3: ServedNode, name: str) -> None:
    """The address may belong to any link."""
    assert ctl("delnode", name, "--dry-run", "--json").json["node"] == {"id": 3, "name": "n3"}


def test_ambiguous_number_selects_no_node(ctl: Ctl, without_n3: ServedNode, monkeypatch: pytest.MonkeyPatch) -> None:
    """A host name may be a number, but must not cause the removal of the node with that id."""
    listed = without_n3.backend.nodes()
    listed["nodes"][1]["name"] = "3"
    monkeypatch.setattr(without_n3.backend, "nodes", lambda: listed)
    run = ctl("delnode", "3", "--yes")
    assert (run.status, without_n3.backend.config) == (2, CONFIG)
    assert "3 is ambiguous: it can mean 3 (id 2) or n3 (id 3)" in run.err


def test_r081_guests_prevent_removal(ctl: Ctl, without_n3: ServedNode) -> None:
    """Guests prevent the removal and are listed. With --force, their files stay."""
    guests(without_n3, {"101": {"node": "n3", "type": "qemu"}, "102": {"node": "n2", "type": "lxc"}})
    run = ctl("delnode", "n3", "--yes")
    assert (run.status, without_n3.backend.config) == (6, CONFIG)
    assert "n3 has guests: 101 (migrate them to other nodes first, or add --force" in run.err
    assert ctl("delnode", "n3", "--force", "--dry-run", "--json").json["guests"] == [101]


def test_r083_remaining_references_are_listed(ctl: Ctl, without_n3: ServedNode) -> None:
    """Proxmox VE cannot delete replication jobs whose target node was removed."""
    ctl("fs", "put", "replication.cfg", stdin=b"local: 101-0\n\ttarget n2\n\nlocal: 102-0\n\ttarget n3\n")
    ctl("fs", "put", "jobs.cfg", stdin=b"vzdump: x\n\tnode n33\n")
    answer = ctl("delnode", "n3", "--dry-run", "--json").json
    assert (answer["jobs"], answer["job_names"]) == (["replication.cfg"], {"replication.cfg": ["102-0"]})


def test_r082_remaining_files_are_listed(ctl: Ctl, without_n3: ServedNode) -> None:
    """The remaining files are listed with the command that removes them. If there are none, nothing is printed."""
    assert "The files" not in ctl("delnode", "n3", "--yes").out
    without_n3.backend.config = CONFIG
    ctl("fs", "mkdir", "-p", "nodes/n3/lxc")
    ctl("fs", "put", "nodes/n3/lxc/102.conf", stdin=b"x")
    shown = ctl("delnode", "n3", "--yes").out
    assert "The files of n3 are still in nodes/n3: lxc/102.conf\n" in shown and "fs rm -r nodes/n3" in shown


@pytest.mark.parametrize("dry_run", [[], ["--dry-run"]])
@pytest.mark.parametrize(("members", "unaware"), [([1, 2], []), ([1], ["n2"])])
def test_nodes_that_miss_the_removal_are_named(
    ctl: Ctl, node: ServedNode, dry_run: list[str], members: list[int], unaware: list[str]
) -> None:
    node.backend.members = members
    answer = ctl("node", "remove", "n3", "--yes", "--json", *dry_run).json
    assert answer["unaware"] == unaware
    assert any("of the removal: n2." in warning for warning in answer["warnings"]) == bool(unaware)


def test_r092_node_cannot_remove_itself(ctl: Ctl, node: ServedNode) -> None:
    """The error suggests `clusterctl leave` instead."""
    run = ctl("delnode", "n1", "--yes")
    assert (run.status, "clusterctl leave" in run.err, node.backend.config) == (2, True, CONFIG)


def test_r093_online_node_is_not_removed(ctl: Ctl, node: ServedNode) -> None:
    """The node's vote may be needed for quorum, so it must first be switched off or leave."""
    run = ctl("delnode", "n3", "--yes")
    assert (run.status, node.backend.config) == (6, CONFIG)
    assert "n3 is online (switch it off first, or run clusterctl node remove n3 --leave)" in run.err


def test_removal_requires_quorum(ctl: Ctl, node: ServedNode) -> None:
    """Without quorum, for example if one of two nodes died, the command exits 4, prints the votes and suggests
    `clusterctl recover`."""
    node.backend.members, node.backend.quorate = [1], False
    run = ctl("delnode", "n3", "--yes")
    assert (run.status, "1 of 3 votes, 2 needed" in run.err) == (4, True)
    assert "clusterctl recover" in run.err


def test_refused_removal_restores_votes(ctl: Ctl, without_n3: ServedNode, monkeypatch: pytest.MonkeyPatch) -> None:
    """The node's votes are first removed one by one, and restored if the others refuse the removal."""
    backend = without_n3.backend
    backend.config = three = CONFIG.replace("    name: n3\n", "    name: n3\n    quorum_votes: 3\n")
    put_in_force, seen = backend.configure, list[str]()

    async def configure(text: bytes, version: int, dry_run: bool) -> Any:
        if b"name: n3" not in text:
            raise ConfigRefused("quorum would be lost")
        seen.extend(line.strip() for line in text.decode().splitlines() if "quorum_votes" in line)
        return await put_in_force(text, version, dry_run)

    monkeypatch.setattr(backend, "configure", configure)
    run = ctl("delnode", "n3", "--yes")
    assert (run.status, "quorum would be lost" in run.err) == (2, True)
    assert seen == [f"quorum_votes: {votes}" for votes in (2, 1, 2, 3)]
    assert backend.config.splitlines()[5:] == three.splitlines()[5:]


def test_two_users_remove_the_same_node(ctl: Ctl, without_n3: ServedNode) -> None:
    """The second command reports that the node is no longer listed, and succeeds."""
    without_n3.backend.config = CONFIG.replace("nodeid: 3", "nodeid: 4")
    run = ctl("delnode", "n3", "--yes")
    assert (run.status, "already removed" in run.out) == (0, True)


def test_failed_certificate_renewal_does_not_undo_removal(
    ctl: Ctl, without_n3: ServedNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The renewal needs a transaction, which a cluster that was upgraded while a node was dead does not support yet.
    The daemon retries later."""

    def fails(*_: object, **__: object) -> None:
        raise Failed("not possible until all configured nodes have been online at the same time")

    monkeypatch.setattr(certificate_renewal, "renew_certificates", fails)
    run = ctl("delnode", "n3", "--yes")
    assert (run.status, run.err, "name: n3" in without_n3.backend.config) == (0, "", False)
    assert "could be replaced; clusterd will retry: not possible until" in run.out


def test_a_host_that_leaves_forgets_the_key_for_the_arbiter(ctl: Ctl, node: ServedNode) -> None:
    """After `leave --alone`, the key is still valid. A new cluster with the same name could take over the vote."""
    ctl("fs", "mkdir", "priv")
    ctl("fs", "put", DEVICE_CREDENTIALS, stdin=b"key")
    with Client(node.path) as client:
        leave._forget_secrets(client)
    assert DEVICE_CREDENTIALS not in node.backend.tree


@pytest.mark.parametrize("option", ["--dry-run", "--yes"])
def test_leave_does_not_begin_on_a_hanging_disk(
    ctl: Ctl, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, option: str
) -> None:
    """It would wait for ever, and could not be interrupted."""
    monkeypatch.setattr(disk_probe, "TIMEOUT", 0.0)
    (tmp_path / "corosync.conf").write_text(CONFIG)
    monkeypatch.setattr(leave, "find_membership", lambda _: pytest.fail("it has begun"))
    run = ctl("leave", "--alone", option, "--config", str(tmp_path / "corosync.conf"), "--state", str(tmp_path))
    assert run.status == 1 and "the disk did not respond" in run.err


def test_a_plain_cluster_has_little_to_review(ctl: Ctl, without_n3: ServedNode) -> None:
    guests(without_n3, {})
    assert [one["code"] for one in ctl("delnode", "n3", "--dry-run", "--json").json["review"]] == ["nodes", "changes"]


@pytest.mark.parametrize("option", ["--dry-run", "--yes"])
def test_what_the_node_could_have_planted_is_listed(ctl: Ctl, without_n3: ServedNode, option: str) -> None:
    """The node has chosen the names, so they must not reach the terminal as they are."""
    guests(without_n3, {"102": {"node": "n2", "type": "qemu"}})
    without_n3.backend.config += "uidgid {\n  gid: 4711\n}\n"
    files = {
        "priv/join-password": b"{}",
        "priv/web/users/eve": totp.with_factor(b"{}", totp.new_factor()),
        "priv/web/tokens/backdoor": b"{}",
        "priv/authorized_keys": b"ssh-rsa AAAA root@n3\nssh-rsa BBBB eve\x1b[2J\n",
        "priv/storage/nas.pw": b"x",
        "nodes/n1/pveproxy-ssl.key": b"x",
        "nodes/n1/priv/secret": b"x",
        DEVICE_CREDENTIALS: b"Node: none\n",
        "storage.cfg": b"dir: etc\n\tpath /etc\n",
    }
    with Client(without_n3.path) as client:
        for path, data in files.items():
            client.mkdir(path.rpartition("/")[0] or "priv", parents=True)
            client.put(path, data)
    review = ctl("delnode", "n3", "--dry-run", "--json").json["review"]
    assert {one["code"]: one["names"] for one in review} == {
        "password": [],
        "users": ["eve"],
        "second_factors": ["eve"],
        "api_tokens": ["backdoor"],
        "ssh_keys": ["eve\x1b[2J"],
        "own_certificates": ["n1"],
        "private_files": ["priv/storage/nas.pw", "nodes/n1/priv/secret"],
        "arbiter_key": [],
        "nodes": ["n2"],
        "uidgid": ["gid 4711"],
        "storages": ["etc"],
        "guests": ["102"],
        "changes": [],
    }
    text = ctl("delnode", "n3", option).out
    assert "# API tokens: backdoor" in text and "\x1b[2J" not in text


def plant(client: Client, path: str, data: bytes | None) -> None:
    """Replace an entry with a file, or with a directory if `data` is None."""
    with suppress(NotFound):
        client.remove(path, recursive=True)
    client.mkdir(path if data is None else path.rpartition("/")[0], parents=True)
    client.put(f"{path}/x" if data is None else path, data or b"")


@pytest.mark.full
@pytest.mark.parametrize(
    ("path", "data"),
    [
        *((path, None) for path in (SESSION_SALT, AUTHORITY, AUTHORITY_KEY, "nodes/n1/pve-ssl.key")),
        *((path, b"x") for path in ("priv/web", JOIN_TOKENS, "nodes/n1", AUTHORITY_KEY)),
    ],
)
def test_nothing_that_the_node_has_planted_keeps_its_secrets_valid(
    ctl: Ctl, without_n3: ServedNode, path: str, data: bytes | None
) -> None:
    with Client(without_n3.path) as client:
        certificate_renewal.renew_certificates(client)
        key = client.cat(AUTHORITY_KEY)["data"]
        plant(client, f"{JOIN_TOKENS}/old", b"{}")
        plant(client, path, data)
        assert "will retry" not in ctl("delnode", "n3", "--yes").out
        assert client.cat(AUTHORITY_KEY)["data"] != key and client.cat(SESSION_SALT)["data"]
    assert JOIN_TOKENS not in without_n3.backend.tree


def test_join_tokens_and_ssh_keys_go_although_other_keys_cannot_be_replaced(
    ctl: Ctl, without_n3: ServedNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The node has also deleted its list of host keys, and claims to be renamed."""

    def fails(*_: object, **__: object) -> None:
        raise Failed("not now")

    monkeypatch.setattr(certificate_renewal, "renew_certificates", fails)
    monkeypatch.setattr(arbiter_key, "renew_key", fails)
    with Client(without_n3.path) as client:
        plant(client, f"{JOIN_TOKENS}/old", b"{}")
        plant(client, RENAMING, b"n3 n1")
        plant(client, AUTHORIZED_KEYS, b"ssh-rsa A root@n1\nssh-rsa B root@n3\n")
        assert len(ctl("delnode", "n3", "--yes", "--json").json["warnings"]) == 4
        assert client.cat(AUTHORIZED_KEYS)["data"] == b"ssh-rsa A root@n1\n"
    assert JOIN_TOKENS not in without_n3.backend.tree


def test_ssh_keys_of_a_node_that_has_left_do_not_wait_for_the_arbiter(ctl: Ctl, node: ServedNode) -> None:
    with Client(node.path) as client:
        plant(client, DEVICE_CREDENTIALS, b"damaged")
        plant(client, "nodes/gone/ssh_known_hosts", b"")
        plant(client, AUTHORIZED_KEYS, b"ssh-rsa B root@gone\n")
        assert (ctl("updatecerts").status, client.cat(AUTHORIZED_KEYS)["data"]) == (1, b"")


@pytest.mark.parametrize("command", ["delnode", "leave"])
def test_clients_and_the_signer_of_backups_are_named_beforehand(
    ctl: Ctl, without_n3: ServedNode, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, command: str
) -> None:
    monkeypatch.setattr(leave, "find_membership", lambda _: load_config(CONFIG.encode(), NodeSelector(id=1)))
    place = ("--config", str(tmp_path / "corosync.conf"), "--state", str(tmp_path / "state"))
    words, staying = (("n3",), "n1, n2") if command == "delnode" else (place, "n2, n3")
    clients, signer = ctl(command, *words, "--dry-run", "--json").json["warnings"]
    assert f"all clients of {staying}." in clients and "`clusterctl backup`" in signer

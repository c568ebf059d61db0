"""`clusterctl arbiter` on a served node. tests/live/arbiter/test_arbiter.py uses a real arbiter."""

from __future__ import annotations

import datetime as dt
import signal
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from clusterd.admin.arbiter import setup_steps
from clusterd.admin.shared import guard
from clusterd.auth import certificates
from clusterd.client import Client, Denied, Failed
from clusterd.config import device_section
from clusterd.config.version import equal_except_version
from clusterd.control.codes import OWN_ADDRESS, UNKNOWN_NAME
from clusterd.control.errors import ConfigRefused
from clusterd.jobs import arbiter_enrollment, arbiter_key
from quorum.device.credentials import PATH, DeviceCredentials
from tests.clusterd.cli.conftest import Ctl
from tests.clusterd.conftest import ServedNode
from tests.clusterd.fake import CONFIG
from transport.errors import BadArgument

TOKEN = "A" * 26 + "." + "B" * 16


def credentials(authority: certificates.CertificatePair | None = None) -> DeviceCredentials:
    """Return credentials from this authority, or from a new one."""
    now = dt.datetime.now(dt.UTC)
    authority = authority or certificates.create_authority("arbiter", now)
    pair = certificates.create_node_certificate(authority, "lab", {"lab"}, now)
    return DeviceCredentials(pair.key, pair.certificate, authority.certificate, frozenset({b"\x01" * 32}))


@pytest.fixture
def arbiter(node: ServedNode, monkeypatch: pytest.MonkeyPatch) -> ServedNode:
    """Return a node whose arbiter signs every request and votes once it is configured."""
    monkeypatch.setattr(setup_steps, "VOTE_TIMEOUT", 0.0)
    monkeypatch.setattr(arbiter_enrollment, "enroll", lambda *_: credentials())
    monkeypatch.setattr(arbiter_enrollment, "is_enrolled", lambda *_: False)
    monkeypatch.setattr(arbiter_enrollment, "check_token", lambda *_: True)
    monkeypatch.setattr(guard, "clean_up_if_killed", lambda _: lambda: None)
    status, device = node.backend.status, node.backend.device()

    def with_device() -> Any:
        now, there = status(), "device {" in node.backend.config
        rows = [{**row, "qdevice": "A,V,NMW" if there else None} for row in now["nodes"]]
        return {**now, "nodes": rows, "qdevice": device if there else None}

    node.backend.status = with_device
    node.backend.device = lambda: with_device()["qdevice"]
    return node


def test_setup_and_removal_can_be_repeated(
    ctl: Ctl, arbiter: ServedNode, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The second run exits 0 and changes nothing. The key stays after the removal."""
    monkeypatch.setattr(arbiter_enrollment, "is_enrolled", lambda *_: True)
    (tmp_path / "token").write_text(TOKEN)
    words = ("qdevice", "setup", "10.0.0.9", "--token-file", str(tmp_path / "token"))
    run = ctl(*words)
    assert (run.status, run.err) == (0, "") and "\nDone. " in run.out
    assert "host: 10.0.0.9" in arbiter.backend.config and PATH in arbiter.backend.tree
    assert "already set up; nothing was changed" in ctl(*words).out
    assert ctl(*words, "--json").json["changed"] == []
    assert "  for this partition" in ctl("qdevice", "status").out
    assert "Done." in ctl("qdevice", "remove", "--yes").out
    assert "device" not in arbiter.backend.config and PATH in arbiter.backend.tree
    again = ctl("qdevice", "remove", "--yes")
    assert (again.status, "already removed" in again.out) == (0, True)
    assert ctl("qdevice", "status", "--json").json == {"qdevice": None}


def test_lms_needs_a_confirmation(ctl: Ctl, arbiter: ServedNode) -> None:
    """The command says what a failure of the arbiter then costs (197)."""
    run = ctl("qdevice", "setup", "10.0.0.9", "--algorithm", "lms")
    assert run.status == 2 and "--yes" in run.err and arbiter.backend.config == CONFIG
    assert "the arbiter has 2 of 5 votes: if it fails, all nodes must be online" in run.out


def test_a_failed_step_restores_the_configuration(
    ctl: Ctl, arbiter: ServedNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The key stays, so that the next attempt needs no other token."""
    monkeypatch.setattr(setup_steps, "_without_vote", lambda _: ["n2"])
    run = ctl("qdevice", "setup", "10.0.0.9", "--token-file", "-", stdin=TOKEN.encode())
    assert run.status == 1 and "the arbiter still does not vote for n2" in run.err
    assert equal_except_version(arbiter.backend.config.encode(), CONFIG.encode())
    assert PATH in arbiter.backend.tree


def test_removed_holders_explain_a_missing_vote(ctl: Ctl, arbiter: ServedNode, monkeypatch: pytest.MonkeyPatch) -> None:
    """After `expected 1` and `node remove`, the nodes may have only half of the data, and a new arbiter has no
    record.
    """
    real = Client.status

    def narrow(client: Client) -> object:
        status = real(client)
        return {**status, "store": {**status["store"], "kind": "narrow"}}

    monkeypatch.setattr(Client, "status", narrow)
    monkeypatch.setattr(setup_steps, "_without_vote", lambda _: ["n2"])
    run = ctl("qdevice", "setup", "10.0.0.9", "--token-file", "-", stdin=TOKEN.encode())
    assert run.status == 1 and "removed nodes still count" in run.err and "clusterctl recover" in run.err


@pytest.mark.parametrize("host", ["10.0.0.9", "10.0.0.8"])
def test_a_simultaneous_setup_is_not_undone(
    ctl: Ctl, arbiter: ServedNode, monkeypatch: pytest.MonkeyPatch, host: str
) -> None:
    """Of two commands on different nodes, the later one fails, and the arbiter of the other one stays."""
    write = setup_steps.write_credentials

    def write_after_another_command(*arguments: Any) -> None:
        monkeypatch.setattr(setup_steps, "write_credentials", write)
        assert ctl("qdevice", "setup", host, "--token-file", "-", stdin=TOKEN.encode()).status == 0
        write(*arguments)

    monkeypatch.setattr(setup_steps, "write_credentials", write_after_another_command)
    assert (
        "another command has just changed"
        in ctl("qdevice", "setup", "10.0.0.9", "--token-file", "-", stdin=TOKEN.encode()).err
    )
    assert f"host: {host}" in arbiter.backend.config


def test_a_failed_rollback_is_reported(ctl: Ctl, arbiter: ServedNode, monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise, the user would believe that nothing has changed."""

    def refuse(*_: object, **__: object) -> None:
        raise BadArgument("the cluster has changed")

    monkeypatch.setattr(setup_steps, "_without_vote", lambda _: ["n2"])
    monkeypatch.setattr(device_section, "restore_device", refuse)
    run = ctl("qdevice", "setup", "10.0.0.9", "--token-file", "-", stdin=TOKEN.encode())
    assert run.status == 1 and "the previous settings are not restored: the cluster has changed" in run.out


@pytest.mark.parametrize("is_same", [True, False])
def test_a_failed_change_keeps_a_valid_key(
    ctl: Ctl, arbiter: ServedNode, monkeypatch: pytest.MonkeyPatch, is_same: bool
) -> None:
    """An arbiter revokes the previous key when it sees the new one. So only another arbiter's key is taken back."""
    authority = certificates.create_authority("arbiter", dt.datetime.now(dt.UTC))
    made = [credentials(authority), credentials(authority if is_same else None)]
    given = iter(made)
    monkeypatch.setattr(arbiter_enrollment, "enroll", lambda *_: next(given))
    assert ctl("qdevice", "setup", "10.0.0.9", "--token-file", "-", stdin=TOKEN.encode()).status == 0
    monkeypatch.setattr(setup_steps, "_without_vote", lambda _: ["n2"])
    assert (
        ctl("qdevice", "setup", "10.0.0.9" if is_same else "10.0.0.8", "--token-file", "-", stdin=TOKEN.encode()).status
        == 1
    )
    stored = DeviceCredentials.decode(bytes(arbiter.backend.tree[PATH]["data"]))
    assert stored == made[1 if is_same else 0]
    assert "host: 10.0.0.9" in arbiter.backend.config


@pytest.mark.parametrize("failure", ["no vote", "interrupted", "killed", "not confirmed", None])
def test_a_provisional_key_is_confirmed_last_or_leaves_no_trace(
    ctl: Ctl, arbiter: ServedNode, monkeypatch: pytest.MonkeyPatch, failure: str | None
) -> None:
    """The confirmation revokes the arbiter's older keys, which cannot be undone."""
    confirmed, guardians, after_kill = [], [], []

    def state() -> tuple[bool, bool]:
        return PATH in arbiter.backend.tree, "device" in arbiter.backend.config

    def without_vote(_: object) -> list[str]:
        if failure == "killed":
            guardians[0]()
            after_kill.append(state())
        if failure in ("interrupted", "killed"):
            raise KeyboardInterrupt
        return ["n2"] if failure == "no vote" else []

    def confirm(*_: object) -> None:
        if failure == "not confirmed":
            raise Denied("its disk is full")
        confirmed.append(state())

    monkeypatch.setattr(guard, "clean_up_if_killed", lambda clean_up: guardians.append(clean_up) or guardians.clear)
    monkeypatch.setattr(arbiter_enrollment, "enroll", lambda *_: replace(credentials(), provisional=True))
    monkeypatch.setattr(arbiter_enrollment, "confirm", confirm)
    monkeypatch.setattr(setup_steps, "_without_vote", without_vote)
    assert (ctl("qdevice", "setup", "10.0.0.9", "--token-file", "-", stdin=TOKEN.encode()).status == 0) == (
        failure is None
    )
    assert (state(), confirmed) == (((False, False), []) if failure else ((True, True), [(True, True)]))
    assert (guardians, after_kill) == ([], [(False, False)] * (failure == "killed"))


@pytest.mark.parametrize("is_accepted", [True, False])
def test_a_setup_that_is_killed_in_its_last_step_is_completed_or_undone(
    ctl: Ctl, arbiter: ServedNode, monkeypatch: pytest.MonkeyPatch, is_accepted: bool
) -> None:
    """Otherwise the nodes would rely on a key that the arbiter forgets a few minutes later."""
    guardians, attempts, after_kill = [], [], []

    def confirm(*_: object) -> None:
        attempts.append(None)
        if len(attempts) == 1:
            for clean_up in guardians:
                clean_up()
            after_kill.append((len(attempts), "device" in arbiter.backend.config))
        elif not is_accepted:
            raise Denied("its disk is full")

    monkeypatch.setattr(guard, "clean_up_if_killed", lambda clean_up: guardians.append(clean_up) or guardians.clear)
    monkeypatch.setattr(arbiter_enrollment, "enroll", lambda *_: replace(credentials(), provisional=True))
    monkeypatch.setattr(arbiter_enrollment, "confirm", confirm)
    ctl("qdevice", "setup", "10.0.0.9", "--token-file", "-", stdin=TOKEN.encode())
    assert after_kill == [(2, is_accepted)]


def test_a_repetition_confirms_the_key_that_a_power_failure_has_left(
    ctl: Ctl, arbiter: ServedNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The arbiter votes for a provisional key too, so the setup looks complete."""
    confirmed = []
    monkeypatch.setattr(arbiter_enrollment, "confirm", lambda *_: confirmed.append(True))
    assert ctl("qdevice", "setup", "10.0.0.9", "--token-file", "-", stdin=TOKEN.encode()).status == 0
    assert "would be set up" in ctl("qdevice", "setup", "10.0.0.9", "--dry-run").out and not confirmed
    assert "Done." in ctl("qdevice", "setup", "10.0.0.9").out and confirmed


def test_an_interruption_after_the_last_step_is_no_failure(
    ctl: Ctl, arbiter: ServedNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(setup_steps, "renew_key", lambda _: signal.raise_signal(signal.SIGINT))
    run = ctl("qdevice", "setup", "10.0.0.9", "--token-file", "-", stdin=TOKEN.encode())
    assert run.status == 0 and "Done." in run.out


def test_a_dry_run_checks_the_token(ctl: Ctl, arbiter: ServedNode, monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(*_: object) -> None:
        raise Denied("the token has expired")

    monkeypatch.setattr(arbiter_enrollment, "enroll", lambda *_: pytest.fail("the token was used"))
    words = ("qdevice", "setup", "10.0.0.9", "--dry-run")
    assert (ctl(*words).status, ctl(*words, "--token-file", "-", stdin=TOKEN.encode()).status) == (2, 0)
    monkeypatch.setattr(arbiter_enrollment, "check_token", refuse)
    assert (ctl(*words, "--token-file", "-", stdin=TOKEN.encode()).status, arbiter.backend.config) == (8, CONFIG)


def test_a_key_of_other_nodes_is_not_used(ctl: Ctl, arbiter: ServedNode, monkeypatch: pytest.MonkeyPatch) -> None:
    """A cluster that version 0.3.0 has restored still has the original's key."""
    monkeypatch.setattr(arbiter_enrollment, "is_enrolled", lambda *_: pytest.fail("the key was used"))
    ctl("fs", "mkdir", "-p", "priv")
    ctl("fs", "put", PATH, stdin=credentials().encode())
    assert "Token from" in ctl("qdevice", "setup", "10.0.0.9").err


def test_mistyped_arguments_are_named(ctl: Ctl, arbiter: ServedNode) -> None:
    """The message names what was typed, not a line of a file that does not contain it."""
    wrong = ctl("qdevice", "setup", "10.0.0.9.1", "--token-file", "-", stdin=TOKEN.encode())
    assert wrong.status == 2 and "10.0.0.9.1 is neither an IP address nor a host name" in wrong.err
    wrong = ctl("qdevice", "setup", "10.0.0.9", "--tie-breaker", "7", "--token-file", "-", stdin=TOKEN.encode())
    assert wrong.status == 2 and "--tie-breaker: no node has the id 7 (the nodes have 1, 2 and 3)" in wrong.err
    assert arbiter.backend.config == CONFIG


def test_an_arbiter_without_votes(ctl: Ctl, arbiter: ServedNode) -> None:
    """Three nodes need no vote from it. Two nodes lack it only until their change is complete."""
    assert ctl("qdevice", "setup", "10.0.0.9", "--token-file", "-", stdin=TOKEN.encode()).status == 0
    status = arbiter.backend.status()
    device = {**status["qdevice"], "votes": 0}
    arbiter.backend.status = lambda: {**status, "qdevice": device}
    assert "no vote" in ctl("qdevice", "status").out
    arbiter.backend.status = lambda: {**status, "qdevice": device, "nodes": status["nodes"][:2]}
    assert "a few seconds" in ctl("qdevice", "status").out


def test_a_host_without_an_arbiter(ctl: Ctl, monkeypatch: pytest.MonkeyPatch) -> None:
    """On a node, starting the missing service would fail. The user probably wants the cluster's arbiter."""
    monkeypatch.setenv("PATH", "/nowhere")
    run = ctl("--socket", "/nowhere", "qnetd", "status")
    assert run.status == 3 and "there is no arbiter on this host" in run.err and "arbiter status" in run.err


def test_the_record_is_only_shown_if_it_matters(ctl: Ctl, arbiter: ServedNode) -> None:
    """A majority has all writes. The arbiter keeps its old record then, so it would name a wrong node."""
    assert ctl("qdevice", "setup", "10.0.0.9", "--token-file", "-", stdin=TOKEN.encode()).status == 0
    arbiter.backend.device()["witness"]["holders"] = [1]
    assert "Newest writes" not in ctl("qdevice", "status").out
    arbiter.backend.members = [1]
    assert "Newest writes:    only on n1" in ctl("qdevice", "status").out


def test_a_second_interruption_does_not_stop_the_rollback(
    ctl: Ctl, arbiter: ServedNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The rollback takes seconds, so people press Ctrl-C again."""
    restore = device_section.restore_device

    def interrupted(*arguments: Any, **more: Any) -> Any:
        signal.raise_signal(signal.SIGINT)
        return restore(*arguments, **more)

    monkeypatch.setattr(setup_steps, "_without_vote", lambda _: signal.raise_signal(signal.SIGINT))
    monkeypatch.setattr(device_section, "restore_device", interrupted)
    run = ctl("qdevice", "setup", "10.0.0.9", "--token-file", "-", stdin=TOKEN.encode())
    assert run.status == 130 and "restoring the previous settings" in run.out
    assert equal_except_version(arbiter.backend.config.encode(), CONFIG.encode())
    assert signal.getsignal(signal.SIGINT) is signal.default_int_handler


async def refuse(text: bytes, version: int, dry_run: bool) -> Any:
    assert dry_run
    raise ConfigRefused("quorum.device is not compatible with auto_tie_breaker")


def test_problems_are_found_first(ctl: Ctl, arbiter: ServedNode, monkeypatch: pytest.MonkeyPatch) -> None:
    """Offline nodes and an unsuitable configuration are reported before a token is used."""
    monkeypatch.setattr(arbiter_enrollment, "enroll", lambda *_: pytest.fail("the token was used"))
    words = ("qdevice", "setup", "10.0.0.9", "--token-file", "-")
    arbiter.backend.members = [1, 2]
    assert "all nodes must be online, but n3 is offline" in ctl(*words, stdin=TOKEN.encode()).err
    arbiter.backend.members = [1, 2, 3]
    monkeypatch.setattr(arbiter.backend, "configure", refuse)
    assert "quorum.device is not compatible with auto_tie_breaker" in ctl(*words, stdin=TOKEN.encode()).err


@pytest.mark.parametrize(
    ("failed", "message"),
    [
        ({"n1": "Connection refused", "n2": "Connection refused", "n3": "Connection refused"}, "any node: connection"),
        ({"n2": "no answer", "n3": "no answer"}, "n2 and n3: no answer ("),
        ({"n1": OWN_ADDRESS}, "10.0.0.9 belongs to n1, and an arbiter on a node fails together with it"),
        ({"n1": UNKNOWN_NAME, "n2": UNKNOWN_NAME, "n3": UNKNOWN_NAME}, "any node: the name cannot be resolved (use"),
    ],
)
def test_an_unsuitable_address_is_explained(
    ctl: Ctl, arbiter: ServedNode, monkeypatch: pytest.MonkeyPatch, failed: dict[str, str], message: str
) -> None:
    """Nodes with the same reason are named together."""

    async def from_all(host: str, port: int) -> Any:
        rows = ((node, f"n{node}") for node in (1, 2, 3))
        return [
            {"id": node, "name": name, "round_trip_s": None if name in failed else 0.1, "reason": failed.get(name, "")}
            for node, name in rows
        ]

    monkeypatch.setattr(arbiter.backend.arbiter_check, "from_all", from_all)
    run = ctl("qdevice", "setup", "10.0.0.9", "--token-file", "-", stdin=TOKEN.encode())
    assert run.status in (1, 2) and message in run.err
    assert "n2 belongs to n2" in ctl("qdevice", "setup", "n2").err


def test_a_key_that_is_replaced_meanwhile_is_used(
    ctl: Ctl, arbiter: ServedNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    """After the removal of a node, the daemon replaces the key, and the arbiter closes connections with the old one."""
    authority = certificates.create_authority("arbiter", dt.datetime.now(dt.UTC))
    old, renewed = (credentials(authority) for _ in range(2))
    used = []

    def is_enrolled(host: str, port: int, cluster: str, key: DeviceCredentials) -> bool:
        used.append(key)
        if key == old:
            with Client(arbiter.path) as client:
                client.put(PATH, renewed.encode())
            raise Failed("the connection was closed")
        return True

    monkeypatch.setattr(arbiter_enrollment, "is_enrolled", is_enrolled)
    monkeypatch.setattr(setup_steps, "node_keys", lambda _: old.nodes)
    with Client(arbiter.path) as client:
        client.mkdir(PATH.rpartition("/")[0], parents=True)
        client.put(PATH, old.encode())
    run = ctl("qdevice", "setup", "10.0.0.9")
    assert (run.status, used) == (0, [old, renewed]), run
    assert arbiter.backend.tree[PATH]["data"] == renewed.encode()


def test_the_token_can_come_from_standard_input(ctl: Ctl, arbiter: ServedNode, monkeypatch: pytest.MonkeyPatch) -> None:
    """`-` reads the token from standard input. Without a token and a terminal, the command names the option."""
    seen: list[object] = []

    def enroll(host: str, port: int, cluster: str, permission: object, *_: object) -> DeviceCredentials:
        seen.append(permission)
        raise Denied("no")

    monkeypatch.setattr(arbiter_enrollment, "enroll", enroll)
    assert ctl("qdevice", "setup", "10.0.0.9", "--token-file", "-", stdin=f"{TOKEN.lower()}\n".encode()).status == 8
    assert seen == [TOKEN]
    assert "clusterctl arbiter setup 10.0.0.9 --token-file FILE" in ctl("qdevice", "setup", "10.0.0.9").err


def test_a_corosync_qnetd_needs_signed_files(
    ctl: Ctl, arbiter: ServedNode, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Without files, the command prints what to run on which host. With them, it sets up the arbiter."""
    monkeypatch.chdir(tmp_path)
    steps = ctl("qdevice", "setup", "10.0.0.9", "--corosync", "--json").json["next"]
    assert steps[1] == {
        "host": "10.0.0.9",
        "command": "corosync-qnetd-certutil -s -c /tmp/qdevice-lab.crq -n lab",
    }
    assert (tmp_path / "qdevice-lab.key").stat().st_mode & 0o777 == 0o600
    made = credentials()
    files = {"cluster.crt": made.certificate, "ca.crt": b"text\n" + made.authority, "own.key": made.key}
    for name, data in files.items():
        (tmp_path / name).write_bytes(data)
    words = [word for name in files for word in ("--certificate", name)]
    assert "add --certificate FILE" in ctl("qdevice", "setup", "10.0.0.9", "--corosync", *words[:2]).err
    assert "\nDone. " in ctl("qdevice", "setup", "10.0.0.9", "--corosync", *words).out
    stored = DeviceCredentials.decode(bytes(arbiter.backend.tree[PATH]["data"]))
    assert (stored.certificate, stored.authority, stored.nodes) == (made.certificate, made.authority, frozenset())


def test_a_removed_nodes_key_is_replaced(ctl: Ctl, arbiter: ServedNode, monkeypatch: pytest.MonkeyPatch) -> None:
    """`node remove` replaces the key for the arbiter. Without an answer of the arbiter, clusterd repeats this later."""
    assert ctl("qdevice", "setup", "10.0.0.9", "--token-file", "-", stdin=TOKEN.encode()).status == 0
    before = arbiter.backend.tree[PATH]["data"]
    monkeypatch.setattr(arbiter_key, "node_keys", lambda _: frozenset({b"\x02" * 32}))
    made = ctl("updatecerts").out
    assert "created a new key for the arbiter, because a removed node had the previous one" in made
    assert arbiter.backend.tree[PATH]["data"] != before

    def fails(*_: object) -> DeviceCredentials:
        raise Failed("cannot connect")

    monkeypatch.setattr(arbiter_enrollment, "enroll", fails)
    assert ctl("updatecerts").status == 1


def test_setup_ends_with_the_settled_prediction(ctl: Ctl, arbiter: ServedNode, monkeypatch: pytest.MonkeyPatch) -> None:
    """The arbiter stores nothing before the last step, so its first record comes a moment after it."""
    status, obstacles = arbiter.backend.status, []
    confirm = setup_steps.change_device_votes

    def predicting() -> Any:
        obstacle = obstacles.pop() if obstacles else "votes"
        return {**status(), "tolerance": {"count": 0, "obstacle": obstacle, "concerns": []}}

    def last_step(*arguments: Any) -> None:
        confirm(*arguments)
        obstacles[:] = ["no_record"] * 2

    arbiter.backend.status = predicting
    monkeypatch.setattr(setup_steps, "change_device_votes", last_step)
    monkeypatch.setattr(setup_steps, "renew_key", lambda _: None)
    assert (ctl("qdevice", "setup", "10.0.0.9", "--token-file", "-", stdin=TOKEN.encode()).status, obstacles) == (0, [])

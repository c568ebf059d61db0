"""A join on the host's side: it ends with the host's previous files, or with the cluster's files and a vote."""

from __future__ import annotations

import base64
import contextlib
import socket
import stat
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from cfs.limits import LEVEL
from clusterd.admin.cluster import join_info, join_steps
from clusterd.admin.cluster.join_belongings import Belongings
from clusterd.admin.cluster.join_steps import JoinAttempt, JoinRequest
from clusterd.admin.processes.service import Started
from clusterd.admin.shared import guard
from clusterd.admin.shared.names import LinkAddress
from clusterd.client import ConfigRefused, Conflict, Denied, Failed, NoDaemon, NotFound, OutcomeUnknown
from clusterd.config import amend, authkey, device_section
from clusterd.config.draft import ConfigDraft
from clusterd.control.codes import JOIN_DEADLINE, JOIN_VERSION
from clusterd.host import interfaces
from clusterd.host.interfaces import InterfaceAddress
from clusterd.jobs import certificate_renewal
from clusterd.paths import JOINING_FOLDER
from clusterd.state.file_swap import FileSwap
from clusterd.state.node_paths import NodePaths
from tests.clusterd.config.samples import BASE, config_of, node, nodelist

ALONE = amend.next_version((BASE + nodelist(node(3))).encode(), lambda draft: amend.make_standalone(draft, 3))
OLD_FILES = {"corosync.conf": ALONE, "authkey": b"old key", "identity.key": b"old identity"}
ADMITTED = BASE + nodelist(node(1), node(2), node(3, "quorum_votes: 0"))
CLUSTER_KEY = b"k" * 256
OWN = Belongings({100: ("qemu-server", b"name: web\n")})


class Host:
    """The standalone host n3 and all that its join uses: a member, its own daemon, the service manager and a clock.

    failures: step -> the errors that it raises, one for each call. A step is a path on the member, or "vote".
    """

    host = "10.0.0.1"

    def __init__(self, folder: Path) -> None:
        self.paths = NodePaths(folder / "etc/corosync.conf", folder / "state", str(folder / "socket"))
        self.paths.make_directories()
        for name, data in OLD_FILES.items():
            self.paths.config.with_name(name).write_bytes(data)
        self.now = 0.0
        self.daemon: bytes | None = ALONE  # the configuration that the running daemon has started with
        self.guardian: Callable[[], object] | None = None
        self.quorate_at = self.writable_at = 0.0
        self.config = ADMITTED
        self.changes: list[tuple[int, int]] = []  # the votes of this host and of the quorum device
        self.removed: list[str] = []
        self.sent: dict[str, Any] = {}  # path -> the last request
        self.failures: dict[str, list[BaseException]] = {}
        members = [{"addresses": {"0": "10.0.0.1"}}]
        self.replies: dict[str, Any] = {
            "hello": {"join": JOIN_VERSION, "cluster": "lab", "time": 0.0},
            "/join/check": {"cluster": "lab", "nodeid": 3, "ip_version": "ipv4", "links": {"0": 5405}, "nodes": members}
            | {"problems": [], "warnings": []},
            "/join": {"nodeid": 3, "config": ADMITTED, "authkey": base64.b64encode(CLUSTER_KEY).decode()},
            "/join/back": {"stays": False},
        }

    def attempt(self, links: Any = None, **options: Any) -> JoinAttempt:
        request = JoinRequest("n3", links or {}, "secret", **options)
        attempt = JoinAttempt(self.paths, FileSwap(self.paths), self, request, lambda _: None)  # type: ignore[arg-type]
        attempt.contact_member()
        return attempt

    def join(self, **options: Any) -> Started:
        attempt = self.attempt(**options)
        return attempt.run(attempt.check())

    @property
    def files(self) -> dict[str, bytes]:
        """All files in the configuration's directory, including those that were moved aside."""
        folder = self.paths.config.parent
        return {str(path.relative_to(folder)): path.read_bytes() for path in folder.rglob("*") if path.is_file()}

    @property
    def votes(self) -> int:
        return config_of(self.config).transport.nodes[3].votes

    def _step(self, name: str) -> None:
        if self.failures.get(name):
            raise self.failures[name].pop(0)

    # -- the member ------------------------------------------------------------------------------------------

    def get(self, path: str) -> Any:
        self._step("hello")
        return self.replies["hello"]

    def post(self, path: str, body: Any) -> Any:
        self.sent[path] = body
        self._step(path)
        return self.replies[path]

    # -- the daemon ------------------------------------------------------------------------------------------

    def status(self) -> Any:
        self._step("status")
        quorum = {"quorate": self.now >= self.quorate_at, "reason": "no quorum"}
        store = {"writable": self.now >= self.writable_at, "reason": "no files"}
        return {"node": {"id": 3}, "quorum": quorum, "store": store}

    def config_text(self) -> Any:
        return {"text": self.config, "config_version": 0}

    def configure(self, text: str, version: int, dry_run: bool) -> Any:
        assert self.now >= max(self.quorate_at, self.writable_at), "the host must not vote before it has the files"
        self._step("vote")
        self.config = text
        self.changes.append((self.votes, device_section.device_votes(ConfigDraft(text.encode()))))
        return {"confirm_s": None}

    def remove(self, path: str) -> None:
        self.removed.append(path)
        self._step("remove")

    def transaction(self, parts: Any) -> None:
        self._step("transaction")

    # -- the service manager and the clock -------------------------------------------------------------------

    def running_pid(self, _: NodePaths) -> int | None:
        return None if self.daemon is None else 7

    responding_pid = running_pid

    def start(self, _: NodePaths) -> Started:
        self.daemon = self.daemon or self.paths.config.read_bytes()
        return Started(systemd=False, pid=7)

    def stop(self, _: NodePaths) -> None:
        self.daemon = None
        self._step("stop")

    def release_unused_mount_point(self, _: NodePaths) -> None:
        """Do nothing, because this host has no mount."""

    def clean_up_if_killed(self, clean_up: Callable[[], object]) -> Callable[[], None]:
        self.guardian = clean_up
        return lambda: setattr(self, "guardian", None)

    def sleep(self, seconds: float) -> None:
        self.now += max(seconds, 1.0)
        assert self.now < 10 * JOIN_DEADLINE, "the join waits forever"

    def time(self) -> float:
        return self.now

    monotonic = time


@pytest.fixture
def host(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Host:
    made = Host(tmp_path)
    monkeypatch.setattr(join_steps, "time", made)
    monkeypatch.setattr("clusterd.host.waiting.time", made)
    monkeypatch.setattr(join_steps, "service", made)
    monkeypatch.setattr(join_steps, "Client", lambda *_, **__: contextlib.nullcontext(made))
    monkeypatch.setattr(guard, "clean_up_if_killed", made.clean_up_if_killed)
    monkeypatch.setattr(certificate_renewal, "renew_certificates", lambda _: [])
    monkeypatch.setattr(interfaces, "list_addresses", lambda: [InterfaceAddress("eth0", "10.0.0.3", 24)])
    monkeypatch.setattr(socket, "gethostname", lambda: "n3")
    monkeypatch.setattr("os.fsync", lambda _: None)
    return made


# -- checks --------------------------------------------------------------------------------------------------


def test_a_member_with_another_protocol_is_refused(host: Host):
    host.replies["hello"]["join"] += 1
    with pytest.raises(Failed, match="cannot admit"):
        host.attempt()


@pytest.mark.parametrize("site", ["east", None])
def test_a_site_is_sent_if_the_user_has_named_one(host: Host, site: str | None):
    host.attempt(site=site).check()
    assert host.sent["/join/check"].get("site") == site


def test_a_member_that_is_starting_is_contacted_again_but_an_impostor_is_not(host: Host):
    host.failures["hello"] = [Failed("refused"), Denied("unexpected certificate")]
    with pytest.raises(Denied):
        host.attempt()


def test_a_member_that_never_answers_ends_the_attempt(host: Host):
    host.failures["hello"] = [Failed("refused")] * 1000
    with pytest.raises(Failed):
        host.attempt()


def test_the_cluster_receives_all_that_it_has_to_check(host: Host):
    host.now = 100.0
    host.attempt(nodeid=9, own=OWN).check()
    sent = host.sent["/join/check"]
    assert (sent["links"], sent["nodeid"], sent["skew"]) == ({"0": "10.0.0.3"}, 9, 100.0)
    assert (sent["level"], sent["belongings"]) == (LEVEL, OWN.describe())


@pytest.mark.parametrize("force, problems, warnings", [(False, ["name", "clock"], []), (True, ["name"], ["clock"])])
def test_force_overrides_only_the_problems_that_allow_it(host: Host, force: bool, problems: Any, warnings: Any):
    host.replies["/join/check"]["problems"] = [{"message": one, "forced": one == "clock"} for one in ("name", "clock")]
    plan = host.attempt(force=force).check()
    assert (plan.problems, plan.warnings) == (problems, warnings)


def test_a_protected_guest_prevents_even_a_forced_join(host: Host):
    assert len(host.attempt(force=True, own=Belongings(protected=(100,))).check().problems) == 1


def test_a_store_that_cannot_be_quarantined_prevents_even_a_forced_join(host: Host):
    (host.paths.state / "store").symlink_to("another disk")
    assert len(host.attempt(force=True).check().problems) == 1


def test_an_address_given_by_the_user_is_not_replaced(host: Host):
    assert host.attempt({0: LinkAddress("127.0.0.1")}).check().addresses == {0: "127.0.0.1"}


@pytest.mark.parametrize(
    "own, others, found",
    [
        (["10.0.0.3", "10.0.1.3"], ["10.0.0.1", "10.9.9.2", "n4"], "10.0.0.3"),
        (["10.0.0.3", "10.0.0.4"], ["10.0.0.1"], None),  # ambiguous
        (["10.0.0.1"], ["10.0.0.1"], None),  # a member's address
        (["127.0.0.3"], ["127.0.0.1"], None),
        (["fd00::3"], ["fe80::1%eth0", "fd00::1"], "fd00::3"),
    ],
)
def test_an_address_is_chosen_only_if_exactly_one_is_near_the_members(
    monkeypatch: pytest.MonkeyPatch, own: list[str], others: list[str], found: str | None
):
    monkeypatch.setattr(interfaces, "list_addresses", lambda: [InterfaceAddress("eth0", ip, 24) for ip in own])
    assert join_steps.find_address_near(others) == found


def test_probes_are_answered_only_for_the_members_and_their_secret(host: Host, monkeypatch: pytest.MonkeyPatch):
    answered: list[Any] = []
    monkeypatch.setattr(join_steps, "answer_probes", lambda *given: contextlib.nullcontext(answered.extend(given)))
    host.replies["/join/measure"] = {"probes": []}
    attempt = host.attempt()
    attempt.measure_network(attempt.check())
    assert answered == [{0: 5405}, bytes.fromhex(host.sent["/join/measure"]["probe"]), [(0, "10.0.0.1")]]


def test_an_unknown_host_is_no_member_if_the_daemon_does_not_answer():
    def fail(*_: object) -> None:
        raise NoDaemon("it is restarting")

    assert not join_steps.is_member(config_of(ADMITTED), "10.9.9.9", SimpleNamespace(value=fail))  # type: ignore[arg-type]


@pytest.mark.parametrize("address, port", [("10.0.0.1", 8006), ("fd00::1", 443)])
def test_a_printed_address_leads_to_the_member(address: str, port: int):
    assert join_info.decode(join_info.format_member(address, port)) == join_info.JoinInfo(address, port)


# -- joins that succeed --------------------------------------------------------------------------------------


def test_a_joined_host_runs_with_the_clusters_files_and_has_a_vote(host: Host):
    host.join()
    assert (host.daemon, host.votes, host.files["authkey"]) == (ADMITTED.encode(), 1, CLUSTER_KEY)
    assert host.files.keys() == OLD_FILES.keys() and not FileSwap(host.paths).pending
    assert host.guardian is None and host.removed == [f"{JOINING_FOLDER}/n3"]


def test_the_private_key_stays_on_the_host_and_other_users_can_read_no_file(host: Host):
    host.join()
    private, place = host.files["identity.key"], host.paths
    assert host.sent["/join"]["identity"] == authkey.public_half(private).hex() and private.hex() not in str(host.sent)
    modes = [stat.S_IMODE(path.stat().st_mode) for path in (place.identity, place.authkey, place.config)]
    assert modes == [0o600, 0o600, 0o640]


@pytest.mark.parametrize("moment", ["quorate_at", "writable_at"])
def test_the_vote_is_requested_only_when_the_host_is_a_member_and_has_the_files(host: Host, moment: str):
    setattr(host, moment, JOIN_DEADLINE - 1)
    host.join()
    assert host.votes == 1


@pytest.mark.parametrize(
    "step, error",
    [("/join", Conflict("")), ("vote", Conflict("")), ("vote", ConfigRefused("")), ("remove", NotFound(""))],
)
def test_a_join_survives_concurrent_changes(host: Host, step: str, error: Exception):
    host.failures[step] = [error] * 3
    host.join(votes=2)
    assert host.votes == 2


def test_the_quorum_device_has_no_vote_while_the_host_gets_its_own(host: Host):
    """Otherwise, two parts of the cluster could be quorate."""

    def add_device(draft: ConfigDraft) -> None:
        device_section.set_arbiter(draft, {"host": "10.0.0.9"})
        device_section.step_towards(draft, 1)

    host.config = amend.next_version(ADMITTED.encode(), add_device).decode()
    host.join()
    assert host.changes == [(0, 0), (1, 0)]


def test_an_error_after_the_vote_does_not_undo_the_join(host: Host):
    host.failures["transaction"] = [Failed("the store is full")]
    host.join()
    assert host.files["authkey"] == CLUSTER_KEY and "/join/back" not in host.sent
    assert not host.failures["transaction"]


# -- joins that fail -----------------------------------------------------------------------------------------


@pytest.mark.parametrize("daemon", [ALONE, None], ids=["running", "stopped"])
@pytest.mark.parametrize(
    "step, error, raised",
    [
        ("/join", Conflict("another host never finishes"), Conflict),
        ("status", NoDaemon("it has crashed"), Failed),
        ("status", KeyboardInterrupt(), KeyboardInterrupt),
        ("vote", ConfigRefused("quorum would be lost"), ConfigRefused),
    ],
)
def test_a_failed_join_is_rolled_back_on_both_sides(
    host: Host, daemon: bytes | None, step: str, error: BaseException, raised: type[BaseException]
):
    host.daemon, host.failures[step] = daemon, [error] * 1000
    with pytest.raises(raised):
        host.join()
    assert (host.files, host.daemon, host.guardian) == (OLD_FILES, daemon, None)
    assert host.sent["/join/back"] == {"name": "n3", "ticket": host.sent["/join"]["ticket"]}


@pytest.mark.parametrize("moment, reason", [("quorate_at", "no quorum"), ("writable_at", "no files")])
def test_a_join_that_misses_its_deadline_is_rolled_back_even_without_the_member(host: Host, moment: str, reason: str):
    """The host has not requested its vote, so it cannot have one."""
    setattr(host, moment, 2 * JOIN_DEADLINE)
    host.failures["/join/back"] = [Failed("unreachable")] * 1000
    with pytest.raises(Failed, match=reason):
        host.join()
    assert (host.files, host.daemon) == (OLD_FILES, ALONE)


def test_a_host_keeps_its_tree_if_its_guests_have_changed_since_the_checks(host: Host):
    with pytest.raises(Failed, match="have changed"):
        host.join(own=OWN)
    assert (host.files, host.daemon) == (OLD_FILES, ALONE) and "/join/back" in host.sent


def test_a_host_does_not_request_its_vote_without_its_guests(host: Host, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(join_steps, "read_belongings", lambda *_: OWN)
    monkeypatch.setattr(join_steps, "write_guests", lambda *_: host._step("guests"))
    host.failures["guests"] = [Failed("no longer reserved")]
    with pytest.raises(Failed, match="no longer reserved"):
        host.join(own=OWN)
    assert (host.files, host.votes) == (OLD_FILES, 0)


def test_a_host_that_is_not_admitted_keeps_its_daemon_running(host: Host):
    host.failures = {"/join": [Denied("wrong password")], "stop": [AssertionError("the daemon was stopped")]}
    with pytest.raises(Denied):
        host.join()


def test_a_daemon_that_was_stopped_before_any_file_moved_is_restarted(host: Host):
    host.failures["stop"] = [KeyboardInterrupt()]
    with pytest.raises(KeyboardInterrupt):
        host.join()
    assert (host.files, host.daemon) == (OLD_FILES, ALONE)


def test_the_guardian_rolls_back_a_killed_join(host: Host, monkeypatch: pytest.MonkeyPatch):
    def kill() -> None:
        assert host.guardian is not None
        host.guardian()
        left.extend([host.files, host.daemon])
        raise SystemExit

    left: list[Any] = []
    monkeypatch.setattr(host, "status", kill)
    with pytest.raises(SystemExit):
        host.join()
    assert left == [OLD_FILES, ALONE]


def test_a_host_whose_vote_was_granted_without_a_reply_keeps_the_clusters_files(host: Host):
    """The cluster counts on its vote. The member may need a moment to answer, because the ring is changing."""
    host.failures = {"vote": [OutcomeUnknown("no reply")], "/join/back": [Failed("the ring is changing")]}
    host.replies["/join/back"] = {"stays": True}
    host.join()
    assert (host.daemon, host.files["authkey"]) == (ADMITTED.encode(), CLUSTER_KEY) and not FileSwap(host.paths).pending


@pytest.mark.parametrize("errors", [[], [Denied("another certificate")], [Failed("unreachable")] * 1000], ids=len)
def test_a_host_that_may_have_its_vote_keeps_both_sets_of_files(host: Host, errors: list[BaseException]):
    """The daemon decides later, when it reaches the other nodes."""
    host.failures = {"vote": [OutcomeUnknown("no reply")], "/join/back": list(errors)}
    host.replies["/join/back"] = {"stays": False if errors else None}
    with pytest.raises(Failed, match="unknown whether this host is a member"):
        host.join()
    assert (host.files["authkey"], host.files["before-joining/authkey"]) == (CLUSTER_KEY, OLD_FILES["authkey"])


def test_a_vote_in_the_hosts_own_configuration_decides_if_the_member_cannot(host: Host):
    host.replies["/join"]["config"] = ADMITTED.replace("quorum_votes: 0", "quorum_votes: 1")
    host.failures["vote"], host.replies["/join/back"] = [OutcomeUnknown("no reply")], {"stays": None}
    host.join()
    assert host.files["authkey"] == CLUSTER_KEY and not FileSwap(host.paths).pending

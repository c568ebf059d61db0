"""Hosts are admitted with a valid secret, one at a time, and removed if they do not complete their join."""

from __future__ import annotations

import asyncio
import json
import logging
from dataclasses import replace
from typing import Any

import pytest

from cfs.errors import Conflict, NoSpace, NoSuchEntry
from cfs.node_status.service import ValueChanged
from cfs.tree.operations import Operation
from cfs.tree.state import TreeState
from clusterd.auth import password, tokens
from clusterd.auth.rate_limit import FAILURES, FREE_FAILURES, MAX_WAIT, short_digest
from clusterd.config import amend, device_section
from clusterd.config.draft import ConfigDraft
from clusterd.config.schema import ClusterConfig, NodeSelector, load_config
from clusterd.control.codes import JOIN_DEADLINE
from clusterd.control.errors import ConfigRefused
from clusterd.control.requests.files import Part
from clusterd.control.requests.joining import JoiningHost
from clusterd.control.responses.network import ProbeRow, ProbeTarget, TooSlow
from clusterd.paths import JOIN_PASSWORD, JOIN_TOKENS, JOINING_FOLDER, LEAVING_FOLDER
from clusterd.server.admission import known_addresses
from clusterd.server.admission.admission import Admission, Busy, NotAdmitted
from clusterd.server.admission.guesses import FREE_ADDRESSES, KEY, Guesses
from clusterd.server.admission.member_query import StatusValues
from clusterd.server.admission.password_check import PasswordCheck
from clusterd.server.admission.used_codes import UsedCodes
from clusterd.server.handlers.tree_operations import operation_of
from quorum.device.credentials import PATH
from tests.clusterd.config.samples import three
from transport.errors import NoQuorum, OutcomeUnknown, Refused

NOW = 1_800_000_000.0
HP4 = JoiningHost("hp4", {0: "10.0.0.4"}, b"\x04" * 32, version="0.1.0")
TICKET = "7" * 32
TOKEN = tokens.new_token(":".join(["AB"] * 32))


class Cluster:
    """A tree and a configuration that accept every change."""

    version = "0.1.0"
    cluster_key = b"k" * 256
    is_key_exposed = False
    removed: frozenset[int] = frozenset()
    online = frozenset({1, 2, 3})
    first = True
    missing = ""

    def __init__(self) -> None:
        self.state = TreeState()
        self.config: ClusterConfig = load_config(three().encode(), NodeSelector(node="n1"))
        self.rows: list[Any] = []
        self.fails: Exception | None = None
        self.against: list[str] = []
        self.log: list[str] = []
        self._index = 0

    @property
    def revision(self) -> int:
        return self.state.revision

    def objections(self, text: bytes) -> list[str]:
        assert load_config(text, NodeSelector(node="n1")).config_version == self.config.config_version + 1
        return self.against

    def write_log(self, text: str) -> None:
        self.log.append(text)

    async def change(self, conditions: dict[str, int], parts: list[Part]) -> None:
        for path, revision in conditions.items():
            entry = self.state.get(path)
            found = 0 if entry is None else entry.revision
            if found != revision:
                raise Conflict(path, found)
        for part in parts:
            self._index += 1
            operation: Operation = operation_of(part, self._index.to_bytes(16, "big"))
            result = self.state.apply(operation, self._index).result
            assert result.ok, (part, result)

    async def measure(self, targets: list[ProbeTarget], secret: bytes) -> list[ProbeRow]:
        self.measured = (targets, secret)
        return self.rows

    def too_slow(self, round_trips: list[float]) -> TooSlow | None:
        return None

    def token_with(self, round_trips: list[float]) -> float:
        return 0.6

    async def raise_timeouts(self, round_trips: list[float]) -> None:
        self.raised = round_trips, self.names()

    async def configure(self, text: bytes) -> None:
        if self.fails is not None:
            raise self.fails
        self.config = load_config(text, NodeSelector(node="n1"))

    def names(self) -> list[str]:
        return [node.name for node in self.config.transport.nodes.values()]

    def vote(self, node: int) -> None:
        """Give the host its vote, which it requests at the end of its join."""
        text = amend.next_version(self.config.text, lambda draft: amend.set_node(draft, node, "quorum_votes", "1"))
        self.config = load_config(text, NodeSelector(node="n1"))


class World:
    """A cluster, its admission and a clock."""

    def __init__(self) -> None:
        self.cluster = Cluster()
        self.now = 0.0
        self.guesses = 0
        self.values: dict[int, dict[str, bytes]] = {}  # node -> its status values
        self.checks: dict[int, PasswordCheck] = {}
        self.admission = self.another_member()

    def another_member(self) -> Admission:
        log = logging.getLogger("admission")
        return Admission(self.cluster, lambda: self.now, lambda: NOW + self.now, log, self.password_check())

    def password_check(self, own: StatusValues | None = None) -> PasswordCheck:
        """Return the password check of the node with these status values, by default of another node."""
        values = own or self.status_values()

        def set_value(key: str, data: bytes) -> None:
            self.values[values.me][key] = data
            for other in self.checks.values():
                values.loop.call_soon(other.used.on_value_changed, ValueChanged(values.me, key))

        check = self.checks[values.me] = PasswordCheck(
            Guesses(values, lambda: NOW + self.now),
            known_addresses.KnownAddresses(values, lambda _: None),
            UsedCodes(replace(values, set_value=set_value), lambda _, done: done(), wall=lambda: NOW + self.now),
            lambda: self.now,
            lambda: NOW + self.now,
            self.cluster.write_log,
        )
        check.used.publish()
        return check

    def publish(self) -> None:
        """Publish what the daemons publish once a minute."""
        for node, check in self.checks.items():
            self.values[node] |= {KEY: check.guesses.encode(), known_addresses.KEY: check.known.encode()}

    def status_values(self) -> StatusValues:
        """Return another node's access to the status values. All nodes see those of the others."""
        me = len(self.values) + 1
        self.values[me] = {}
        return StatusValues(
            asyncio.get_running_loop(),
            me,
            lambda: dict.fromkeys(self.values, ""),
            self.values[me].__setitem__,
            lambda node, key: self.values[node].get(key, b""),
            logging.getLogger("admission"),
        )

    async def put(self, path: str, data: bytes) -> None:
        folder = path.rpartition("/")[0]
        await self.cluster.change(
            {}, [Part(op="mkdir", path=folder, parents=True), Part(op="put", path=path, data=data)]
        )

    def there(self, path: str) -> bool:
        return self.cluster.state.get(path) is not None


@pytest.fixture
async def world() -> World:
    """A cluster with one token that is valid for ten minutes."""
    made = World()
    await made.put(tokens.token_path(TOKEN), tokens.token_file(NOW + 600, "root"))
    return made


async def test_a_host_with_a_token_becomes_a_node(world: World):
    """The host receives its files, and the token cannot be used again."""
    assert (await world.admission.check("10.0.0.4", TOKEN, HP4))["problems"] == []
    joined = await world.admission.admit("10.0.0.4", TOKEN, HP4, TICKET)
    assert joined["nodeid"] == 4 and "hp4" in joined["config"] and world.cluster.names()[-1] == "hp4"
    assert not world.there(tokens.token_path(TOKEN))
    other = JoiningHost("hp5", {0: "10.0.0.5"}, b"\x05" * 32, version="0.1.0")
    with pytest.raises(NotAdmitted, match="unknown token"):
        await world.admission.admit("10.0.0.5", TOKEN, other, TICKET)


async def test_wrong_secrets_change_nothing_and_cause_a_wait(world: World):
    """After five wrong passwords, even the right one is refused for a minute."""
    await world.put(JOIN_PASSWORD, password.password_file("right"))
    for _ in range(5):
        with pytest.raises(NotAdmitted, match="wrong password"):
            await world.admission.admit("10.0.0.4", "wrong", HP4, TICKET)
    with pytest.raises(NotAdmitted, match="wait 60 s"):
        await world.admission.admit("10.0.0.4", "right", HP4, TICKET)
    assert world.cluster.names() == ["n1", "n2", "n3"]
    world.now = 61.0
    assert (await world.admission.admit("10.0.0.4", "right", HP4, TICKET))["nodeid"] == 4


async def guess(world: World, members: list[Admission], count: int) -> int:
    """Try this many passwords at all members in parallel, each from another address. Return how many were tested."""
    tries = (
        members[number % len(members)].check(f"10.{number // 250}.0.{number % 250}", f"guess {number}", HP4)
        for number in range(world.guesses, world.guesses + count)
    )
    world.guesses += count
    errors = await asyncio.gather(*tries, return_exceptions=True)
    world.publish()
    assert all(isinstance(one, NotAdmitted) for one in errors), errors
    return sum(str(one).startswith("wrong password") for one in errors)


@pytest.mark.slow
async def test_wrong_passwords_are_limited_for_the_whole_cluster(world: World, monkeypatch: pytest.MonkeyPatch):
    """An attacker with many addresses gets no further by asking all members. Tokens still work."""
    await world.put(JOIN_PASSWORD, password.password_file("right"))
    monkeypatch.setattr(password, "matches", lambda secret, _: secret == "right")
    members = [world.admission, *(world.another_member() for _ in range(2))]
    assert FREE_ADDRESSES <= await guess(world, members, 100) <= FREE_ADDRESSES * len(members)
    tested = 0
    for _ in range(23 * 6):
        world.now += 600.0
        tested += await guess(world, members, 3)
    assert tested <= 40 * len(members)  # in a day
    with pytest.raises(
        NotAdmitted, match=r"too many wrong passwords in this cluster: wait \d+ s, or use a one-time token"
    ):
        await world.another_member().check("10.0.0.4", "right", HP4)
    await world.put(tokens.token_path(TOKEN), tokens.token_file(NOW + world.now + 600, "root"))
    assert (await world.admission.check("10.0.0.4", TOKEN, HP4))["problems"] == []
    world.now += MAX_WAIT
    assert (await world.another_member().check("10.0.0.4", "right", HP4))["problems"] == []
    assert 1 <= len(world.cluster.log) <= len(members) and "from 10 addresses, the last" in world.cluster.log[0]


async def test_a_repeated_wrong_password_counts_once(world: World):
    """A host that keeps sending an old password does not make others at its address wait."""
    await world.put(JOIN_PASSWORD, password.password_file("right"))
    for _ in range(5 * FREE_FAILURES):
        world.now += 61.0
        with pytest.raises(NotAdmitted, match="wrong password"):
            await world.admission.check("10.0.0.66", "the old one", HP4)
    assert (await world.admission.check("10.0.0.66", "right", HP4))["problems"] == []


@pytest.mark.parametrize("count", [[], "x", [99, 4e9], [99, "nan"], [99, "-inf"]])
async def test_a_damaged_count_locks_nobody_out(world: World, count: Any):
    """A damaged count, or one from a clock that was ahead, is ignored."""
    await world.put(JOIN_PASSWORD, password.password_file("right"))
    rows = {short_digest(f"10.0.0.{number}"): count for number in range(30)}
    world.values[99] = {KEY: json.dumps({"addresses": rows, "known": {}, "codes": {}}).encode()}
    assert (await world.admission.check("10.0.0.4", "right", HP4))["problems"] == []


async def test_only_the_right_password_learns_that_a_node_has_no_quorum(world: World):
    await world.put(JOIN_PASSWORD, password.password_file("right"))
    world.cluster.missing = "1 of 3 votes, 2 needed"
    with pytest.raises(NotAdmitted, match="wrong password"):
        await world.admission.check("10.0.0.4", "wrong", HP4)
    with pytest.raises(NoQuorum, match="n1 is not quorate"):
        await world.admission.measure("10.0.0.4", "right", HP4, b"p" * 16)


async def test_wrong_passwords_are_limited_while_the_store_is_full(world: World, monkeypatch: pytest.MonkeyPatch):
    """The count does not depend on the store."""
    await world.put(JOIN_PASSWORD, password.password_file("right"))

    async def fail(*_: object) -> None:
        raise NoSpace("the store is full")

    monkeypatch.setattr(world.cluster, "change", fail)
    for number in range(FAILURES):
        with pytest.raises(NotAdmitted, match="wrong password"):
            await world.admission.check("10.0.0.4", f"wrong {number}", HP4)
    with pytest.raises(NotAdmitted, match="wait 60 s"):
        await world.admission.check("10.0.0.4", "right", HP4)


async def test_a_valid_token_never_waits(world: World):
    """A valid token is accepted even if other hosts in the same network have used wrong secrets."""
    await world.put(JOIN_PASSWORD, password.password_file("right"))
    for wrong in ("wrong", tokens.new_token("AB" * 32)) * 3:
        with pytest.raises(NotAdmitted):
            await world.admission.check("fd00::66", wrong, HP4)
    with pytest.raises(NotAdmitted, match="wait 60 s"):
        await world.admission.check("fd00::4", "right", HP4)
    assert (await world.admission.check("fd00::4", TOKEN, HP4))["problems"] == []


async def test_concurrent_attempts_count_like_sequential_ones(world: World, monkeypatch: pytest.MonkeyPatch):
    """Concurrent attempts with wrong passwords are limited like sequential ones."""
    await world.put(JOIN_PASSWORD, password.password_file("right"))
    tested: list[str] = []
    monkeypatch.setattr(password, "matches", lambda secret, file: bool(tested.append(secret)))
    tries = (world.admission.check("10.0.0.4", f"guess {number}", HP4) for number in range(50))
    ended = await asyncio.gather(*tries, return_exceptions=True)
    assert all(isinstance(one, NotAdmitted) for one in ended)
    assert len(tested) == FAILURES


async def test_a_node_without_quorum_refuses_the_check(world: World):
    """A node without quorum refuses the check. The error contains its name and the missing votes."""
    world.cluster.missing = "1 of 3 votes, 2 needed"
    with pytest.raises(NoQuorum, match="n1 is not quorate and cannot add nodes: 1 of 3 votes, 2 needed"):
        await world.admission.check("10.0.0.4", TOKEN, HP4)


async def test_a_token_expires(world: World):
    """The member that checks a token uses its own clock to decide whether the token has expired."""
    world.now = 601.0
    with pytest.raises(NotAdmitted, match="has expired"):
        await world.admission.check("10.0.0.4", TOKEN, HP4)


async def test_without_a_password_only_tokens_are_accepted(world: World):
    """An empty password does not match a missing one."""
    with pytest.raises(NotAdmitted, match="this cluster has no password"):
        await world.admission.check("10.0.0.4", "", HP4)


async def test_a_host_that_does_not_complete_its_join_is_removed(world: World):
    """A host that does not complete its join in time is removed, and its token becomes valid again."""
    await world.admission.admit("10.0.0.4", TOKEN, HP4, TICKET)
    await world.admission.remove_unfinished_joins()
    world.now = JOIN_DEADLINE - 1
    await world.admission.remove_unfinished_joins()
    assert world.cluster.names()[-1] == "hp4"
    world.now = JOIN_DEADLINE
    await world.admission.remove_unfinished_joins()
    assert world.cluster.names() == ["n1", "n2", "n3"]
    assert world.there(tokens.token_path(TOKEN)) and not world.there(f"{JOINING_FOLDER}/hp4")


async def test_each_attempt_has_its_own_deadline(world: World):
    """A repeated join is not removed because the first attempt was long ago."""
    await world.admission.admit("10.0.0.4", TOKEN, HP4, TICKET)
    await world.admission.remove_unfinished_joins()
    world.now = JOIN_DEADLINE - 1
    await world.admission.admit("10.0.0.4", TOKEN, HP4, "8" * 32)
    await world.admission.remove_unfinished_joins()
    world.now = JOIN_DEADLINE + 1
    await world.admission.remove_unfinished_joins()
    assert world.cluster.names()[-1] == "hp4"


async def test_a_host_with_its_vote_stays(world: World):
    """Once a host has its vote, the record of its join is removed, and its token remains used."""
    await world.admission.admit("10.0.0.4", TOKEN, HP4, TICKET)
    assert world.cluster.config.transport.nodes[4].votes == 0
    world.cluster.vote(4)
    await world.admission.remove_unfinished_joins()
    assert not world.there(f"{JOINING_FOLDER}/hp4") and not world.there(tokens.token_path(TOKEN))
    world.now = JOIN_DEADLINE * 2
    await world.admission.remove_unfinished_joins()
    assert world.cluster.names()[-1] == "hp4"


async def test_a_host_may_remove_its_record_first(world: World, caplog: pytest.LogCaptureFixture):
    """The host and a member both remove the record of a completed join. The later one does not report an error."""
    await world.admission.admit("10.0.0.4", TOKEN, HP4, TICKET)
    world.cluster.vote(4)

    async def change_too_late(conditions: dict[str, int], parts: list[Part]) -> None:
        raise NoSuchEntry(f"{parts[0].path}: no such entry")

    world.cluster.change = change_too_late  # type: ignore[method-assign]
    with caplog.at_level(logging.INFO):
        await world.admission.remove_unfinished_joins()
    assert caplog.messages == []


async def test_a_host_with_its_vote_cannot_cancel(world: World):
    """A host that missed the answer may cancel its join, but it stays a node if it already has its vote."""
    await world.admission.admit("10.0.0.4", TOKEN, HP4, TICKET)
    world.cluster.vote(4)
    assert (await world.admission.cancel_join("hp4", TICKET))["stays"] is True
    assert world.cluster.names()[-1] == "hp4"
    assert (await world.admission.cancel_join("hp4", TICKET))["stays"] is None


async def test_objections_to_the_vote_are_reported_before_the_join(world: World):
    """A host is refused at once if its vote would be refused at the end."""
    world.cluster.against = ["two_node: 1 is for two nodes"]
    with pytest.raises(Refused, match="two_node"):
        await world.admission.admit("10.0.0.4", TOKEN, HP4, TICKET)
    assert world.there(tokens.token_path(TOKEN)) and world.cluster.names() == ["n1", "n2", "n3"]


async def test_joins_and_leaves_are_in_the_cluster_log(world: World):
    """A leaving node's own entries are lost with it, so another member logs its departure."""
    await world.admission.admit("10.0.0.4", TOKEN, HP4, TICKET, by="alice")
    await world.admission.cancel_join("hp4", TICKET)
    await world.put(f"{LEAVING_FOLDER}/n9", b'{"node": 9, "by": "bob from 10.1.1.1"}')
    world.cluster.removed = frozenset({9})
    await world.put(f"{LEAVING_FOLDER}/never", b'{"node": 8, "by": "bob"}')
    await world.put(f"{LEAVING_FOLDER}/twice", b'{"node": 9, "by": "bob"}')
    await world.put(f"{LEAVING_FOLDER}/n2", b'{"node": 2, "by": "bob"}')
    await world.admission.remove_unfinished_joins()
    await world.admission.remove_unfinished_joins()
    assert world.cluster.log == [
        "hp4 (id 4) added from 10.0.0.4 with a one-time token; the host reports the user alice",
        "hp4 (id 4) removed: the host cancelled its join",
        "n9 (id 9) left the cluster; the host reports the user bob from 10.1.1.1",
    ]


async def test_a_host_cancels_its_join_with_its_ticket(world: World):
    """A host can cancel its join only with its own ticket."""
    await world.admission.admit("10.0.0.4", TOKEN, HP4, TICKET)
    with pytest.raises(NotAdmitted):
        await world.admission.cancel_join("hp4", "another")
    assert (await world.admission.cancel_join("hp4", TICKET))["stays"] is False
    assert (await world.admission.cancel_join("hp4", TICKET))["stays"] is None
    assert world.cluster.names() == ["n1", "n2", "n3"]


async def test_a_join_can_be_cancelled_after_all_tokens_were_revoked(world: World):
    """A join can be cancelled even if the folder of its token no longer exists."""
    await world.admission.admit("10.0.0.4", TOKEN, HP4, TICKET)
    await world.cluster.change({}, [Part(op="rm", path=JOIN_TOKENS, recursive=True)])
    assert (await world.admission.cancel_join("hp4", TICKET))["stays"] is False
    assert not world.there(f"{JOINING_FOLDER}/hp4") and not world.there(tokens.token_path(TOKEN))


def remove_node(world: World, node: int) -> None:
    text = amend.next_version(world.cluster.config.text, lambda draft: amend.remove_node(draft, node))
    world.cluster.config = load_config(text, NodeSelector(node="n1"))
    world.admission.on_config_applied()


async def test_the_removal_of_a_node_revokes_the_tokens_before_their_files_are_deleted(world: World):
    remove_node(world, 3)
    with pytest.raises(NotAdmitted):
        await world.admission.admit("10.0.0.4", TOKEN, HP4, TICKET)
    await world.put(tokens.token_path(TOKEN), tokens.token_file(NOW + 600, "root"))
    assert (await world.admission.admit("10.0.0.4", TOKEN, HP4, TICKET))["nodeid"]


@pytest.mark.parametrize("event", ["expired", "revoked", "joined", "joined and removed"])
async def test_a_join_record_does_not_keep_a_token_alive(world: World, event: str):
    await world.admission.admit("10.0.0.4", TOKEN, HP4, TICKET)
    if event == "expired":
        world.now += 600
    elif event == "revoked":
        await world.cluster.change({}, [Part(op="rm", path=JOIN_TOKENS, recursive=True)])
    else:
        world.cluster.vote(4)
        world.admission.on_config_applied()
    if event == "joined and removed":
        remove_node(world, 4)
    with pytest.raises(NotAdmitted):
        await world.admission.check("10.0.0.4", TOKEN, HP4)
    await world.admission.cancel_join("hp4", TICKET)
    assert not world.there(tokens.token_path(TOKEN))


async def test_a_planted_join_record_writes_no_file(world: World):
    """Otherwise, a node could add an API token a minute after its removal."""
    token = {"path": "priv/planted", "data": "x"}
    record = {"identity": "", "nodeid": 9, "ticket": "", "token": token}
    await world.put(f"{JOINING_FOLDER}/hp9", json.dumps(record).encode())
    await world.put(tokens.used_path("priv/planted"), tokens.token_file(NOW + 600, "root"))
    for world.now in (0.0, JOIN_DEADLINE):
        await world.admission.remove_unfinished_joins()
    assert not world.there(f"{JOINING_FOLDER}/hp9") and not world.there("priv/planted")


async def test_an_interrupted_join_can_be_repeated_with_the_same_token(world: World):
    """The host can repeat its join even if it has a new identity key by then."""
    await world.admission.admit("10.0.0.4", TOKEN, HP4, TICKET)
    again = JoiningHost("hp4", {0: "10.0.0.4"}, b"\x44" * 32, version="0.1.0")
    assert (await world.admission.check("10.0.0.4", TOKEN, again))["problems"] == []
    assert (await world.admission.admit("10.0.0.4", TOKEN, again, TICKET))["nodeid"] == 4
    assert world.cluster.config.transport.nodes[4].identity == b"\x44" * 32


async def test_hosts_join_one_at_a_time(world: World):
    """A second host must wait, because two incomplete joins could result in two quorate partitions."""
    await world.put(JOIN_PASSWORD, password.password_file("p"))
    await world.admission.admit("10.0.0.4", "p", HP4, TICKET)
    with pytest.raises(Busy, match="hp4 is currently joining"):
        await world.admission.admit(
            "10.0.0.5", "p", JoiningHost("hp5", {0: "10.0.0.5"}, b"\x05" * 32, version="0.1.0"), TICKET
        )


async def test_of_two_hosts_admitted_at_once_one_waits(world: World, monkeypatch: pytest.MonkeyPatch):
    """If two members admit hosts at the same time, the host with the older record continues."""
    await world.put(JOIN_PASSWORD, password.password_file("p"))
    both, change = asyncio.Barrier(2), world.cluster.change

    async def later(conditions: dict[str, int], parts: list[Part]) -> None:
        if parts[0].op == "mkdir":
            await both.wait()
        await change(conditions, parts)

    monkeypatch.setattr(world.cluster, "change", later)
    another = world.another_member()
    hp5 = JoiningHost("hp5", {0: "10.0.0.5"}, b"\x05" * 32, version="0.1.0")
    first, second = world.admission.admit("10.0.0.4", "p", HP4, TICKET), another.admit("10.0.0.5", "p", hp5, TICKET)
    done = await asyncio.gather(first, second, return_exceptions=True)
    assert sorted(type(one).__name__ for one in done) == ["Busy", "dict"]
    assert len(world.cluster.names()) == 4


async def test_a_refused_change_leaves_no_traces(world: World):
    """If the change is refused, the record of the join is removed, and the token is valid again."""
    world.cluster.fails = ConfigRefused("n2: no", ("n2: no",))
    with pytest.raises(ConfigRefused):
        await world.admission.admit("10.0.0.4", TOKEN, HP4, TICKET)
    assert world.there(tokens.token_path(TOKEN)) and not world.there(f"{JOINING_FOLDER}/hp4")


async def test_a_change_with_unknown_outcome_is_cleaned_up(world: World):
    """The record of the join is kept, so that the node can be removed if it was configured."""
    world.cluster.fails = OutcomeUnknown("the ring changed")
    with pytest.raises(OutcomeUnknown):
        await world.admission.admit("10.0.0.4", TOKEN, HP4, TICKET)
    assert world.there(f"{JOINING_FOLDER}/hp4")
    world.cluster.fails = None
    world.now = 1.0
    await world.admission.remove_unfinished_joins()
    world.now = JOIN_DEADLINE + 1
    await world.admission.remove_unfinished_joins()
    assert world.there(tokens.token_path(TOKEN)) and not world.there(f"{JOINING_FOLDER}/hp4")


async def test_some_problems_can_be_overridden(world: World):
    """A host that has guests but does not describe them joins without them with --force."""
    with_guests = JoiningHost("hp4", {0: "10.0.0.4"}, b"\x04" * 32, version="0.1.0", guests=(100,))
    with pytest.raises(Refused, match="hp4 has guests"):
        await world.admission.admit("10.0.0.4", TOKEN, with_guests, TICKET)
    assert (await world.admission.admit("10.0.0.4", TOKEN, with_guests, TICKET, force=True))["nodeid"] == 4


async def test_paths_to_a_host_are_measured_before_it_is_admitted(world: World):
    """The probes go to the cluster's ports. A valid secret is required."""
    await world.admission.measure("10.0.0.4", TOKEN, HP4, b"p" * 16)
    assert world.cluster.measured == ([{"name": "hp4", "address": "10.0.0.4", "port": 5405, "link": 0}], b"p" * 16)
    with pytest.raises(NotAdmitted):
        await world.admission.measure("10.0.0.4", "no", HP4, b"p" * 16)


async def test_the_timeouts_are_raised_before_a_far_host_is_listed(world: World):
    world.cluster.rows, before = [{"latency_s": 0.3}, {"latency_s": None}], world.cluster.names()
    await world.admission.measure("10.0.0.4", TOKEN, HP4, b"p" * 16)
    await world.admission.admit("10.0.0.4", TOKEN, HP4, TICKET)
    assert world.cluster.raised == ([0.3], before)


async def test_the_tree_contains_no_secrets(world: World):
    """A copy of the tree does not help anyone to join the cluster."""
    await world.admission.admit("10.0.0.4", TOKEN, HP4, TICKET)
    content: list[Any] = [bytes(entry.data) for entry in world.cluster.state.page("", True, "", 100)]
    assert not any(TICKET.encode() in data or TOKEN.encode() in data for data in content)
    assert json.loads(content[-1])["nodeid"] == 4


async def with_device(world: World) -> None:
    """Let the cluster have two nodes and a quorum device with one vote."""

    def edit(draft: ConfigDraft) -> None:
        amend.remove_node(draft, 3)
        device_section.set_arbiter(draft, {"host": "10.0.0.9"})
        device_section.step_towards(draft, 1)

    world.cluster.config = load_config(amend.next_version(world.cluster.config.text, edit), NodeSelector(node="n1"))
    world.cluster.online = frozenset({1, 2})


async def test_a_host_joins_beside_a_quorum_device(world: World) -> None:
    """The device keeps its vote until the host requests its own (V16)."""
    await with_device(world)
    assert (await world.admission.check("10.0.0.4", TOKEN, HP4))["problems"] == []
    await world.admission.admit("10.0.0.4", TOKEN, HP4, TICKET)
    assert world.cluster.names() == ["n1", "n2", "hp4"]
    assert device_section.device_votes(ConfigDraft(world.cluster.config.text)) == 1


async def test_no_host_joins_while_the_devices_vote_is_needed(world: World) -> None:
    """Two parts could be quorate if nodes' votes changed while the device has one."""
    await with_device(world)
    world.cluster.against = ["2 of 2 votes needed, but 1 present: quorum would be lost"]
    with pytest.raises(Refused, match="start the missing nodes, or remove them with `clusterctl node remove`"):
        await world.admission.admit("10.0.0.4", TOKEN, HP4, TICKET)
    assert world.cluster.names() == ["n1", "n2"]


async def test_a_joining_host_is_listed_with_the_arbiters_key(world: World) -> None:
    """The host gets the key with the tree. If it does not become a node, the members replace the key."""
    await world.put(PATH, b"Node: " + b"01" * 32 + b"\nkey")
    await world.admission.admit("10.0.0.4", TOKEN, HP4, TICKET)
    entry = world.cluster.state.get(PATH)
    assert entry is not None and bytes(entry.data) == b"Node: %s\nNode: %s\nkey" % (b"04" * 32, b"01" * 32)

"""A join cannot use another host's token, replace a node, or undo a concurrent change."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable
from dataclasses import replace

import pytest

from cfs.errors import Conflict
from clusterd.auth import tokens
from clusterd.auth.rate_limit import FAILURES
from clusterd.config import device_section
from clusterd.config.draft import ConfigDraft
from clusterd.control.codes import JOIN_DEADLINE
from clusterd.control.errors import ConfigRefused
from clusterd.control.requests.files import Part
from clusterd.control.requests.joining import JoiningHost
from clusterd.paths import JOINING_FOLDER, LEAVING_FOLDER
from clusterd.server.admission.admission import Busy, NotAdmitted
from clusterd.server.admission.checks import CLOCK_LIMIT, check_host, choose_id
from clusterd.server.admission.device_votes import IDLE_TIMEOUT
from quorum.device.credentials import PATH as DEVICE_CREDENTIALS
from tests.clusterd.config.samples import BASE, config_of, identity, node, nodelist, three
from tests.clusterd.server.admission.test_admission import HP4, NOW, TICKET, TOKEN, World, with_device
from tests.clusterd.server.admission.test_device_votes import World as DeviceWorld
from transport.errors import Refused
from transport.ids import MAX_RING_MEMBERS

HP5 = JoiningHost("hp5", {0: "10.0.0.5"}, b"\x05" * 32, version="0.1.0")
SECOND_TOKEN, UNKNOWN_TOKEN = tokens.new_token("AB" * 32), tokens.new_token("AB" * 32)
RECORD = f"{JOINING_FOLDER}/hp4"


@pytest.fixture
async def world() -> World:
    """A cluster with two valid tokens."""
    made = World()
    for token in (TOKEN, SECOND_TOKEN):
        await made.put(tokens.token_path(token), tokens.token_file(NOW + 600, "root"))
    return made


async def admit(world: World, host: JoiningHost = HP4, token: str = TOKEN, force: bool = False) -> None:
    await world.admission.admit("10.0.0.4", token, host, TICKET, force=force)


async def pass_deadline(world: World) -> None:
    await world.admission.remove_unfinished_joins()
    world.now += JOIN_DEADLINE
    await world.admission.remove_unfinished_joins()


def before_next_change(world: World, concurrent: Callable[[], Awaitable[None]]) -> None:
    """Let another change of the tree overtake the next one."""

    async def change(conditions: dict[str, int], parts: list[Part]) -> None:
        del world.cluster.change
        await concurrent()
        await world.cluster.change(conditions, parts)

    world.cluster.change = change  # type: ignore[method-assign]


# -- tokens --------------------------------------------------------------------------------------------------


async def test_the_name_of_a_joining_host_does_not_replace_its_token(world: World):
    await admit(world)
    with pytest.raises(NotAdmitted):
        await admit(world, token=UNKNOWN_TOKEN)


async def test_wrong_tokens_make_their_address_wait(world: World):
    for reason in ["unknown token"] * FAILURES + ["too many"]:
        with pytest.raises(NotAdmitted, match=reason):
            await admit(world, token=UNKNOWN_TOKEN)


async def test_a_token_that_is_revoked_during_the_admission_admits_nobody(world: World):
    before_next_change(world, lambda: world.cluster.change({}, [Part(op="rm", path=tokens.token_path(TOKEN))]))
    with pytest.raises(Conflict):
        await admit(world)
    assert "hp4" not in world.cluster.names()


async def test_a_token_admits_only_one_of_two_hosts_that_send_it_at_once(world: World):
    """The second host has been authenticated, and waits for its turn until the first one is a node."""
    configure = world.cluster.configure

    async def configure_and_vote(text: bytes) -> None:
        await configure(text)
        world.cluster.vote(4)

    world.cluster.configure = configure_and_vote  # type: ignore[method-assign]
    before_next_change(world, lambda: asyncio.sleep(0))
    first, second = await asyncio.gather(admit(world), admit(world, HP5), return_exceptions=True)
    assert first is None and isinstance(second, NotAdmitted)


async def test_a_host_that_has_to_wait_keeps_its_token_untouched(world: World):
    """It repeats its request several times a second, which must not cause writes."""
    await admit(world)
    before = world.cluster.state.revision
    with pytest.raises(Busy):
        await admit(world, HP5, SECOND_TOKEN)
    assert world.cluster.state.revision == before


@pytest.mark.parametrize(
    "file, expired",
    [
        (tokens.token_file(NOW + 0.5, "root"), False),
        (tokens.token_file(NOW + tokens.MAX_TTL + 60, "a node whose clock is ahead"), False),
        (tokens.token_file(NOW, "root"), True),
        (tokens.token_file(NOW + 365 * 86400, "a node with a wrong clock"), True),
        *((file, True) for file in (b"", b"[]", b"{}", b'{"expires": NaN}')),
    ],
)
def test_a_token_is_valid_only_with_a_plausible_end_in_the_future(file: bytes, expired: bool):
    assert tokens.expired(file, NOW) is expired


def test_the_file_of_a_token_depends_only_on_its_secret_and_does_not_reveal_it():
    secret = TOKEN.partition(".")[0]
    assert tokens.token_path(f"{secret}.{tokens.fingerprint_part('CD' * 32)}") == tokens.token_path(TOKEN)
    assert secret not in tokens.token_path(TOKEN)


def test_only_the_first_part_of_a_token_is_a_partial_token():
    texts = ["GAD2O2ETMM54NXG2NWZSZD6BVY", TOKEN, "copper-kettle-41"]
    assert [tokens.is_partial_token(text) for text in texts] == [True, False, False]


# -- nodes and other joins -----------------------------------------------------------------------------------


@pytest.mark.parametrize("state", ["online", "voting"])
async def test_a_repeated_join_does_not_replace_a_host_that_is_online_or_has_its_vote(world: World, state: str):
    await admit(world)
    if state == "online":
        world.cluster.online |= {4}
    else:
        world.cluster.vote(4)
    again = replace(HP4, identity=b"\x44" * 32)
    assert (await world.admission.check("10.0.0.4", SECOND_TOKEN, again))["problems"]
    with pytest.raises(Refused, match="the name hp4"):
        await admit(world, again, SECOND_TOKEN)
    assert world.cluster.config.transport.nodes[4].identity == HP4.identity


async def test_an_old_record_does_not_remove_another_node_with_the_same_id(world: World):
    """The id was given to another host in the meantime, which has no vote either."""
    await admit(world)
    await world.put(RECORD, json.dumps({"identity": identity(9), "nodeid": 4, "ticket": "", "token": None}).encode())
    await pass_deadline(world)
    assert "hp4" in world.cluster.names() and not world.there(RECORD)


@pytest.mark.parametrize("folder", [JOINING_FOLDER, LEAVING_FOLDER])
@pytest.mark.parametrize("data", [b"", b"[]", b'{"nodeid": 1, "node": 1}'])
async def test_a_damaged_record_is_removed_without_any_other_effect(world: World, folder: str, data: bytes):
    await world.put(f"{folder}/n1", data)
    await pass_deadline(world)
    assert not world.there(f"{folder}/n1")
    assert world.cluster.names() == ["n1", "n2", "n3"] and world.cluster.log == []


async def test_a_node_that_is_still_leaving_does_not_hide_one_that_has_left(world: World):
    await world.put(f"{LEAVING_FOLDER}/n2", b'{"node": 2, "by": "bob"}')
    await world.put(f"{LEAVING_FOLDER}/n9", b'{"node": 9, "by": "bob"}')
    await world.admission.remove_unfinished_joins()
    assert world.there(f"{LEAVING_FOLDER}/n2") and not world.there(f"{LEAVING_FOLDER}/n9")


async def test_only_the_first_member_removes_unfinished_joins(world: World):
    await admit(world)
    world.cluster.first = False
    await pass_deadline(world)
    assert "hp4" in world.cluster.names()


async def test_a_host_that_cannot_be_removed_yet_keeps_its_record_and_not_its_token(world: World):
    await admit(world)
    world.cluster.fails = ConfigRefused("another change is in progress")
    await pass_deadline(world)
    assert world.there(RECORD) and not world.there(tokens.token_path(TOKEN))


async def test_a_cancellation_waits_for_the_admission_that_it_cancels(world: World):
    """Otherwise it would find no record, and the host would be added afterwards."""
    before_next_change(world, lambda: asyncio.sleep(0))
    _, cancelled = await asyncio.gather(admit(world), world.admission.cancel_join("hp4", TICKET))
    assert cancelled["stays"] is False and "hp4" not in world.cluster.names()


async def test_the_deadline_does_not_interfere_with_a_cancellation(world: World):
    """The later of the two removals waits for the earlier one, and then finds nothing left to do."""
    await admit(world)
    await world.admission.remove_unfinished_joins()
    world.now += JOIN_DEADLINE
    before_next_change(world, lambda: asyncio.sleep(0))
    await asyncio.gather(world.admission.cancel_join("hp4", TICKET), world.admission.remove_unfinished_joins())
    assert "hp4" not in world.cluster.names() and world.there(tokens.token_path(TOKEN))


async def test_a_recent_join_does_not_hide_one_that_is_overdue(world: World):
    await world.put(f"{JOINING_FOLDER}/old", b"")
    await world.admission.remove_unfinished_joins()
    world.now += JOIN_DEADLINE
    await world.put(f"{JOINING_FOLDER}/new", b"")
    await world.admission.remove_unfinished_joins()
    assert world.there(f"{JOINING_FOLDER}/new") and not world.there(f"{JOINING_FOLDER}/old")


@pytest.mark.parametrize("device, votes", [(False, [1, 1, 1, 1]), (True, [1, 1])])
async def test_the_first_change_towards_the_vote_is_tried_in_advance(world: World, device: bool, votes: list[int]):
    """It gives the host one vote or, if there is a quorum device, takes the device's vote away."""
    tried: list[bytes] = []
    world.cluster.objections = lambda text: tried.append(text) or []  # type: ignore[method-assign]
    if device:
        await with_device(world)
    await admit(world, HP4)
    assert [one.votes for one in config_of(tried[0].decode()).transport.nodes.values()] == votes
    assert device_section.device_votes(ConfigDraft(tried[0])) == 0


async def test_the_device_keeps_its_votes_while_a_command_is_still_making_changes():
    """Each change restarts the wait, or the device would get its vote back in the middle of a join."""
    world = DeviceWorld()
    for _ in range(3):
        await world.wait(IDLE_TIMEOUT - 1)
        world.edit(lambda _: None)
    assert world.votes == 1
    await world.wait()
    assert world.votes == 0


async def test_a_join_does_not_bring_back_a_replaced_key_for_the_arbiter(world: World):
    await world.put(DEVICE_CREDENTIALS, b"old key")
    before_next_change(world, lambda: world.put(DEVICE_CREDENTIALS, b"new key"))
    with pytest.raises(Conflict):
        await admit(world)


async def test_a_new_host_does_not_get_the_id_of_a_removed_node(world: World):
    world.cluster.removed = frozenset({4})
    assert (await world.admission.check("10.0.0.4", TOKEN, HP4))["nodeid"] == 5
    assert (await world.admission.admit("10.0.0.4", TOKEN, HP4, TICKET))["nodeid"] == 5


async def test_the_check_reports_which_nodes_are_online(world: World):
    world.cluster.online = frozenset({1, 3})
    assert [one["online"] for one in (await world.admission.check("", TOKEN, HP4))["nodes"]] == [True, False, True]


async def test_a_host_is_warned_only_of_the_guests_that_it_takes_over(world: World):
    await world.put("nodes/hp4/qemu-server/100.conf", b"")
    await world.put("nodes/n1/qemu-server/101.conf", b"")
    (warning,) = (await world.admission.check("10.0.0.4", TOKEN, HP4))["warnings"]
    assert "(100)" in warning


# -- problems of a host --------------------------------------------------------------------------------------


async def test_force_does_not_admit_a_host_with_a_copy_of_a_nodes_key(world: World):
    with pytest.raises(Refused, match="copy of n2"):
        await admit(world, replace(HP4, identity=bytes.fromhex(identity(2))), force=True)


@pytest.mark.parametrize(
    "change, forced",
    [
        ({"guests": (100,)}, [True]),  # the cluster has a guest 100 for this host
        ({"guests": (101,)}, [True]),
        ({"skew": -CLOCK_LIMIT}, [True]),
        ({"version": "1.1.0"}, [False]),
        ({"links": {1: "10.0.1.4", 2: "10.0.2.4"}}, [False] * 3),
    ],
)
def test_only_guests_and_clocks_can_be_overridden(change: dict[str, object], forced: list[bool]):
    problems, _ = check_host(replace(HP4, **change), config_of(three()), (), "0.1.0", known=(100,))  # type: ignore[arg-type]
    assert [problem["forced"] for problem in problems] == forced


def test_a_full_cluster_admits_nobody():
    config = config_of(BASE + nodelist(*(node(10 + number) for number in range(MAX_RING_MEMBERS))), "n10")
    problems, _ = check_host(HP4, config, (), "0.1.0")
    assert ["maximum" in problem["message"] for problem in problems] == [True]


def test_the_first_id_is_used_if_it_is_free():
    assert choose_id(config_of(BASE + nodelist(node(2)), "n2"), None, ()) == 1

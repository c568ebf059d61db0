"""No secret that a removed node has, or that was revoked, leads to a session."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

import pytest

from clusterd.auth.sessions import LIFETIME, MAX_AGE, issue_ticket
from clusterd.control.requests.files import Part
from clusterd.paths import JOIN_PASSWORD, SESSION_SALT
from clusterd.server.admission.login import FINISH_WITHIN
from clusterd.server.admission.password_check import NotAdmitted
from tests.clusterd.server.admission.test_admission import NOW
from tests.clusterd.server.admission.test_login import LoginWorld
from transport.errors import Refused

Change = Callable[[LoginWorld], Awaitable[None]]


@pytest.fixture
async def world() -> LoginWorld:
    return LoginWorld()


async def remove_node(world: LoginWorld) -> None:
    world.cluster.is_key_exposed = True


async def rotate_key(world: LoginWorld) -> None:
    world.cluster.cluster_key, world.cluster.is_key_exposed = b"n" * 256, False


async def replace_salt(world: LoginWorld) -> None:
    await world.put(SESSION_SALT, b"new")


def forge(world: LoginWorld, session: str = "", file: bytes = b"") -> str:
    """Return a ticket of `admin`, as everybody with the present cluster key can make it."""
    return issue_ticket("admin", world.cluster.cluster_key, file, NOW + world.now, session)


async def log_in(world: LoginWorld) -> str:
    return (await world.login.log_in("10.0.0.9", "", world.login.create_link()["secret"]))["ticket"]


@pytest.mark.parametrize("change", [remove_node, rotate_key, replace_salt])
async def test_a_ticket_from_an_earlier_key_is_neither_accepted_nor_renewed(world: LoginWorld, change: Change):
    forged = forge(world)
    assert world.login.identify(forged) is not None
    await change(world)
    assert world.login.identify(forged) is None and world.login.extend(forged) == ""
    with pytest.raises(NotAdmitted):
        world.login.renew(forged)


async def test_the_cluster_key_signs_nothing_while_the_salt_is_not_readable(
    world: LoginWorld, monkeypatch: pytest.MonkeyPatch
):
    def state(_: object) -> None:
        raise Refused("not readable yet")

    monkeypatch.setattr(type(world.cluster), "state", property(state), raising=False)
    with pytest.raises(Refused):
        world.login.identify(forge(world))


async def test_a_login_before_the_new_key_is_valid_on_its_node_until_then(world: LoginWorld):
    """Without quorum, the key is not replaced for a long time."""
    await remove_node(world)
    ticket = await log_in(world)
    assert world.login.identify(ticket) is not None and world.another_node().identify(ticket) is None
    await rotate_key(world)
    assert world.login.identify(ticket) is None


@pytest.mark.parametrize("change", [remove_node, rotate_key])
async def test_links_end_with_the_sessions(world: LoginWorld, change: Change):
    link = world.login.create_link()["secret"]
    await change(world)
    with pytest.raises(NotAdmitted):
        await world.login.log_in("10.0.0.9", "", link)


async def test_renewals_do_not_keep_a_session_beyond_its_greatest_age(world: LoginWorld):
    ticket = await log_in(world)
    while world.now < MAX_AGE - 1:
        world.now = min(world.now + LIFETIME - 1, MAX_AGE - 1)
        renewed = world.login.renew(ticket)
        ticket = renewed["ticket"]
    assert renewed["expires"] == NOW + MAX_AGE
    world.now += 1
    assert world.login.identify(ticket) is None


async def test_a_session_cannot_begin_in_the_future(world: LoginWorld):
    assert world.login.identify(forge(world, f"{int(NOW) + 3600:x}-{0:016x}")) is None


@pytest.mark.parametrize("written, valid", [(-10, True), (30, True), (500, False), (5000, True)])
async def test_a_users_file_that_is_put_back_revives_no_session(world: LoginWorld, written: int, valid: bool):
    """Clocks may differ a little, and a date in the future locks nobody out."""
    ticket = forge(world, file=b"file")
    await world.put(JOIN_PASSWORD, b"")
    await world.cluster.change({}, [Part(op="put", path=JOIN_PASSWORD, data=b"file", mtime=int(NOW + written) * 10**9)])
    world.now = 600
    assert (world.login.identify(ticket) is not None) is valid


async def test_a_session_can_continue_with_a_ticket_for_its_users_new_file(world: LoginWorld):
    """It does so after its user has enabled a second factor."""
    await world.put(JOIN_PASSWORD, b"")
    await world.cluster.change({}, [Part(op="put", path=JOIN_PASSWORD, data=b"file", mtime=int(NOW + 500) * 10**9)])
    world.now = 500
    assert world.login.identify(forge(world, f"{int(NOW):x}-{0:016x}", b"file")) is not None


async def test_an_extended_ticket_outlasts_the_keys_for_a_short_time(world: LoginWorld):
    extended = world.login.extend(await log_in(world))
    for change in (remove_node, replace_salt, rotate_key):
        await change(world)
        assert world.login.identify(extended) is not None
    world.now += FINISH_WITHIN
    assert world.login.identify(extended) is None


async def test_an_extended_ticket_ends_with_a_logout(world: LoginWorld):
    ticket = await log_in(world)
    extended = world.login.extend(ticket)
    world.login.log_out(ticket)
    assert world.login.identify(extended) is None

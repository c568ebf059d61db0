"""A few addresses cannot keep others from logging in, and many addresses cannot guess much."""

from __future__ import annotations

import asyncio

import pytest

from cfs.node_status.values import MAX_VALUE
from clusterd.auth import password
from clusterd.auth.rate_limit import FREE_FAILURES, WINDOW
from clusterd.server.admission import known_addresses
from clusterd.server.admission.guesses import FREE_ADDRESSES, KEY, MAX_COUNTS, Guesses
from clusterd.server.admission.known_addresses import KnownAddresses
from clusterd.server.admission.password_check import MAX_WAITING, NotAdmitted, PasswordCheck
from tests.clusterd.server.admission.test_admission import NOW, World

HOME = "10.0.0.9"


@pytest.fixture(autouse=True)
def hashed(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The passwords that were tested. Only "right" matches."""
    found: list[str] = []
    monkeypatch.setattr(password, "matches", lambda secret, _: found.append(secret) or secret == "right")
    return found


@pytest.fixture
async def world() -> World:
    return World()


async def passes(check: PasswordCheck, address: str, secret: str = "right", user: str = "admin") -> bool:
    try:
        return await check.verify(address, user, b"", secret, "", "")
    except NotAdmitted:
        return False


async def attack(world: World, checks: list[PasswordCheck], addresses: list[str], rounds: int, pause: float) -> None:
    """Send a new password from each address to each node in each round."""
    for _ in range(rounds):
        world.now += pause
        for address in addresses:
            for check in checks:
                world.guesses += 1
                await passes(check, address, f"guess {world.guesses}")
        world.publish()


@pytest.mark.parametrize(
    "addresses",
    [["10.6.6.6"], [f"fd00::{one}" for one in range(12)], [f"10.6.6.{one}" for one in range(FREE_ADDRESSES - 1)]],
)
async def test_a_few_addresses_make_nobody_else_wait(world: World, addresses: list[str]):
    checks = [world.password_check() for _ in range(2)]
    await attack(world, checks, addresses, 12, WINDOW)
    assert await passes(checks[0], HOME)


async def test_one_address_gets_one_guess_an_hour_from_all_nodes(world: World, hashed: list[str]):
    checks = [world.password_check() for _ in range(3)]
    for turn in range(6 * 24):
        await attack(world, [checks[turn % 3]], ["10.6.6.6"], 1, 600)
    assert FREE_FAILURES < len(hashed) <= 3 * (FREE_FAILURES + 24)


async def test_many_addresses_cannot_keep_a_user_from_a_known_address(world: World):
    """The address is known on all nodes, but only for that user."""
    first, second = world.password_check(), world.password_check()
    assert await passes(first, HOME)
    for number in range(FREE_ADDRESSES + 3):
        await attack(world, [first], [f"10.6.{number}.6"], 1, WINDOW)
    assert not await passes(second, "10.0.0.8") and not await passes(second, HOME, user="anna")
    assert await passes(second, HOME)


async def test_guesses_from_a_known_address_are_limited_too(world: World, hashed: list[str]):
    check = world.password_check()
    assert await passes(check, HOME)
    await attack(world, [check], [HOME], 40, WINDOW)
    assert len(hashed) <= FREE_FAILURES + 12


async def test_a_login_does_not_cancel_wrong_passwords(world: World, hashed: list[str]):
    """Otherwise a viewer could guess the password of an administrator without limit."""
    check = world.password_check()
    for _ in range(40):
        await passes(check, HOME, user="anna")
        await attack(world, [check], [HOME], 1, WINDOW)
    assert len(hashed) - hashed.count("right") <= FREE_FAILURES + 12


async def test_an_address_takes_one_place_in_the_queue(world: World, hashed: list[str]):
    """Even a user with a right password cannot occupy it."""
    check = world.password_check()
    flood = [passes(check, "10.6.6.6") for _ in range(100)]
    *answers, _ = await asyncio.gather(*flood, passes(check, HOME, "other"))
    assert hashed.index("other") == 1 and sum(answers) == MAX_WAITING


async def test_a_failure_publishes_nothing(world: World):
    check = world.password_check()
    before = repr(world.values)
    assert not await passes(check, HOME, "wrong") and repr(world.values) == before


async def test_a_count_in_an_unknown_format_makes_nobody_wait(world: World):
    world.values[99] = {KEY: b'{"failures": 99, "time": %d}' % NOW}
    assert await passes(world.password_check(), HOME)


async def test_the_counts_fit_into_a_status_value_and_keep_the_highest(world: World):
    guesses = Guesses(world.status_values(), lambda: NOW + 0.1234567)
    for name in ("persistent", "persistent", *map(str, range(MAX_COUNTS + 1))):
        guesses.count("known", name)
    assert 3 * len(guesses.encode()) <= MAX_VALUE and guesses.total("known", "persistent").failures == 2


async def test_known_addresses_are_limited_and_survive_a_restart(world: World, monkeypatch: pytest.MonkeyPatch):
    most, disk = known_addresses.MAX_USERS, list[bytes]()
    monkeypatch.setattr(known_addresses, "MAX_USERS", 1)
    known = KnownAddresses(world.status_values(), disk.append)
    known.add("bob", HOME)
    for number in range(known_addresses.MAX_PER_USER + 1):
        known.add("anna", f"10.0.1.{number}")
    known = KnownAddresses(world.status_values(), disk.append, disk[-1])
    asked = (("bob", HOME), ("anna", "10.0.1.0"), ("anna", "10.0.1.1"))
    assert [known.is_known(*one) for one in asked] == [False, False, True]
    assert most * len(known.encode()) <= MAX_VALUE

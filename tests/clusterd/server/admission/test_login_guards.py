"""Forged, outdated and damaged credentials identify nobody, and guesses are limited."""

from __future__ import annotations

import asyncio
import json
from typing import Any

import pytest

from cfs.node_status.service import ValueChanged
from clusterd.auth import password, web_users
from clusterd.auth.rate_limit import (
    FAILURES,
    FREE_FAILURES,
    MAX_ADDRESSES,
    MAX_WAIT,
    WINDOW,
    Attempts,
    Failures,
    counted_address,
    counted_network,
)
from clusterd.auth.sessions import LIFETIME, Ticket, issue_ticket
from clusterd.auth.web_users import ApiToken, secret_digest, token_path, user_file, user_path
from clusterd.control.requests.files import Part
from clusterd.paths import JOIN_PASSWORD
from clusterd.server.admission import ended_sessions
from clusterd.server.admission.guesses import FREE_ADDRESSES
from clusterd.server.admission.login import LINK_LIFETIME
from clusterd.server.admission.password_check import NotAdmitted
from tests.clusterd.server.admission.test_admission import NOW
from tests.clusterd.server.admission.test_login import PASSWORD, LoginWorld

ADDRESS = "10.0.0.9"
API_TOKEN = ApiToken(secret_digest("secret"), "viewer", "root", NOW, None)


@pytest.fixture(autouse=True)
def cheap_hashes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(password, "_N", 2)


@pytest.fixture
async def world() -> LoginWorld:
    """A cluster in which `admin` and the viewer `anna` have the same password."""
    made = LoginWorld()
    await made.put(JOIN_PASSWORD, password.password_file(PASSWORD))
    await made.put(user_path("anna"), user_file(PASSWORD, "viewer"))
    return made


async def log_in(world: LoginWorld, user: str = "anna", secret: str = PASSWORD) -> str:
    return (await world.login.log_in(ADDRESS, user, secret))["ticket"]


def changed(file: bytes, **fields: Any) -> bytes:
    return json.dumps(json.loads(file) | fields).encode()


# -- tickets -------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("part, value", [(0, "bob"), (1, f"{int(NOW) + 1:x}"), (2, f"1-{0:016x}"), (3, "A" * 24)])
async def test_no_part_of_a_ticket_can_be_changed(world: LoginWorld, part: int, value: str):
    """The user's name is signed too, so not even a user with an identical file can be impersonated."""
    file = user_file(PASSWORD, "viewer")
    for user in ("anna", "bob"):
        await world.put(user_path(user), file)
    parts = (await log_in(world)).split(":")
    parts[part] = value
    assert world.login.identify(":".join(parts)) is None


async def test_a_forged_ticket_cannot_end_a_session(world: LoginWorld):
    ticket = await log_in(world)
    for forged in (ticket[:-1], "no ticket"):
        assert world.login.log_out(forged) == {"ended": False}
    assert world.login.identify(ticket) is not None


async def test_a_logout_ends_the_session_on_other_nodes(world: LoginWorld):
    ticket, other = await log_in(world), world.another_node()
    world.login.log_out(ticket)
    for node in list(world.values):
        other.on_value_changed(ValueChanged(node, ended_sessions.KEY))
    assert other.identify(ticket) is None


@pytest.mark.parametrize("age, valid", [(-3600, False), (-30, True), (LIFETIME - 1, True), (LIFETIME, False)])
def test_a_ticket_may_come_from_a_clock_that_is_only_slightly_ahead(age: float, valid: bool):
    ticket = Ticket.parse(issue_ticket("anna", b"key", b"file", NOW))
    assert ticket is not None and ticket.is_valid(b"key", b"file", NOW + age) is valid


@pytest.mark.parametrize("text", ["a:1", "a:1:1:x", "a:1:1-z:x", f"a:1:1-{0:016x}:x:y", "a::x", f"a:{1:020x}:x"])
def test_a_malformed_ticket_is_not_parsed(text: str):
    """A session name without a dash would stand for all earlier sessions in the list of ended ones."""
    assert Ticket.parse(text) is None


async def test_a_new_role_ends_the_users_sessions(world: LoginWorld):
    file = user_file(PASSWORD, "viewer")
    await world.put(user_path("anna"), file)
    ticket = await log_in(world)
    await world.put(user_path("anna"), changed(file, role="admin"))
    assert world.login.identify(ticket) is None


async def test_a_removed_user_has_no_session_not_even_one_signed_for_a_missing_file(world: LoginWorld):
    tickets = [await log_in(world), issue_ticket("anna", world.cluster.cluster_key, b"", NOW)]
    await world.cluster.change({}, [Part(op="rm", path=user_path("anna"))])
    assert [world.login.identify(ticket) for ticket in tickets] == [None, None]


@pytest.mark.parametrize("user, role", [("admin", "admin"), ("anna", "viewer")])
async def test_a_login_reports_the_role_and_the_end_of_its_ticket(world: LoginWorld, user: str, role: str):
    answer = await world.login.log_in(ADDRESS, user, PASSWORD)
    assert (answer["role"], answer["expires"]) == (role, NOW + LIFETIME)


async def test_a_name_cannot_lead_to_a_file_in_another_folder(world: LoginWorld):
    name, file = "old/anna", user_file(PASSWORD, "admin")
    await world.put(user_path(name), file)
    await world.put(token_path(name), API_TOKEN.encode())
    assert world.login.identify(f"{name}:secret") is None
    assert world.login.identify(issue_ticket(name, world.cluster.cluster_key, file, NOW)) is None
    with pytest.raises(NotAdmitted):
        await log_in(world, name)


# -- links and API tokens ------------------------------------------------------------------------------------


async def test_a_link_works_only_once(world: LoginWorld):
    link = world.login.create_link()
    assert link["expires"] == NOW + LINK_LIFETIME
    await log_in(world, "", link["secret"])
    with pytest.raises(NotAdmitted):
        await log_in(world, "", link["secret"])


async def test_only_the_latest_links_are_kept(world: LoginWorld):
    oldest, *_, previous, latest = (world.login.create_link()["secret"] for _ in range(100))
    assert await log_in(world, "", previous) and await log_in(world, "", latest)
    with pytest.raises(NotAdmitted):
        await log_in(world, "", oldest)


async def test_wrong_links_make_their_address_wait_except_for_a_valid_one(world: LoginWorld):
    for reason in ["has expired"] * FAILURES + ["too many"]:
        with pytest.raises(NotAdmitted, match=reason):
            await log_in(world, "", "guess")
    assert await log_in(world, "", world.login.create_link()["secret"])


async def test_an_api_token_with_an_unknown_role_identifies_nobody(world: LoginWorld):
    await world.put(token_path("grafana"), changed(API_TOKEN.encode(), role="root"))
    assert world.login.identify("grafana:secret") is None


async def test_the_token_that_was_unused_for_longest_is_forgotten_first(
    world: LoginWorld, monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setattr("clusterd.server.admission.login.MAX_TOKEN_USES", 2)
    for name in "abac":
        await world.put(token_path(name), API_TOKEN.encode())
        world.login.identify(f"{name}:secret")
    assert list(web_users.decode_token_uses(world.login.encode_token_uses())) == ["a", "c"]


# -- passwords -----------------------------------------------------------------------------------------------


def test_equal_passwords_have_different_files():
    assert password.password_file(PASSWORD) != password.password_file(PASSWORD)


@pytest.mark.parametrize("fields", [{"kdf": "argon2"}, {"hash": ""}, {"salt": None}, {"n": 3}, {"n": "many"}])
def test_a_damaged_password_file_matches_nothing(fields: dict[str, Any]):
    assert not password.matches(PASSWORD, changed(password.password_file(PASSWORD), **fields))


@pytest.mark.parametrize("fields", [{"n": 1 << 20}, {"r": 1 << 20}, {"p": 100}, {"n": 0}, {"p": 0}])
def test_a_password_file_cannot_demand_unlimited_work(monkeypatch: pytest.MonkeyPatch, fields: dict[str, int]):
    file = changed(password.password_file(PASSWORD), **fields)
    monkeypatch.setattr("hashlib.scrypt", lambda *_, **__: pytest.fail("the password was hashed"))
    assert not password.matches(PASSWORD, file)


@pytest.mark.parametrize(
    "text, weak",
    [
        ("k7#mk7#m", True),  # four different characters
        ("k7#mPk7#", False),
        ("k7#mPadmin", True),  # five characters besides a common word
        ("k7#mPxadmin", False),
        ("k7#m9876", True),  # a sequence counts as one character, also backwards
        ("k7#mP987", False),
        ("abck7#m123", False),
        ("abc7#m123", True),
        ("k7#mPHP1-lab", True),  # "hp1" must not hide the longer name
        ("k7#mn1n1P", True),
        ("x7#mPqxx", False),  # a name of one letter is ignored
    ],
)
def test_the_limits_of_a_weak_password(text: str, weak: bool):
    assert bool(password.find_weakness(text, ["x", "n1", "hp1", "HP1-lab"])) is weak


# -- guesses -------------------------------------------------------------------------------------------------


async def test_a_password_that_was_wrong_for_one_user_still_works_for_another(world: LoginWorld):
    await world.put(user_path("bob"), user_file("another-kettle-42", "viewer"))
    with pytest.raises(NotAdmitted):
        await log_in(world, "bob")
    assert await log_in(world, "anna")


async def test_an_address_waits_until_the_very_end_and_does_not_queue_behind_others(world: LoginWorld):
    check = world.password_check()
    for _ in range(FAILURES):
        check.count_attempt(ADDRESS)
    world.now += WINDOW - 0.5
    other = asyncio.create_task(check.verify("10.0.0.8", "anna", b"", "guess", "", ""))
    await asyncio.sleep(0)
    with pytest.raises(NotAdmitted):
        await check.verify(ADDRESS, "anna", b"", "guess", "", "")
    assert not other.done()
    await other


async def test_wrong_passwords_on_all_nodes_add_up(world: LoginWorld):
    for number in range(FREE_ADDRESSES):
        with pytest.raises(NotAdmitted, match="wrong user name"):
            await world.another_node().log_in(f"10.0.1.{number}", "anna", "guess")
    world.publish()
    with pytest.raises(NotAdmitted, match="in this cluster"):
        await world.another_node().log_in(ADDRESS, "anna", "third")


async def test_only_the_latest_wrong_passwords_are_remembered(world: LoginWorld, monkeypatch: pytest.MonkeyPatch):
    """A remembered password is refused without being hashed."""
    hashed: list[str] = []
    monkeypatch.setattr("clusterd.server.admission.password_check._MAX_REFUSED", 2)
    monkeypatch.setattr(password, "matches", lambda secret, _: bool(hashed.append(secret)))
    check = world.password_check()
    for number, guess in enumerate("abcbca"):
        assert not await check.verify(f"10.0.0.{number}", "anna", b"", guess, "", "")
    assert hashed == list("abca")


@pytest.mark.parametrize(
    "failures, age, wait",
    [
        (FREE_FAILURES - 1, 0, 0),
        (FREE_FAILURES, 0, 1),
        (FREE_FAILURES + 3, 2, 6),
        (FREE_FAILURES + 3, 9, 0),
        (FREE_FAILURES + 3, -2, 10),  # from a clock that is ahead
        (10_000, 0, MAX_WAIT),
    ],
)
def test_each_wrong_password_doubles_the_wait_up_to_a_limit(failures: int, age: float, wait: float):
    assert Failures(failures, NOW - age).left_at(NOW).wait(NOW) == wait


@pytest.mark.parametrize("hours, left", [(-1, 3), (0.9, 3), (2, 1), (9, 0)])
def test_each_quiet_hour_cancels_one_wrong_password(hours: float, left: int):
    assert Failures(3, NOW).left_at(NOW + hours * MAX_WAIT).failures == left


def test_an_address_waits_again_after_each_further_failure():
    attempts = Attempts()
    for now in (0.0, *[10.0] * (FAILURES - 1), WINDOW):
        assert attempts.wait(ADDRESS, now) == 0
        attempts.failed(ADDRESS, now)
    assert attempts.wait(ADDRESS, WINDOW) == 10.0


def test_an_address_that_keeps_failing_is_not_displaced_by_others():
    attempts = Attempts()
    for number in range(MAX_ADDRESSES):
        attempts.failed(str(number), 0.0)
    for turn in range(FAILURES):
        attempts.failed(ADDRESS, 0.0)
        for number in range(MAX_ADDRESSES // 3):
            attempts.failed(f"{turn} {number}", 0.0)
    assert attempts.wait(ADDRESS, 0.0) == WINDOW


def test_both_halves_of_an_ipv6_network_count_as_one_address():
    assert counted_address("fd00::1") == counted_address("fd00::ffff:0:0:1")


@pytest.mark.parametrize(
    "address, network", [("::ffff:10.1.3.4", "10.1.3.0/24"), ("fd00:1:3:4::5", "fd00:1:3::/48"), ("?", "?")]
)
def test_addresses_are_grouped_by_the_network_of_their_owner(address: str, network: str):
    assert counted_network(address) == network

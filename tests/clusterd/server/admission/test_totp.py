"""The second factor: no door accepts the password alone, a code works once, and wrong codes are limited."""

from __future__ import annotations

import ast
import asyncio
import base64
import json
import logging
from collections.abc import Awaitable, Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from cfs.node_status.service import ValueChanged
from cfs.node_status.values import MAX_VALUE
from clusterd.auth import password, totp
from clusterd.auth.rate_limit import FREE_FAILURES, MAX_WAIT
from clusterd.auth.tokens import token_file, token_path
from clusterd.auth.totp import STEP, Factor
from clusterd.auth.web_users import user_file, user_path
from clusterd.control.errors import CodeRequired
from clusterd.control.requests import OPERATIONS
from clusterd.control.requests.logins import ChangeTotp
from clusterd.paths import JOIN_PASSWORD
from clusterd.server.admission import used_codes
from clusterd.server.admission.join_password import JOIN_TIME
from clusterd.server.admission.member_query import StatusValues
from clusterd.server.admission.password_check import NotAdmitted
from clusterd.server.admission.used_codes import UsedCodes
from tests.clusterd.server.admission.test_admission import HP4, NOW, TICKET, TOKEN
from tests.clusterd.server.admission.test_login import PASSWORD, LoginWorld
from tests.harness.totp import code_of
from transport.errors import QueueFull, Refused

ROOT = Path(__file__).resolve().parents[4]
FACTOR = Factor(base64.b32encode(b"12345678901234567890").decode())
CODE, NEXT = code_of(FACTOR.key, NOW), code_of(FACTOR.key, NOW + STEP)
ADDRESS = "10.0.0.9"


@pytest.fixture
async def world(monkeypatch: pytest.MonkeyPatch) -> LoginWorld:
    """A cluster in which `admin` has a second factor, and the viewer `anna` has none."""
    monkeypatch.setattr(password, "_N", 2)
    made = LoginWorld()
    await made.put(JOIN_PASSWORD, totp.with_factor(password.password_file(PASSWORD), FACTOR))
    await made.put(user_path("anna"), user_file(PASSWORD, "viewer"))
    return made


async def logs_in(world: LoginWorld, code: str, secret: str = PASSWORD, address: str = ADDRESS) -> bool:
    try:
        await world.login.log_in(address, "admin", secret, code)
    except NotAdmitted:
        return False
    return True


async def change(world: LoginWorld, ticket: str, code: str, key: str = "", secret: str = PASSWORD) -> Any:
    return await world.login.change_totp(ChangeTotp(address=ADDRESS, ticket=ticket, secret=secret, code=code, key=key))


# -- codes ---------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("now, code", [(59, "287082"), (1111111109, "081 804"), (20000000000, "353130")])
def test_the_codes_are_those_of_the_standard(now: int, code: str):
    """RFC 6238, appendix B: the last six digits."""
    assert FACTOR.find_step(code, now) == now // STEP


@pytest.mark.parametrize("steps, valid", [(-2, False), (-1, True), (1, True), (2, False)])
def test_a_clock_may_differ_by_one_step(steps: int, valid: bool):
    assert (FACTOR.find_step(CODE, NOW + steps * STEP) is not None) is valid


@pytest.mark.parametrize("damaged", [None, {}, {"key": "!", "step": 0}, {"key": "", "step": 0}])
async def test_a_damaged_factor_admits_nobody(world: LoginWorld, damaged: Any):
    file = json.loads(totp.with_factor(password.password_file(PASSWORD), FACTOR)) | {"totp": damaged}
    await world.put(JOIN_PASSWORD, json.dumps(file).encode())
    assert not await logs_in(world, "") and not await logs_in(world, CODE)


# -- doors ---------------------------------------------------------------------------------------------------


async def remove_factor(world: LoginWorld, code: str) -> Any:
    session = await world.login.log_in(ADDRESS, "", world.login.create_link()["secret"])
    return await change(world, session["ticket"], code)


DOORS: dict[str, Callable[[LoginWorld, str], Awaitable[Any]]] = {
    "web_login": lambda world, code: world.login.log_in(ADDRESS, "admin", PASSWORD, code),
    "web_totp": remove_factor,
    "join_check": lambda world, code: world.admission.check(ADDRESS, PASSWORD, HP4, code),
    "join_measure": lambda world, code: world.admission.measure(ADDRESS, PASSWORD, HP4, b"p" * 16, code),
    "join": lambda world, code: world.admission.admit(ADDRESS, PASSWORD, HP4, TICKET, code=code),
}


@pytest.mark.parametrize("door", DOORS)
async def test_each_door_needs_the_code(world: LoginWorld, door: str):
    for code in ("", "000000"):
        with pytest.raises((NotAdmitted, CodeRequired)):
            await DOORS[door](world, code)
    await DOORS[door](world, CODE)


def test_each_operation_with_a_password_is_a_tested_door():
    """The secrets of probes are random bytes."""
    found = {name for name, one in OPERATIONS.items() if {"secret", "password"} & one.request.model_fields.keys()}
    assert found - {"probe", "probe_listen"} == DOORS.keys()


def test_only_one_function_checks_a_password_from_the_network():
    """The two commands only find out whether a new password is the present one, for a caller who may replace it."""
    found = set()
    for file in (*ROOT.glob("clusterd/**/*.py"), *ROOT.glob("guests/**/*.py")):
        if "password_part" in (text := file.read_text()) or "scrypt(" in text or "password.matches" in text:
            names = {getattr(node, "attr", None) or getattr(node, "id", None) for node in ast.walk(ast.parse(text))}
            if names & {"password_part", "scrypt", "matches"}:
                found.add(str(file.relative_to(ROOT / "clusterd")))
    assert found == {
        "auth/password.py",
        "server/admission/password_check.py",
        "admin/access/accounts.py",
        "admin/cluster/create_steps.py",
    }


def test_a_check_that_knows_no_second_factor_refuses_the_password(world: LoginWorld):
    """Code that checks a password with this function alone cannot bypass the second factor."""
    assert not password.matches(PASSWORD, totp.with_factor(password.password_file(PASSWORD), FACTOR))


@pytest.mark.parametrize("code", ["", "000000"])
async def test_a_refusal_does_not_show_whether_the_password_was_right(world: LoginWorld, code: str):
    errors = set()
    for user, secret in (("admin", PASSWORD), ("admin", "wrong"), ("anna", "wrong"), ("nobody", "wrong")):
        with pytest.raises(NotAdmitted) as error:
            await world.login.log_in(ADDRESS, user, secret, code)
        errors.add(str(error.value))
    assert len(errors) == 1


async def test_the_code_alone_is_not_enough_and_is_not_used_up(world: LoginWorld):
    assert not await logs_in(world, CODE, "wrong") and await logs_in(world, CODE)


# -- once ----------------------------------------------------------------------------------------------------


async def test_a_code_works_once_on_all_nodes_and_voids_earlier_ones(world: LoginWorld):
    other = world.another_node()
    assert await logs_in(world, NEXT)
    for code in (NEXT, CODE):
        assert not await logs_in(world, code)
        with pytest.raises(NotAdmitted):
            await other.log_in(ADDRESS, "admin", PASSWORD, code)


async def test_two_nodes_never_both_accept_a_code(world: LoginWorld):
    first, second = world.password_check().used, world.password_check().used
    assert sum(await asyncio.gather(first.claim("anna", 7), second.claim("anna", 7))) <= 1


async def test_a_used_code_is_on_the_disk_before_it_is_accepted(world: LoginWorld):
    world.values.clear()
    writes: list[tuple[bytes, Callable[[], None]]] = []
    values = replace(world.status_values(), set_value=lambda *_: None)
    claiming = asyncio.create_task(UsedCodes(values, lambda *write: writes.append(write)).claim("anna", 7))
    await asyncio.sleep(0)
    assert not claiming.done()
    writes[0][1]()
    assert await claiming
    assert not await UsedCodes(values, lambda _, done: done(), writes[0][0]).claim("anna", 7)


async def test_a_silent_member_prevents_a_login(world: LoginWorld, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(used_codes, "TIMEOUT", 0.05)
    world.values[99] = {}
    with pytest.raises(Refused, match="did not confirm"):
        await world.login.log_in(ADDRESS, "admin", PASSWORD, CODE)


async def test_the_used_codes_of_many_users_fit_into_a_status_value(world: LoginWorld):
    world.values.clear()
    values = replace(world.status_values(), set_value=lambda _, data: published.append(data))
    published: list[bytes] = []
    saved = {f"{number:032}": [10**7, "a" * 16] for number in range(2 * used_codes.MAX_USERS)}
    assert await UsedCodes(values, lambda _, done: done(), json.dumps(saved).encode()).claim("anna", 10**7 + 1)
    assert MAX_VALUE / 2 < len(published[-1]) <= MAX_VALUE


async def test_a_claim_from_the_far_future_locks_nobody_out(world: LoginWorld):
    world.values[99] = {used_codes.KEY: json.dumps({"admin": [int(NOW), "use"]}).encode()}
    for check in world.checks.values():
        check.used.on_value_changed(ValueChanged(99, used_codes.KEY))
    del world.values[99]
    assert await logs_in(world, CODE)


# -- wrong codes ---------------------------------------------------------------------------------------------


@pytest.mark.parametrize("secret, locked", [(PASSWORD, True), ("wrong", False)])
async def test_only_the_password_can_use_up_the_wrong_codes(world: LoginWorld, secret: str, locked: bool):
    """The limit holds for all addresses and nodes."""
    other = world.another_node()
    for number in range(FREE_FAILURES):
        with pytest.raises(NotAdmitted, match="wrong password or code"):
            await other.log_in(f"10.0.1.{number % 4}", "admin", secret, f"{number:06}")
    world.publish()
    assert await logs_in(world, CODE) is not locked
    assert len(world.cluster.log) == locked
    world.now += MAX_WAIT
    assert await logs_in(world, code_of(FACTOR.key, NOW + world.now))


# -- joining -------------------------------------------------------------------------------------------------


async def test_one_code_lasts_for_one_join(world: LoginWorld):
    for door in ("join_check", "join_check", "join_measure", "join"):
        await DOORS[door](world, CODE)
        world.now += 40
    for door in ("join", "web_login"):
        with pytest.raises(NotAdmitted):
            await DOORS[door](world, CODE)


async def test_one_code_admits_only_one_of_two_concurrent_requests(world: LoginWorld, monkeypatch: pytest.MonkeyPatch):
    configure = world.cluster.configure

    async def slowly(text: bytes) -> None:
        await asyncio.sleep(0)
        await configure(text)

    monkeypatch.setattr(world.cluster, "configure", slowly)
    await DOORS["join_check"](world, CODE)
    done = await asyncio.gather(DOORS["join"](world, CODE), DOORS["join"](world, CODE), return_exceptions=True)
    assert [type(one) for one in done] == [dict, NotAdmitted]


@pytest.mark.parametrize(
    "address, name, secret, later",
    [
        ("10.0.0.8", "hp4", PASSWORD, 0),
        (ADDRESS, "hp5", PASSWORD, 0),
        (ADDRESS, "hp4", "wrong", 0),
        (ADDRESS, "hp4", PASSWORD, JOIN_TIME),
    ],
)
async def test_the_code_of_a_join_serves_no_other(world: LoginWorld, address: str, name: str, secret: str, later: int):
    await DOORS["join_check"](world, CODE)
    world.now += later
    with pytest.raises(NotAdmitted):
        await world.admission.check(address, secret, replace(HP4, name=name), CODE)


async def test_a_join_token_needs_no_code(world: LoginWorld):
    await world.put(token_path(TOKEN), token_file(NOW + 600, "root"))
    assert (await world.admission.admit(ADDRESS, TOKEN, HP4, TICKET))["nodeid"] == 4


# -- one's own factor ----------------------------------------------------------------------------------------


async def test_a_viewer_enables_and_removes_a_factor_and_their_other_sessions_end(world: LoginWorld):
    own, other = [(await world.login.log_in(ADDRESS, "anna", PASSWORD))["ticket"] for _ in range(2)]
    enabled = await change(world, own, CODE, FACTOR.key)
    assert enabled["totp"] and enabled["role"] == "viewer" and world.login.identify(other) is None
    with pytest.raises(NotAdmitted):
        await world.login.log_in(ADDRESS, "anna", PASSWORD, CODE)
    removed = await change(world, enabled["ticket"], NEXT)
    valid = [world.login.identify(one) is not None for one in (other, enabled["ticket"], removed["ticket"])]
    assert valid == [False, False, True] and not removed["totp"]


@pytest.mark.parametrize("cut, secret, code", [(1, PASSWORD, CODE), (0, "wrong", CODE), (0, PASSWORD, "000000")])
async def test_enabling_needs_the_session_the_password_and_a_code(world: LoginWorld, cut: int, secret: str, code: str):
    ticket = (await world.login.log_in(ADDRESS, "anna", PASSWORD))["ticket"]
    with pytest.raises(NotAdmitted):
        await change(world, ticket[: len(ticket) - cut], code, FACTOR.key, secret)
    assert not world.login.renew(ticket)["totp"]


async def test_a_new_factor_cannot_replace_the_present_one(world: LoginWorld):
    ticket, key = (await DOORS["web_login"](world, CODE))["ticket"], totp.new_factor().key
    with pytest.raises(Refused, match="already has a second factor"):
        await change(world, ticket, code_of(key, NOW), key)


async def test_a_node_without_room_for_its_claims_survives_those_of_others() -> None:
    def refuse(key: str, data: bytes) -> None:
        raise QueueFull("no room")

    saved: list[bytes] = []
    log = logging.getLogger("test")
    values = StatusValues(asyncio.get_running_loop(), 1, dict, refuse, lambda *_: b'{"anna":[7,"use"]}', log)
    UsedCodes(values, lambda data, _: saved.append(data)).on_value_changed(ValueChanged(2, used_codes.KEY))
    assert saved == [b'{"anna": [7, "use"]}']

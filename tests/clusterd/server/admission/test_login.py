"""Users of the web interface: passwords, session tickets, API tokens and one-time links."""

from __future__ import annotations

import asyncio
import hashlib
import json

import pytest

from cfs.node_status.values import MAX_VALUE
from clusterd.auth import password, web_users
from clusterd.auth.credentials import WebUser
from clusterd.auth.sessions import LIFETIME
from clusterd.auth.web_users import ApiToken, new_secret, secret_digest, token_path, user_file, user_path
from clusterd.paths import ADMIN_SALT, JOIN_PASSWORD
from clusterd.server.admission.ended_sessions import EndedSessions
from clusterd.server.admission.login import LINK_LIFETIME, MAX_TOKEN_USES, Login
from clusterd.server.admission.password_check import NotAdmitted
from clusterd.server.connections.session import Session
from tests.clusterd.server.admission.test_admission import NOW, World
from transport.errors import Refused

PASSWORD = "copper-kettle-41"


class LoginWorld(World):
    """A cluster whose nodes share a tree and the cluster keys."""

    def __init__(self) -> None:
        super().__init__()
        self.login = self.another_node()

    def another_node(self) -> Login:
        values = self.status_values()
        ended = EndedSessions(values, lambda: NOW + self.now, lambda _: None)
        return Login(self.cluster, self.password_check(values), ended, lambda: NOW + self.now)


@pytest.fixture
async def world() -> LoginWorld:
    """A cluster with a password, the viewer `anna` and an API token."""
    made = LoginWorld()
    await made.put(JOIN_PASSWORD, password.password_file(PASSWORD))
    await made.put(user_path("anna"), user_file("viewing-only-7", "viewer"))
    return made


async def test_the_clusters_password_logs_in_as_admin_on_every_node(world: LoginWorld):
    """A ticket is valid on all nodes, and only until its end."""
    logged_in = await world.login.log_in("10.0.0.9", "admin", PASSWORD)
    assert world.another_node().identify(logged_in["ticket"]) == WebUser("admin", "admin")
    world.now += LIFETIME
    assert world.login.identify(logged_in["ticket"]) is None


async def test_the_last_use_of_a_token_is_published(world: LoginWorld):
    """A wrong secret does not count as a use."""
    secret = new_secret()
    await world.put(token_path("grafana"), ApiToken(secret_digest(secret), "viewer", "root", NOW, None).encode())
    assert world.login.identify("grafana:wrong") is None
    assert web_users.decode_token_uses(world.login.encode_token_uses()) == {}
    assert world.login.identify(f"grafana:{secret}") == WebUser("grafana", "viewer")
    assert web_users.decode_token_uses(world.login.encode_token_uses()) == {"grafana": int(NOW + world.now)}


async def test_the_last_uses_of_many_tokens_fit_into_a_status_value(world: LoginWorld):
    """A program may create a token for each of its runs."""
    secret = new_secret()
    token = ApiToken(secret_digest(secret), "viewer", "root", NOW, None).encode()
    for number in range(MAX_TOKEN_USES + 1):
        name = f"{'x' * 28}{number:04}"
        await world.put(token_path(name), token)
        world.login.identify(f"{name}:{secret}")
    published = world.login.encode_token_uses()
    assert len(published) <= MAX_VALUE and name in web_users.decode_token_uses(published)


async def test_a_named_user_has_their_own_role(world: LoginWorld):
    """The role comes from the user's file, not from the ticket."""
    ticket = (await world.login.log_in("10.0.0.9", "anna", "viewing-only-7"))["ticket"]
    assert world.login.identify(ticket) == WebUser("anna", "viewer")
    assert world.login.identify(ticket.replace("anna", "admin")) is None


@pytest.mark.parametrize("user, secret", [("admin", "wrong"), ("anna", PASSWORD), ("nobody", "x"), ("../admin", "x")])
async def test_a_wrong_password_is_refused_without_saying_which_part_is_wrong(
    world: LoginWorld, user: str, secret: str
):
    with pytest.raises(NotAdmitted, match=r"^wrong user name or password, or a code is missing$"):
        await world.login.log_in("10.0.0.9", user, secret)


@pytest.mark.slow
async def test_five_wrong_passwords_make_their_address_wait(world: LoginWorld):
    for _ in range(5):
        with pytest.raises(NotAdmitted, match="wrong user name"):
            await world.login.log_in("10.0.0.9", "admin", "wrong")
    with pytest.raises(NotAdmitted, match="too many wrong passwords"):
        await world.login.log_in("10.0.0.9", "admin", PASSWORD)
    assert (await world.login.log_in("10.0.0.8", "admin", PASSWORD))["user"] == "admin"


@pytest.mark.slow
async def test_a_new_password_ends_all_sessions(world: LoginWorld):
    ticket = (await world.login.log_in("10.0.0.9", "admin", PASSWORD))["ticket"]
    await world.put(JOIN_PASSWORD, password.password_file("another-kettle-42"))
    assert world.login.identify(ticket) is None


async def test_removing_the_password_revives_no_session():
    """The session began with a link, before there was a password."""
    world = LoginWorld()
    ticket = (await world.login.log_in("10.0.0.9", "", world.login.create_link()["secret"]))["ticket"]
    await world.put(ADMIN_SALT, b"what remains of `clusterctl password`")
    assert world.login.identify(ticket) is None


async def test_a_renewed_ticket_lasts_longer(world: LoginWorld):
    ticket = (await world.login.log_in("10.0.0.9", "admin", PASSWORD))["ticket"]
    world.now += LIFETIME - 1
    renewed = world.login.renew(ticket)["ticket"]
    world.now += 2
    assert world.login.identify(renewed) is not None
    with pytest.raises(NotAdmitted, match="log in again"):
        world.login.renew(ticket)


async def test_a_task_outlives_its_ticket_but_not_a_logout(world: LoginWorld):
    ticket = (await world.login.log_in("10.0.0.9", "admin", PASSWORD))["ticket"]
    task = Session(world.login, ticket, is_task=True)
    page = Session(world.login, ticket)
    assert task.identify() and page.identify()

    world.now += LIFETIME - 1
    renewed = world.login.renew(ticket)["ticket"]
    world.now += 2
    assert (task.has_ended(), page.has_ended()) == (False, True)
    assert Session(world.login, ticket, is_task=True).identify() is None  # it has waited too long in the queue

    world.login.log_out(renewed)
    assert task.has_ended()


async def test_a_link_logs_in_one_browser_for_ten_minutes(world: LoginWorld):
    """It works without a password, and on the node that created it."""
    link = world.login.create_link()["secret"]
    ticket = (await world.login.log_in("10.0.0.9", "", link))["ticket"]
    assert world.login.identify(ticket) == WebUser("admin", "admin")
    late = world.login.create_link()["secret"]
    world.now += LINK_LIFETIME
    for used in (link, late):
        with pytest.raises(NotAdmitted, match="run `clusterctl web` again"):
            await world.login.log_in("10.0.0.9", "", used)


async def test_an_api_token_is_accepted_until_it_expires_or_is_removed(world: LoginWorld):
    secret = new_secret()
    token = ApiToken(secret_digest(secret), "viewer", "root", NOW, NOW + 60)
    await world.put(token_path("grafana"), token.encode())
    assert world.login.identify(f"grafana:{secret}") == WebUser("grafana", "viewer")
    assert world.login.identify("grafana:guess") is None
    world.now += 60
    assert world.login.identify(f"grafana:{secret}") is None


@pytest.mark.parametrize(
    "text", ["", ":", "a:b:c", "admin:zz:x", "admin:ffffffffffffffffff:x", "a" * 500, "\udcff:1:x"]
)
async def test_other_texts_identify_nobody(world: LoginWorld, text: str):
    assert world.login.identify(text) is None


@pytest.mark.parametrize("file", [b"", b"[]", b"{", b'{"role": "root"}', b"[" * 100_000])
async def test_a_damaged_file_identifies_nobody(file: bytes):
    assert web_users.user_role("anna", file) is None
    assert ApiToken.read(file) is None


@pytest.mark.parametrize("field", [{"digest": "\u00e9"}, {"digest": None}, {"created": 10**400}, {"expires": 10**400}])
async def test_a_token_with_a_damaged_field_identifies_nobody(world: LoginWorld, field: dict[str, object]):
    """The daemon checks tokens outside a request, so an exception would end it."""
    token = ApiToken(secret_digest("x"), "viewer", "root", NOW, None)
    await world.put(token_path("grafana"), json.dumps({**token._asdict(), **field}).encode())
    assert world.login.identify("grafana:x") is None


async def test_a_password_that_changes_during_a_login_logs_in_nobody(
    world: LoginWorld, monkeypatch: pytest.MonkeyPatch
):
    """The old password must not lead to a session that is valid with the new one."""
    loop, new = asyncio.get_running_loop(), password.password_file("another-kettle-42")

    def matches(secret: str, file: bytes) -> bool:
        asyncio.run_coroutine_threadsafe(world.put(JOIN_PASSWORD, new), loop).result(5)
        return True

    monkeypatch.setattr(password, "matches", matches)
    ticket = (await world.login.log_in("10.0.0.9", "admin", PASSWORD))["ticket"]
    assert world.login.identify(ticket) is None


async def test_unknown_users_cannot_be_told_by_the_time_of_the_answer(
    world: LoginWorld, monkeypatch: pytest.MonkeyPatch
):
    """Each wrong password is hashed, with the same parameters."""
    hashed: list[int] = []
    monkeypatch.setattr(hashlib, "scrypt", lambda *_, n, **__: (hashed.append(n), b"x")[1])
    for user in ("anna", "nobody", "somebody"):
        with pytest.raises(NotAdmitted):
            await world.login.log_in("10.0.0.9", user, "x")
    assert len(hashed) == 3 and len(set(hashed)) == 1


async def test_nobody_is_refused_while_the_tree_is_not_readable(world: LoginWorld, monkeypatch: pytest.MonkeyPatch):
    """A right password is not counted as wrong, and no session ends. Links work."""

    def state(_: object) -> None:
        raise Refused("not readable yet")

    ticket = (await world.login.log_in("10.0.0.9", "admin", PASSWORD))["ticket"]
    with monkeypatch.context() as unreadable:
        unreadable.setattr(type(world.cluster), "state", property(state), raising=False)
        for _ in range(10):
            with pytest.raises(Refused, match="cannot check secrets now"):
                await world.login.log_in("10.0.0.9", "admin", PASSWORD)
        with pytest.raises(Refused, match="cannot check secrets now"):
            world.login.identify(ticket)
        by_link = (await world.login.log_in("10.0.0.9", "", world.login.create_link()["secret"]))["ticket"]
        assert world.login.identify(by_link) == WebUser("admin", "admin")
    assert world.login.identify(ticket) is not None


@pytest.mark.slow
async def test_an_administrator_needs_a_password_to_log_in(world: LoginWorld):
    """Without a cluster password, no password is right."""
    await world.put(JOIN_PASSWORD, b"")
    for secret in ("", "x"):
        with pytest.raises(NotAdmitted, match="wrong user name"):
            await world.login.log_in("10.0.0.9", "admin", secret)


async def test_a_logout_ends_all_tickets_of_the_session_and_no_other_one(world: LoginWorld):
    """An open page replaces its ticket while the session is used."""
    first = (await world.login.log_in("10.0.0.9", "admin", PASSWORD))["ticket"]
    other = (await world.login.log_in("10.0.0.9", "admin", PASSWORD))["ticket"]
    world.now += 60
    second = world.login.renew(first)["ticket"]
    assert world.login.log_out(second) == {"ended": True}
    assert world.login.identify(first) is None and world.login.identify(second) is None
    assert world.login.identify(other) is not None
    assert world.login.log_out(first) == {"ended": False}
    with pytest.raises(NotAdmitted, match="log in again"):
        world.login.renew(first)


def password_file_of(world: LoginWorld) -> bytes:
    entry = world.cluster.state.get(JOIN_PASSWORD)
    assert entry is not None
    return bytes(entry.data)

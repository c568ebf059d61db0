"""Logs in users of the web interface, and identifies them by their session tickets and API tokens.

The web service forwards every secret to this module and gets no permissions of its own. A user logs in with a password,
or with a one-time link that an administrator has created on the console of this node (`clusterctl web`). Links are kept
in memory, so they need neither a password nor quorum.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Protocol

from cfs.node_status.service import ValueChanged
from clusterd.auth import totp, web_users
from clusterd.auth.credentials import WebUser
from clusterd.auth.password import no_password
from clusterd.auth.sessions import LIFETIME, MAX_AGE, Ticket, issue_ticket, start_of
from clusterd.auth.web_users import ADMIN, ApiToken
from clusterd.control.requests.logins import ChangeTotp
from clusterd.control.responses.cluster import LoggedIn, LoggedOut, WebLink
from clusterd.paths import ADMIN_SALT
from clusterd.server.admission import own_factor, session_keys
from clusterd.server.admission.ended_sessions import EndedSessions
from clusterd.server.admission.password_check import WRONG_CODE, NotAdmitted, PasswordCheck, require_tree
from clusterd.server.admission.session_keys import SessionKeys
from transport.errors import Refused

LINK_LIFETIME = 600.0
"""Seconds for which a one-time link is valid."""
FINISH_WITHIN = 120.0
"""Seconds for which a command stays valid after it has ended all sessions."""
_MAX_LINKS = 16
MAX_TOKEN_USES = 400
"""API tokens whose last use is published. More would not fit into a status value."""
_USE_LINK = "run `clusterctl web` on a node for a link that works without a password"


class Cluster(session_keys.Cluster, own_factor.Cluster, Protocol):
    """The node interface that the login code uses."""


class Login:
    """Checks the credentials of web users. Implements `WebUsers`.

    passwords: checks passwords.
    ended:     the sessions that users have logged out of.
    wall:      returns Unix time.
    """

    def __init__(
        self, cluster: Cluster, passwords: PasswordCheck, ended: EndedSessions, wall: Callable[[], float]
    ) -> None:
        self._cluster = cluster
        self._keys = SessionKeys(cluster)
        self._passwords = passwords
        self._ended = ended
        self._wall = wall
        self._links: dict[str, float] = {}  # digest of the secret -> when the link expires
        self._token_uses: dict[str, int] = {}  # name -> Unix time

    # -- every request ---------------------------------------------------------------------------------------

    def identify(self, credential: str, any_age: bool = False) -> WebUser | None:
        user = self._find_user(credential, any_age)
        if user is None:
            self._require_tree()
        return user

    def _find_user(self, credential: str, any_age: bool = False) -> WebUser | None:
        if (ticket := Ticket.parse(credential)) is not None:
            return self._user_of(ticket, any_age)
        name, colon, secret = credential.partition(":")
        if not colon or not web_users.is_name(name):
            return None
        token = ApiToken.read(self._read(web_users.token_path(name)))
        now = self._wall()
        if token is None or not token.accepts(secret, now):
            return None
        self._token_uses.pop(name, None)  # so that the latest ones are the last ones
        self._token_uses[name] = int(now)
        if len(self._token_uses) > MAX_TOKEN_USES:
            del self._token_uses[next(iter(self._token_uses))]
        return WebUser(name, token.role, is_token=True)

    def encode_token_uses(self) -> bytes:
        """Encode the time of each API token's last use on this node, for the status value TOKEN_USES."""
        return json.dumps(self._token_uses.copy()).encode()

    def _user_of(self, ticket: Ticket, any_age: bool = False) -> WebUser | None:
        if not web_users.is_name(ticket.user):
            return None
        file = self._read_user(ticket.user)
        role = web_users.user_role(ticket.user, file)
        now = self._wall()
        is_finishing = now - ticket.issued < FINISH_WITHIN and ticket.is_valid(self._keys.finishing, file, now)
        is_valid = ticket.is_valid(self._keys.current(), file, ticket.issued if any_age else now)
        if role is None or not (is_finishing or is_valid):
            return None
        if file and self._was_rewritten(ticket, now):
            return None
        if self._ended.has_ended(ticket.user, ticket.session):
            return None
        return WebUser(ticket.user, role)

    def _was_rewritten(self, ticket: Ticket, now: float) -> bool:
        """Return True if the user's file was written after the ticket was issued, for example by a restore."""
        entry = self._cluster.state.get(web_users.user_path(ticket.user))
        written = 0.0 if entry is None else entry.mtime / 1e9
        return written <= now and ticket.was_issued_before(written)  # a wrong clock must not lock the user out

    def extend(self, credential: str) -> str:
        """Issue a session ticket that stays valid for FINISH_WITHIN seconds, even if the cluster key changes.

        Return "" if `credential` is not a valid ticket. The new ticket must not leave the daemon, because a client
        could renew it.
        """
        ticket = Ticket.parse(credential)
        if ticket is None or self._user_of(ticket) is None:
            return ""
        file = self._read_user(ticket.user)
        return issue_ticket(ticket.user, self._keys.finishing, file, self._wall(), ticket.session)

    def _require_tree(self) -> None:
        """Raise Refused while the replicated files are unreadable, because valid credentials would appear invalid."""
        require_tree(lambda: self._cluster.state)

    def _read_user(self, user: str) -> bytes:
        """Return what a user's tickets are bound to: the user's file or, while `admin` has no password, ADMIN_SALT."""
        return self._read(web_users.user_path(user)) or (self._read(ADMIN_SALT) if user == ADMIN else b"")

    def _read(self, path: str) -> bytes:
        """Return a file's content, or b"" if it does not exist or the tree is not readable."""
        try:
            entry = self._cluster.state.get(path)
        except Refused:
            return b""
        return b"" if entry is None else bytes(entry.data)

    # -- logging in ------------------------------------------------------------------------------------------

    async def log_in(self, address: str, user: str, secret: str, code: str = "") -> LoggedIn:
        """Return a session ticket in exchange for a correct password or a valid one-time link.

        address: the address from which the user connected.
        user:    the user's name; "" if the secret comes from a link.
        code:    the user's TOTP code, if they have a second factor.
        Raises NotAdmitted if the login fails. Raises Refused while the stored passwords are not readable.
        """
        if not user:
            expires = self._links.pop(self._link_digest(secret), 0.0)
            if self._wall() < expires:
                return self._issue(ADMIN, self._read_user(ADMIN))
            self._passwords.require_attempt(address)
            self._passwords.count_attempt(address)
            raise NotAdmitted("this link has been used or has expired: run `clusterctl web` again")
        self._require_tree()
        file = self._read(web_users.user_path(user)) if web_users.is_name(user) else b""
        if not await self._passwords.verify(address, user, file or no_password(user), secret, code, _USE_LINK):
            raise NotAdmitted(WRONG_CODE if code else "wrong user name or password, or a code is missing")
        return self._issue(user, file)

    def renew(self, ticket: str) -> LoggedIn:
        """Return a new ticket for a user whose ticket is still valid. Raises NotAdmitted."""
        parsed = Ticket.parse(ticket)
        if parsed is None or self._user_of(parsed) is None:
            raise NotAdmitted("the session has ended: log in again")
        return self._issue(parsed.user, self._read_user(parsed.user), parsed.session)

    async def change_totp(self, asked: ChangeTotp) -> LoggedIn:
        """Enable or remove a user's second factor, and return a new ticket for the current session.

        The user's other sessions end.
        """
        parsed = Ticket.parse(asked.ticket)
        if parsed is None or self._user_of(parsed) is None:
            raise NotAdmitted("the session has ended: log in again")
        file = await own_factor.change_factor(self._cluster, self._passwords, parsed.user, asked, self._wall())
        return self._issue(parsed.user, file, parsed.session)

    def log_out(self, ticket: str) -> LoggedOut:
        """End a ticket's session on all connected nodes. This invalidates all tickets of that session."""
        parsed = Ticket.parse(ticket)
        if parsed is None or self._user_of(parsed) is None:
            return {"ended": False}
        self._ended.end(parsed.user, parsed.session)
        return {"ended": True}

    def on_value_changed(self, event: ValueChanged) -> None:
        """Merge the ended sessions or used TOTP codes that another node has published into this node's lists."""
        self._ended.on_value_changed(event)
        self._passwords.used.on_value_changed(event)

    def _issue(self, user: str, file: bytes, session: str = "") -> LoggedIn:
        """Return a new session ticket.

        file:    the content of the user's file when their credentials were checked. The file may have changed since.
        session: the name of the session to continue; "" for a new session.
        """
        now = self._wall()
        role = web_users.user_role(user, file) or "viewer"
        ticket = issue_ticket(user, self._keys.current(), file, now, session)
        expires = min(now + LIFETIME, start_of(session) + MAX_AGE) if session else now + LIFETIME
        has_totp = totp.read_factor(file) is not None
        return {"ticket": ticket, "user": user, "role": role, "expires": expires, "totp": has_totp}

    def _link_digest(self, secret: str) -> str:
        """Return the digest under which a login link is stored. Changing the cluster key invalidates all links."""
        return web_users.secret_digest(f"{self._keys.local().hex()} {secret}")

    def create_link(self) -> WebLink:
        """Create a secret with which one browser can log in on this node as `admin`."""
        now = self._wall()
        self._links = {digest: expires for digest, expires in self._links.items() if now < expires}
        while len(self._links) >= _MAX_LINKS:
            del self._links[next(iter(self._links))]
        secret = web_users.new_secret()
        self._links[self._link_digest(secret)] = now + LINK_LIFETIME
        return {"secret": secret, "expires": now + LINK_LIFETIME}

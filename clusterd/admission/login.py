"""Logs in users of the web interface, and identifies them by their session tickets and API tokens.

The web service forwards every secret to this module and gets no permissions of its own. A user logs in with a password,
or with a one-time link that an administrator has created on the console of this node (`clusterctl web`). Links are kept
in memory, so they need neither a password nor quorum.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable
from typing import Protocol

from cfs.node_status.service import ValueChanged
from cfs.tree.state import TreeState
from clusterd.admission import web_users
from clusterd.admission.ended_sessions import EndedSessions
from clusterd.admission.password import no_password
from clusterd.admission.password_check import NotAdmitted, PasswordCheck
from clusterd.admission.sessions import LIFETIME, Ticket, issue_ticket
from clusterd.admission.web_users import ADMIN, ApiToken
from clusterd.control.responses.cluster import LoggedIn, LoggedOut, WebLink
from clusterd.control.server.credentials import WebUser
from transport.errors import Refused

LINK_LIFETIME = 600.0
"""Seconds for which a one-time link is valid."""
_MAX_LINKS = 16
MAX_TOKEN_USES = 400
"""API tokens whose last use is published. More would not fit into a status value."""
_USE_LINK = "run `clusterctl web` on a node for a link that works without a password"


class Cluster(Protocol):
    """The parts of a node that logins use. Implemented by clusterd/admission/node_adapter.py."""

    @property
    def state(self) -> TreeState:
        """The current tree. Raises Refused while it is not readable."""
        ...

    def cluster_keys(self) -> Iterable[bytes]:
        """Return the live cluster keys, the current one first. Removed nodes may still have the retired ones."""
        ...


class Login:
    """Checks the secrets of users. Implements `WebUsers`.

    passwords: checks passwords.
    ended:     the sessions that have ended by a logout.
    wall:      returns Unix time.
    """

    def __init__(
        self, cluster: Cluster, passwords: PasswordCheck, ended: EndedSessions, wall: Callable[[], float]
    ) -> None:
        self._cluster = cluster
        self._passwords = passwords
        self._ended = ended
        self._wall = wall
        self._links: dict[str, float] = {}  # digest of the secret -> when the link expires
        self._token_uses: dict[str, int] = {}  # name -> Unix time

    # -- every request ---------------------------------------------------------------------------------------

    def identify(self, credential: str) -> WebUser | None:
        user = self._find_user(credential)
        if user is None:
            self._require_tree()
        return user

    def _find_user(self, credential: str) -> WebUser | None:
        if (ticket := Ticket.parse(credential)) is not None:
            return self._user_of(ticket)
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
        return WebUser(name, token.role)

    def encode_token_uses(self) -> bytes:
        """Encode this node's status value TOKEN_USES."""
        return json.dumps(self._token_uses.copy()).encode()

    def _user_of(self, ticket: Ticket) -> WebUser | None:
        if not web_users.is_name(ticket.user):
            return None
        file = self._read(web_users.user_path(ticket.user))
        role = web_users.user_role(ticket.user, file)
        if role is None or not ticket.is_valid(self._cluster.cluster_keys(), file, self._wall()):
            return None
        if self._ended.has_ended(ticket.user, ticket.session_name):
            return None
        return WebUser(ticket.user, role)

    def _require_tree(self) -> None:
        """Raise Refused while the tree is not readable, because then a valid secret looks like a wrong one."""
        _ = self._cluster.state

    def _read(self, path: str) -> bytes:
        """Return a file's content, or b"" if it does not exist or the tree is not readable."""
        try:
            entry = self._cluster.state.get(path)
        except Refused:
            return b""
        return b"" if entry is None else bytes(entry.data)

    # -- logging in ------------------------------------------------------------------------------------------

    async def log_in(self, address: str, user: str, secret: str) -> LoggedIn:
        """Return a session ticket for a user with the right password, or for the owner of a one-time link.

        address: the address from which the user connected.
        user:    the user's name; "" if the secret comes from a link.
        Raises NotAdmitted, and Refused while passwords are not readable.
        """
        if not user:
            expires = self._links.pop(web_users.secret_digest(secret), 0.0)
            if self._wall() < expires:
                return self._issue(ADMIN, self._read(web_users.user_path(ADMIN)))
            self._passwords.require_attempt(address)
            self._passwords.count_attempt(address)
            raise NotAdmitted("this link has been used or has expired: run `clusterctl web` again")
        self._require_tree()
        file = self._read(web_users.user_path(user)) if web_users.is_name(user) else b""
        if not await self._passwords.is_password(address, secret, file or no_password(user), _USE_LINK):
            raise NotAdmitted("wrong user name or password")
        return self._issue(user, file)

    def renew(self, ticket: str) -> LoggedIn:
        """Return a new ticket for a user whose ticket is still valid. Raises NotAdmitted."""
        parsed = Ticket.parse(ticket)
        if parsed is None or self._user_of(parsed) is None:
            raise NotAdmitted("the session has ended: log in again")
        return self._issue(parsed.user, self._read(web_users.user_path(parsed.user)), parsed.session_name)

    def log_out(self, ticket: str) -> LoggedOut:
        """End the session of a ticket on all connected nodes, with all its other tickets."""
        parsed = Ticket.parse(ticket)
        if parsed is None or self._user_of(parsed) is None:
            return {"ended": False}
        self._ended.end(parsed.user, parsed.session_name)
        return {"ended": True}

    def on_value_changed(self, event: ValueChanged) -> None:
        """Read the list of ended sessions of another node."""
        self._ended.on_value_changed(event)

    def _issue(self, user: str, file: bytes, session: str = "") -> LoggedIn:
        """Return a new ticket.

        file:    the user's file that was checked, which may have changed since.
        session: the name of the session that continues; "" for a new one.
        """
        now = self._wall()
        role = web_users.user_role(user, file) or "viewer"
        key = next(iter(self._cluster.cluster_keys()))
        ticket = issue_ticket(user, key, file, now, session)
        return {"ticket": ticket, "user": user, "role": role, "expires": now + LIFETIME}

    def create_link(self) -> WebLink:
        """Create a secret with which one browser can log in on this node as `admin`."""
        now = self._wall()
        self._links = {digest: expires for digest, expires in self._links.items() if now < expires}
        while len(self._links) >= _MAX_LINKS:
            del self._links[next(iter(self._links))]
        secret = web_users.new_secret()
        self._links[web_users.secret_digest(secret)] = now + LINK_LIFETIME
        return {"secret": secret, "expires": now + LINK_LIFETIME}

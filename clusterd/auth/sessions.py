"""Signs and checks session tickets, so that a user who has logged in on one node is logged in on all nodes.

A ticket has the form `USER:ISSUED:SESSION:SIGNATURE`, where ISSUED is a Unix time in hexadecimal seconds. The signing
key is derived from the cluster key (session_keys.py), so tickets remain valid without quorum and after restarts.

The signature also covers the file that stores the user's password and role. Changing either invalidates the ticket.

Tickets are renewed while a session is in use. All tickets of a session contain the same session name, `START-RANDOM`,
so a logout can invalidate all of them (ended_sessions.py).
"""

from __future__ import annotations

import base64
import hashlib
import hmac
import os
import re
from typing import NamedTuple

LIFETIME = 7200.0
"""Seconds for which a ticket is valid."""
MAX_AGE = 12 * 3600.0
"""Seconds after a login at which its session ends, however often its ticket was renewed."""
_EARLY = 60.0
"""Maximum number of seconds by which the clock of the node that issued a ticket may be ahead."""
_SIGNATURE = 18
_SESSION = re.compile("[0-9a-f]{1,10}(-[0-9a-f]{16})?")


class Ticket(NamedTuple):
    """A session ticket that has not been checked yet.

    issued:  Unix time.
    session: name of the session.
    """

    user: str
    issued: int
    signature: str
    session: str

    @classmethod
    def parse(cls, text: str) -> Ticket | None:
        """Return the parts of a ticket, or None if the text does not have the form of a ticket."""
        parts = text.split(":")
        if len(parts) != 4:
            return None
        user, issued, session, signature = parts
        if not 0 < len(issued) <= 10 or "-" not in session or not _SESSION.fullmatch(session):
            return None
        try:
            return cls(user, int(issued, 16), signature, session)
        except ValueError:
            return None

    def was_issued_before(self, then: float) -> bool:
        """Return True if the ticket was issued before this Unix time, allowing for clock skew between the nodes."""
        return self.issued < then - _EARLY

    def is_valid(self, key: bytes, file: bytes, now: float) -> bool:
        """Return True if the ticket is unexpired and was signed with this key for this password file."""
        if not (-_EARLY <= now - self.issued < LIFETIME and -_EARLY <= now - start_of(self.session) < MAX_AGE):
            return False
        given = self.signature.encode("utf-8", "surrogateescape")
        name = f"{self.user}:{self.issued:x}:{self.session}:"
        return hmac.compare_digest(given, _sign(key, name, file).encode())


def start_of(session: str) -> int:
    """Return the Unix time at which a session began. Raises ValueError if `session` is not a valid session name."""
    if not _SESSION.fullmatch(session):
        raise ValueError(f"{session[:40]!r} is not the name of a session")
    return int(session.partition("-")[0], 16)


def issue_ticket(user: str, key: bytes, file: bytes, now: float, session: str = "") -> str:
    """Return a new session ticket.

    key:     the signing key (see session_keys.py).
    file:    the content of the user's password file, or b"" if there is none.
    session: the name of the session to continue, or "" to start a new session.
    """
    issued = int(now)
    name = f"{user}:{issued:x}:{session or f'{issued:x}-{os.urandom(8).hex()}'}:"
    return f"{name}{_sign(key, name, file)}"


def _sign(key: bytes, name: str, file: bytes) -> str:
    own = hmac.digest(key, b"clusterd web sessions", "sha256")
    text = name.encode("utf-8", "surrogateescape") + hashlib.sha256(file).digest()
    return base64.urlsafe_b64encode(hmac.digest(own, text, "sha256")[:_SIGNATURE]).decode()

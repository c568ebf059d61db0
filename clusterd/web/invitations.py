"""Stores the one-time join tokens that web users have created for new hosts.

A token is visible only to the user who created it, and is deleted when it expires. The cluster itself stores only a
digest of the token.
"""

from __future__ import annotations

import secrets
import time
from dataclasses import dataclass, field

MAX_KEPT = 100


@dataclass(slots=True)
class Invitation:
    """A one-time join token for a new host.

    user:        the user who created the token.
    token:       the token itself, or "" after it has expired.
    expires:     the Unix time at which the token expires.
    address:     this node's address for `clusterctl join`, with the port if it is not the default.
    fingerprint: the fingerprint of this node's certificate.
    join_info:   the string that `clusterctl join-info` prints.
    members:     the ids of the cluster's nodes when the token was created.
    """

    user: str
    token: str = field(repr=False)
    expires: float
    address: str
    fingerprint: str
    join_info: str
    members: frozenset[int]
    id: str = field(default_factory=lambda: secrets.token_urlsafe(12))

    @property
    def command(self) -> str:
        """The command to paste on a new host so that it joins the cluster.

        `echo` is a shell builtin, so the token does not appear in the process list.
        """
        return f"echo {self.token} | clusterctl join {self.address} --token-file -"


class Invitations:
    """Stores invitations, and returns each one only to the user who created it."""

    def __init__(self) -> None:
        self._kept: dict[str, Invitation] = {}

    def add(self, invitation: Invitation) -> None:
        self._delete_expired()
        self._kept[invitation.id] = invitation
        if len(self._kept) > MAX_KEPT:
            del self._kept[next(iter(self._kept))]

    def find(self, ident: str, user: str) -> Invitation | None:
        """Return the invitation with this id, or None if it is unknown to this process or belongs to another user."""
        self._delete_expired()
        found = self._kept.get(ident)
        return found if found is not None and found.user == user else None

    def _delete_expired(self) -> None:
        now = time.time()
        for one in self._kept.values():
            if one.expires <= now:
                one.token = ""

"""Checks the session ticket or API token with which a connection acts for a user, for the life of the connection.

Removing a node or replacing the cluster key ends all sessions. The connection that made this change gets a short grace
period, because its command has further steps, such as replacing the certificates.
"""

from __future__ import annotations

from clusterd.auth.credentials import WebUser, WebUsers
from transport.errors import ClusterError


class Session:
    """The credential of one connection."""

    def __init__(self, users: WebUsers, credential: str) -> None:
        self._users = users
        self._credential = credential
        self._extended = ""
        self._user: WebUser | None = None

    def identify(self) -> WebUser | None:
        """Return the user, or None if the credential is not valid or its role has changed. Raises ClusterError."""
        user = self._users.identify(self._credential)
        if user is None and self._extended:
            user = self._users.identify(self._extended)
        self._user = self._user or user
        return user if user == self._user else None

    def has_ended(self) -> bool:
        """Return True if the credential is certainly no longer valid."""
        try:
            return self.identify() is None
        except ClusterError:
            return False

    def before_change(self) -> None:
        """Obtain a grace period for this connection before it runs an operation that is marked `ends_sessions`."""
        self._extended = self._extended or self._users.extend(self._credential)

    def after_change(self) -> None:
        """Drop the grace period if the credential is still valid, so that later changes can end the session."""
        try:
            if self._extended and self._users.identify(self._credential) is not None:
                self._extended = ""
        except ClusterError:
            return  # it expires by itself

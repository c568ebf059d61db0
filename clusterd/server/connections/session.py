"""Checks the session or API token with which a connection acts for a user, for as long as the connection lasts.

Removing a node or replacing the cluster key ends all sessions. The one connection that has made this change stays valid
for a short time, because its command has further steps, such as replacing the certificates.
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
        """Prepare for an operation that `ends_sessions`."""
        self._extended = self._extended or self._users.extend(self._credential)

    def after_change(self) -> None:
        """Give up the extension unless it is needed now, so that it does not outlast the changes of others."""
        try:
            if self._extended and self._users.identify(self._credential) is not None:
                self._extended = ""
        except ClusterError:
            return  # it expires by itself

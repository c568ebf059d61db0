"""Checks the credential of a connection that acts for a web user, for as long as the connection is open.

The credential is a session ticket or an API token. Removing a node or replacing the cluster key ends all sessions. The
connection that made this change gets a short grace period, because its command has further steps, such as replacing the
certificates.
"""

from __future__ import annotations

from clusterd.auth.credentials import WebUser, WebUsers
from transport.errors import ClusterError


class Session:
    """The credential of one connection.

    is_task: True for the connection of a task, which may copy disks for longer than a ticket is valid. Its ticket must
             be valid at first. After that, everything that ends a session still counts, except for the ticket's age.
    """

    def __init__(self, users: WebUsers, credential: str, is_task: bool = False) -> None:
        self._users = users
        self._is_task = is_task
        self._credential = credential
        self._extended = ""
        self._user: WebUser | None = None

    def identify(self) -> WebUser | None:
        """Return the user who owns the credential.

        Return None if the credential is invalid or the user's role has changed.
        Raises ClusterError if the credential cannot be checked.
        """
        if self._is_task and self._user is not None:
            user = self._users.identify(self._credential, any_age=True)
        else:
            user = self._users.identify(self._credential)
        if user is None and self._extended:
            user = self._users.identify(self._extended)
        self._user = self._user or user
        return user if user == self._user else None

    def has_ended(self) -> bool:
        """Return True if the credential is no longer valid. Return False if it is valid or cannot be checked."""
        try:
            return self.identify() is None
        except ClusterError:
            return False

    def before_change(self) -> None:
        """Keep this connection authorized for a grace period.

        Called before an operation that is marked `ends_sessions`, because it may end all sessions.
        """
        self._extended = self._extended or self._users.extend(self._credential)

    def after_change(self) -> None:
        """Cancel the grace period if the original credential is still valid after the operation.

        This allows later changes to end the session.
        """
        try:
            if self._extended and self._users.identify(self._credential) is not None:
                self._extended = ""
        except ClusterError:
            return  # it expires by itself

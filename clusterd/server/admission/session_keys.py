"""Chooses the key that signs session tickets, so that a removed node cannot sign a ticket.

Only one key is valid at a time. Tickets signed with an earlier cluster key are never accepted, because
they could be renewed under the current key. All sessions therefore end when a node is removed or the
cluster key is replaced.

A member that was offline during a removal still trusts the removed node, and may pass it the new
cluster key. The signing key therefore also depends on a salt, the file SESSION_SALT, which is replaced
whenever the certificate authority is. The offline member receives the new salt only after it has
excluded the removed node. Without a salt file, the signing key depends only on the cluster key.
"""

from __future__ import annotations

import hmac
import os
from typing import Protocol

from cfs.tree.state import TreeState
from clusterd.paths import SESSION_SALT
from transport.errors import Refused


class Cluster(Protocol):
    """The node interface that the login code uses. Implemented by clusterd/server/admission/node_adapter.py."""

    @property
    def state(self) -> TreeState:
        """The current tree. Raises Refused while it is not readable."""
        ...

    @property
    def cluster_key(self) -> bytes: ...

    @property
    def is_key_exposed(self) -> bool:
        """True from the removal of a node until the cluster key has been replaced."""
        ...


class SessionKeys:
    """Derives the keys that sign session tickets.

    finishing: signs the short-lived tickets from `Login.extend`. With such a ticket, a command that ends all sessions
               can still complete its remaining steps.
    """

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._own = os.urandom(32)
        self.finishing = os.urandom(32)

    def local(self) -> bytes:
        """Return a key that only this process has. It changes when a node is removed or the cluster key is replaced."""
        return hmac.digest(self._own, bytes([self._cluster.is_key_exposed]) + self._cluster.cluster_key, "sha256")

    def current(self) -> bytes:
        """Return the key that currently signs session tickets. Normally, all nodes share this key.

        If a removed node may hold the shared key, or the tree is not readable, return the `local` key instead. Logins
        therefore work without quorum.
        """
        if self._cluster.is_key_exposed:
            return self.local()
        try:
            salt = self._cluster.state.get(SESSION_SALT)
        except Refused:
            return self.local()
        key = self._cluster.cluster_key
        return key if salt is None else hmac.digest(key, bytes(salt.data), "sha256")

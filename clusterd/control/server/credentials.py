"""Identifies the clients of the local socket and decides what they may do (docs/promises.md, X3).

The kernel reports the connected process (SO_PEERCRED); the client's own claims are ignored. Root, the daemon's user and
members of one configured group may change the cluster. Every local user may read status and quorum. The rules for
access to files are in cfs/tree/permissions.py.

The web service can act for a user of the web interface, if it sends that user's session ticket or API token in its
hello. The connection then has only the permissions of that user.
"""

from __future__ import annotations

import grp
import os
import pwd
import socket
import struct
from dataclasses import dataclass, field
from typing import Literal, Protocol

from cfs.tree import permissions
from cfs.tree.permissions import Caller
from transport.core import Log

WEB_USER = "clusterd-web"
"""The name of the web service's user."""
SO_PEERGROUPS = 59  # from linux/socket.h, missing in the socket module
_UCRED = struct.Struct("iII")
_MAX_GROUPS = 65536  # NGROUPS_MAX


Role = Literal["viewer", "admin"]


@dataclass(frozen=True, slots=True)
class WebUser:
    """A user of the web interface or the API, who has proven their identity with a ticket or token."""

    name: str
    role: Role


class WebUsers(Protocol):
    """Knows the users of the web interface. Implemented in clusterd/admission/login.py."""

    def identify(self, credential: str) -> WebUser | None:
        """Return the user with this session ticket or API token, or None if it is not valid or no longer valid.

        Raises ClusterError if this cannot be checked now.
        """
        ...


@dataclass(frozen=True, slots=True)
class Peer:
    """The credentials that a client process had when it connected.

    user: the user for whom the process acts, and whose permissions replace its own; None if it acts for itself.
    """

    pid: int
    uid: int
    gid: int
    groups: frozenset[int] = field(default=frozenset())
    user: WebUser | None = None


def peer_of(sock: socket.socket) -> Peer:
    """Return the credentials of the process at the other end of a socket. Raises OSError if it has disconnected."""
    pid, uid, gid = _UCRED.unpack(sock.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _UCRED.size))
    return Peer(pid, uid, gid, _groups(sock))


def _groups(sock: socket.socket) -> frozenset[int]:
    """Return the supplementary groups, or an empty set if the kernel does not report them (Linux before 4.13)."""
    size = 64
    while True:
        try:
            data = sock.getsockopt(socket.SOL_SOCKET, SO_PEERGROUPS, size * 4)
        except OSError:  # ERANGE: more groups than fit
            size *= 16
            if size > _MAX_GROUPS:
                return frozenset()
            continue
        return frozenset(struct.unpack(f"{len(data) // 4}I", data))


@dataclass(frozen=True, slots=True)
class Authority:
    """The users with special permissions.

    uid:   the daemon's user.
    group: gid of the group that may change the cluster, or None.
    web:   uid of the web service, or None. It may forward requests from joining hosts, which authenticate themselves.
    """

    uid: int = field(default_factory=os.geteuid)
    group: int | None = None
    web: int | None = None

    def owner(self, peer: Peer) -> bool:
        """Return True for root, the daemon's user and administrators in the web interface."""
        return peer.uid in (0, self.uid) if peer.user is None else peer.user.role == "admin"

    def may_change(self, peer: Peer) -> bool:
        """Return True if the peer may change the cluster and its files."""
        if self.owner(peer) or peer.user is not None:
            return self.owner(peer)
        return self.group is not None and (peer.gid == self.group or self.group in peer.groups)

    def may_view(self, peer: Peer) -> bool:
        """Return True if the peer may read everything except private files."""
        return peer.user is not None or self.may_change(peer)

    def may_forward(self, peer: Peer) -> bool:
        """Return True if the peer may forward requests from the network."""
        return (peer.user is None and peer.uid == self.web) or self.may_change(peer)

    def may_touch(self, peer: Peer, path: str) -> bool:
        """Return True if the peer may see that this path exists.

        If so, a peer that may change the cluster may also change this path.
        """
        return permissions.may_list(self._caller(peer), path) and not self._is_hidden(peer, path)

    def may_read(self, peer: Peer, path: str) -> bool:
        """Return True if the peer may read this file."""
        return permissions.may_read(self._caller(peer), path) and not self._is_hidden(peer, path)

    def _is_hidden(self, peer: Peer, path: str) -> bool:
        """Return True for keys that only programs need, if the peer is a viewer in the web interface."""
        return peer.user is not None and peer.user.role == "viewer" and permissions.is_key(path)

    def _caller(self, peer: Peer) -> Caller:
        if self.owner(peer):
            return Caller.ADMIN
        return Caller.GROUP if self.may_view(peer) else Caller.OTHER


def read_authority(groups: tuple[str, ...], log: Log) -> Authority:
    """Return a daemon's permission rules.

    groups: names or gids. Members of the first group that exists may change the cluster.
    """
    return Authority(group=_gid(groups, log), web=_uid(WEB_USER))


def _uid(name: str) -> int | None:
    try:
        return pwd.getpwnam(name).pw_uid
    except KeyError:
        return None


def _gid(groups: tuple[str, ...], log: Log) -> int | None:
    for name in groups:
        try:
            return int(name) if name.isdigit() else grp.getgrnam(name).gr_gid
        except KeyError:
            log.warning(f"local socket: group {name!r} does not exist")
    return None

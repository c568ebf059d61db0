"""Identifies the clients of the local socket and decides what they may do (docs/reference/security.md).

The kernel reports which process has connected (SO_PEERCRED); the client's own claims are ignored. Root and the daemon's
user may do everything. Members of one configured group may change files below `apps` and use locks. Every local user
may read the cluster's status and quorum state. The rules for file access are in cfs/tree/permissions.py.

The web service can act on behalf of a web user. To do so, it sends that user's session ticket or API token in the first
message of a connection. The connection then has only that user's permissions.
"""

from __future__ import annotations

import grp
import ipaddress
import os
import pwd
import socket
import struct
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Literal, Protocol

from cfs.tree import permissions
from cfs.tree.permissions import Caller
from clusterd.host import kernel
from transport.core import Log

if TYPE_CHECKING:
    from clusterd.control.requests.base import Request

WEB_USER = "clusterd-web"
"""The name of the web service's user."""
CHECK_INTERVAL = 2.0
"""Seconds between two checks of a session that has an open stream, a pending request or a terminal."""
_UCRED = struct.Struct("iII")


Role = Literal["viewer", "admin"]


@dataclass(frozen=True, slots=True)
class WebUser:
    """A user of the web interface or the API, who has proven their identity with a ticket or token."""

    name: str
    role: Role
    is_token: bool = field(default=False, compare=False)


class WebUsers(Protocol):
    """Identifies the users of the web interface. Implemented in clusterd/server/admission/login.py."""

    def identify(self, credential: str, any_age: bool = False) -> WebUser | None:
        """Return the user with this session ticket or API token, or None if it is not valid or no longer valid.

        any_age: True to accept a ticket whose only fault is its age.
        Raises ClusterError if this cannot be checked now.
        """
        ...

    def extend(self, credential: str) -> str:
        """Return a session ticket that stays valid for a short time, even if the cluster key changes.

        Return "" if `credential` is not a valid ticket. See clusterd/server/connections/session.py.
        """
        ...


@dataclass(frozen=True, slots=True)
class Peer:
    """The credentials that a client process had when it connected.

    user:    the web user on whose behalf the process acts, or None. That user's permissions replace the process's own.
    address: the IP address from which the web user connected, or "".
    login:   the name and address of the user who ran sudo, as reported by a command that runs as root.
    """

    pid: int
    uid: int
    gid: int
    groups: frozenset[int] = field(default=frozenset())
    user: WebUser | None = None
    address: str = ""
    login: str = ""

    @property
    def account(self) -> str:
        """The caller's name in the audit log. Local users appear by uid, because a name lookup could block."""
        if self.user is not None:
            return f"{self.user.name}@{'token' if self.user.is_token else 'pve'}"
        return f"uid:{self.uid}" if self.uid else "root@pam"

    @property
    def origin(self) -> str:
        """The caller's address or login, as text to append to the account name in the audit log."""
        return f" from {self.address}" if self.address else f" (login: {self.login})" if self.login else ""


def peer_of(sock: socket.socket) -> Peer:
    """Return the credentials of the process at the other end of a socket. Raises OSError if it has disconnected."""
    pid, uid, gid = _UCRED.unpack(sock.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _UCRED.size))
    return Peer(pid, uid, gid, kernel.read_peer_groups(sock.fileno()))


@dataclass(slots=True)
class Authority:
    """The rules that decide what each client of the local socket may do.

    uid:   the uid of the daemon's user.
    group: the gid of the group that may change ordinary files, or None. It follows the configuration.
    web:   the uid of the web service, or None. This service may forward requests from joining hosts, which
           authenticate themselves.
    proxy: the gid of Proxmox VE's web server, or None if it is not installed.
    """

    uid: int = field(default_factory=os.geteuid)
    group: int | None = None
    web: int | None = None
    proxy: int | None = None

    def owner(self, peer: Peer) -> bool:
        """Return True for root, the daemon's user and administrators in the web interface."""
        return peer.uid in (0, self.uid) if peer.user is None else peer.user.role == "admin"

    def is_trusted(self, peer: Peer) -> bool:
        """Return True if the process runs as root or the daemon's user, and does not act for a web user."""
        return peer.user is None and peer.uid in (0, self.uid)

    def with_origin(self, peer: Peer, origin: object) -> Peer:
        """Return the peer with `origin` added as its address or login name, if the peer is trusted to report it."""
        is_own = peer.uid in (0, self.uid)
        if not isinstance(origin, str) or not origin or not (is_own or peer.uid == self.web):
            return peer
        try:
            return replace(peer, address=str(ipaddress.ip_address(origin.partition("%")[0])))
        except ValueError:
            return replace(peer, login=origin[:80]) if is_own else peer

    def caller(self, peer: Peer) -> Caller:
        """Return the peer's rights in the tree."""
        if self.owner(peer):
            return Caller.ADMIN
        if peer.user is not None:
            return Caller.VIEWER
        found = Caller.OTHER
        for gid, role in ((self.group, Caller.GROUP), (self.proxy, Caller.PROXY)):
            if gid == peer.gid or gid in peer.groups:
                found |= role
        return found

    def may_change(self, peer: Peer) -> bool:
        """Return True if the peer has write access. Reserved files, such as keys and rights, need more than this."""
        return self.owner(peer) or Caller.GROUP in self.caller(peer)

    def may_view(self, peer: Peer) -> bool:
        """Return True if the peer may read everything except private files and keys."""
        return Caller.VIEWER in self.caller(peer)

    def may_forward(self, peer: Peer) -> bool:
        """Return True if the peer may forward requests from the network, with their secrets and addresses."""
        return (peer.user is None and peer.uid == self.web) or self.owner(peer)

    def is_preferred(self, peer: Peer) -> bool:
        """Return True if the peer is exempt from the stricter resource limits that apply to read-only users."""
        return self.may_forward(peer) or self.may_change(peer)

    def may_touch(self, peer: Peer, path: str) -> bool:
        """Return True if the peer may see that this path exists."""
        return permissions.may_list(self.caller(peer), path)

    def refusal(self, peer: Peer, request: Request) -> tuple[str, str] | None:
        """Return an error message and a hint if the request uses a path or name that is off limits to the peer.

        Return None if the peer may use all paths and names in the request.
        """
        if self.owner(peer):
            return None
        caller = self.caller(peer)
        hint = "run the command with `sudo`" if peer.user is None else "log in as a user with the role admin"
        for path in request.touched():
            if not permissions.may_list(caller, path):
                return f"{path or '/'}: only root and the daemon's user have access", hint
        for path in request.read():
            if not permissions.may_read(caller, path):
                return f"{path or '/'}: only root, the daemon's user and members of its group may read files", hint
        for path in request.read_history():
            if not permissions.may_read_history(caller, path):
                return f"{path or '/'}: outside apps/, only administrators may read old versions", hint
        for path in request.changed():
            if not permissions.may_change(caller, path):
                return f"{path}: this path is reserved; the group may change only what is below apps/", hint
        if name := request.reserved_name():
            return f"{name} is reserved; the group may use only names that start with app-", hint
        return None


def read_authority(groups: tuple[str, ...], proxy: str | None, log: Log) -> Authority:
    """Return a daemon's permission rules.

    groups: names or gids. Members of the first group that exists may change ordinary files.
    proxy:  the group of Proxmox VE's web server, or None if that is not installed.
    """
    return Authority(group=find_gid(groups, log), web=_uid(WEB_USER), proxy=find_gid((proxy,), log) if proxy else None)


def _uid(name: str) -> int | None:
    try:
        return pwd.getpwnam(name).pw_uid
    except KeyError:
        return None


def find_gid(groups: tuple[str, ...], log: Log) -> int | None:
    """Return the gid of the first of these groups that exists, or None. This call may wait for a name service."""
    for name in groups:
        try:
            return int(name) if name.isdigit() else grp.getgrnam(name).gr_gid
        except KeyError:
            log.warning(f"local socket: group {name!r} does not exist")
    return None

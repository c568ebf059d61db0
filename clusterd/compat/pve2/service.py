"""Answers the requests that Proxmox VE's programs send to pmxcfs, under the same socket name: `pve2`.

Root may send any request. Members of the group `www-data`, such as Proxmox VE's web server, have read-only access. They
can read only what they could also read through the local socket or the mount.

A response contains either data or a negative errno. The content of special files, such as `.members`, comes from
clusterd/server/handlers/special_files.py.

Sources: PVE::Cluster, which sends the requests, and pmxcfs's server.c.
"""

from __future__ import annotations

import asyncio
import errno
import grp
import json
import re
import struct
from hmac import compare_digest
from typing import TYPE_CHECKING

from cfs.errors import NoSuchEntry
from cfs.node_status.cluster_log import DEFAULT_COUNT
from cfs.node_status.metrics import MAX_TEXT, PREFIX
from cfs.node_status.service import NODE_IP_KEY
from cfs.node_status.values import MAX_VALUE
from cfs.tree.paths import normalize
from cfs.tree.permissions import Caller, may_read
from clusterd.auth.credentials import Peer
from clusterd.compat.ipc.messages import REQUEST_HEADER, RESPONSE_HEADER, request_id, response
from clusterd.compat.pve2.guest_properties import GuestProperties
from clusterd.compat.service import Client, Credentials
from clusterd.control.requests.values import MAX_ENTRIES
from clusterd.host import proxmox
from clusterd.paths import PROXMOX_TOKENS
from clusterd.server.handlers.node_values import RESERVED
from clusterd.server.handlers.record import tag_of_note
from transport.errors import BadArgument, ClusterError, QueueFull, TooLarge

if TYPE_CHECKING:
    from clusterd.compat.programs import CompatServices

MAX_MESSAGE = 1 << 20
"""The maximum size of a request or response: the size of the buffer in PVE::IPCC."""
_MAX_DATA = MAX_MESSAGE - RESPONSE_HEADER
_NAME = 256  # bytes of a name in a request, padded with NUL
_FIRST_GUEST = 100  # Proxmox VE reserves the lower numbers
_ERRORS = ((NoSuchEntry, errno.ENOENT), (TooLarge, errno.EFBIG), (QueueFull, errno.ENOMEM), (BadArgument, errno.EINVAL))
_ESCAPED = re.compile(r"\\u([0-9a-f]{4})")


class Pve2:
    """Implements `pve2`, the IPC service of pmxcfs that Proxmox VE's programs connect to."""

    name = "pve2"
    max_message = MAX_MESSAGE

    def __init__(self, programs: CompatServices) -> None:
        self.node = programs.node
        self._authority = programs.authority
        self.values = programs.handlers.local
        specials = self.values.specials
        self.guests = GuestProperties(lambda: self.node.replica.state, lambda: specials.guests_version)
        try:
            self._group = grp.getgrnam(proxmox.GROUP).gr_gid
        except KeyError:
            self._group = -1

    def check_access(self, credentials: Credentials) -> int:
        """Allow root to connect. Allow the group `www-data` too, provided that it has read access to the tree."""
        return 0 if Caller.VIEWER in self.caller(credentials) else errno.EACCES

    def caller(self, credentials: Credentials) -> Caller:
        """Return the rights of a process. As in pmxcfs, they depend on its primary group, even if it runs as root."""
        if credentials.gid == self._group:
            return self._authority.caller(Peer(credentials.pid, uid=-1, gid=self._group))
        return Caller.ADMIN if (credentials.uid, credentials.gid) == (0, 0) else Caller.OTHER

    def connect(self, client: Client) -> Pve2Session:
        return Pve2Session(self, client)


class _Failed(Exception):  # noqa: N818  never leaves this module
    """Raised to answer a request with an errno."""

    def __init__(self, number: int) -> None:
        super().__init__(number)
        self.number = number


class Pve2Session:
    """A program's connection to the `pve2` service. Each request type has a method that returns the response data."""

    def __init__(self, service: Pve2, client: Client) -> None:
        self._service = service
        self._client = client
        self._specials = service.values.specials
        self._caller = service.caller(client.credentials)

    def receive(self, message: bytes) -> bool:
        """Answer a request."""
        ident = request_id(message)
        if ident in _SEARCHES and not self._service.guests.refresh():
            asyncio.get_running_loop().call_soon(self._client.resume)
            return False
        error, data = 0, b""
        try:
            data = self._answer(ident, message[REQUEST_HEADER:])
        except _Failed as failed:
            error = failed.number
            if error in (errno.EINVAL, errno.ECHRNG):
                self._client.report_invalid(message)
        except ClusterError as refused:
            error = next((number for kind, number in _ERRORS if isinstance(refused, kind)), errno.EAGAIN)
        self._client.respond(response(ident, -error, data))
        return True

    def close(self) -> None:
        """Do nothing, because the connection has no state."""

    def _answer(self, ident: int, body: bytes) -> bytes:
        if name := _SPECIAL_FILES.get(ident):
            _require(not body)
            data = self._specials.text(name).encode() + (b"\0" if name == ".rrd" else b"")  # as in pmxcfs
        elif method := _METHODS.get(ident):
            data = method(self, body)
        else:
            raise _Failed(errno.ECHRNG)
        if len(data) > _MAX_DATA:
            raise _Failed(errno.ENOBUFS)
        return data

    def _set_status(self, body: bytes) -> bytes:
        """Set a status value of this node. Fields: name[256], value. An empty value deletes the entry."""
        self._require_root()
        _require(len(body) >= _NAME)
        key, value = _text(body[: _NAME - 1]), body[_NAME:]
        if len(value) > MAX_VALUE:
            raise _Failed(errno.EFBIG)
        if key.startswith(PREFIX) or key == NODE_IP_KEY:  # the only values that are texts
            if not 0 < len(value) <= (MAX_TEXT if key.startswith(PREFIX) else _NAME - 1) or value[-1]:
                raise _Failed(errno.ENOMEM)
            value = value[:-1]
        self._service.values.set_value(key, value)
        return b""

    def _get_status(self, body: bytes) -> bytes:
        """Return a status value. Fields: name[256], node[256]. An empty node name means this node."""
        _require(len(body) >= 2 * _NAME)
        key, node = _text(body[: _NAME - 1]), _text(body[_NAME : 2 * _NAME - 1])
        if key.startswith(RESERVED):  # unknown to Proxmox VE, and not meant for its web server
            raise _Failed(errno.ENOENT)
        return self._service.values.value(key, node or None)["data"]

    def _get_config(self, body: bytes) -> bytes:
        """Return the content of the file whose path is in the request."""
        _require(body)
        try:
            path = normalize(_text(body))
        except ValueError:
            raise _Failed(errno.ENOENT) from None
        if not may_read(self._caller, path):
            raise _Failed(errno.EPERM)
        return self._read(path)

    def _read(self, path: str) -> bytes:
        self._require_readable()
        entry = self._service.node.replica.state.get(path)
        if entry is None or entry.is_directory:
            raise _Failed(errno.ENOENT)
        return bytes(entry.data)

    def _write_log(self, body: bytes) -> bytes:
        """Add an entry to the cluster log: u8 priority, u8 sizes of user and program, user, program, text.

        Each part ends in NUL. Proxmox VE has replaced all characters that are not ASCII by `\\uXXXX`.
        """
        self._require_root()
        _require(len(body) > 3)
        priority, user_end = body[0], 3 + body[1]
        tag_end = user_end + body[2]
        _require(len(body) > tag_end and not body[user_end - 1] and not body[tag_end - 1])
        if priority <= 7:  # pmxcfs ignores others, too
            user, tag, text = (_unescape(_text(part)) for part in (body[3:], body[user_end:], body[tag_end:]))
            self._service.values.write_log(text, tag_of_note(tag), user, priority, self._client.credentials.pid)
        return b""

    def _get_log(self, body: bytes) -> bytes:
        """Return the newest entries of the cluster log.

        Fields: u32 maximum count (0 means 50), three unused u32, user name. An empty name selects all users.
        """
        _require(len(body) > 16)
        limit = min(struct.unpack_from("=I", body)[0] or DEFAULT_COUNT, MAX_ENTRIES)
        return self._specials.cluster_log(limit, _text(body[16:]), _MAX_DATA).encode()

    def _get_property(self, body: bytes) -> bytes:
        """Return a property of one guest or all guests. Fields: u32 guest (0 for all), property name."""
        _require(len(body) > 4)
        return self._find(body, [_text(body[4:])])

    def _get_properties(self, body: bytes) -> bytes:
        """Return several properties of one guest or all guests. Fields: u32 guest (0 for all), u8 count, names."""
        *names, rest = body[5:].split(b"\0")
        _require(names and not rest and len(names) == body[4])
        _require(all(b"a" <= name[:1] <= b"z" for name in names))
        return self._find(body, [name.decode(errors="replace") for name in names])

    def _find(self, body: bytes, names: list[str]) -> bytes:
        number: int = struct.unpack_from("=I", body)[0]
        _require(number == 0 or number >= _FIRST_GUEST)
        self._require_readable()
        found = self._service.guests.find(names, number)
        if found is None:
            raise _Failed(errno.ENOENT)
        return json.dumps(found).encode()

    def _verify_token(self, body: bytes) -> bytes:
        """Verify an API token, given as `USER!TOKEN SECRET`. Fail with ENOENT unless the token file has this line."""
        if Caller.PROXY not in self._caller:  # the answer reveals something about a private file
            raise _Failed(errno.EPERM)
        token = body[:-1]
        _require(token and body[-1:] == b"\0" and b"\n" not in token and b"\0" not in token)
        known = False
        # Compare all lines, so that the time does not depend on the token.
        for line in self._read(PROXMOX_TOKENS).split(b"\n"):
            known |= compare_digest(line, token)
        if not known:
            raise _Failed(errno.ENOENT)
        return b""

    def _require_readable(self) -> None:
        """Fail with EAGAIN while the tree is not readable, so that files are not wrongly reported as missing."""
        if self._service.node.replica.read_refusal():
            raise _Failed(errno.EAGAIN)

    def _require_root(self) -> None:
        if self._caller is not Caller.ADMIN:
            raise _Failed(errno.EPERM)


_SPECIAL_FILES = {1: ".version", 2: ".members", 3: ".vmlist", 10: ".rrd"}
_SEARCHES = (11, 13)
_METHODS = {
    4: Pve2Session._set_status,
    5: Pve2Session._get_status,
    6: Pve2Session._get_config,
    7: Pve2Session._write_log,
    8: Pve2Session._get_log,
    11: Pve2Session._get_property,
    12: Pve2Session._verify_token,
    13: Pve2Session._get_properties,
}


def _require(condition: object) -> None:
    if not condition:
        raise _Failed(errno.EINVAL)


def _text(data: bytes) -> str:
    """Return the text that ends at the first NUL."""
    return data.partition(b"\0")[0].decode(errors="replace")


def _unescape(text: str) -> str:
    """Decode the four-digit Unicode escapes that Proxmox VE writes. A character beyond U+FFFF takes two escapes."""
    units = _ESCAPED.sub(lambda found: chr(int(found[1], 16)), text)
    return units.encode("utf-16", "surrogatepass").decode("utf-16", "replace")

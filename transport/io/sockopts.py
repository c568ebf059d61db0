"""Opens UDP sockets with the options that the transport needs, and reads the errors that the kernel reports.

udp(7), ip(7) and ipv6(7) describe the options. Constants missing from the standard library come from linux/in.h,
linux/in6.h, linux/udp.h and linux/errqueue.h. Only binding and IPV6_V6ONLY must succeed; all other options are set on a
best-effort basis.
"""

from __future__ import annotations

import errno
import os
import socket
import struct
from dataclasses import dataclass
from functools import lru_cache

from transport.ids import LinkId
from transport.link.events import Address
from transport.link.reasons import REFUSED, PathCode, PathReason

SOL_UDP, UDP_SEGMENT, UDP_GRO = 17, 103, 104
BUFFER_BYTES = 8 << 20
_SO_SNDBUFFORCE, _SO_RCVBUFFORCE = 32, 33
_IP_MTU_DISCOVER, _IP_RECVERR, _PMTUDISC_PROBE = 10, 11, 3
_IPV6_MTU_DISCOVER, _IPV6_RECVERR, _IPV6_DONTFRAG = 23, 25, 62
_CS6 = 48 << 2  # DSCP CS6, network control
_ORIGIN_LOCAL = 1
_ERROR = struct.Struct("=IBBBBII")  # struct sock_extended_err
_ERRORS_PER_CALL = 64
_UNREACHABLE = frozenset({errno.EHOSTUNREACH, errno.ENETUNREACH, errno.ENETDOWN, errno.EHOSTDOWN, errno.ENONET})
_GONE = frozenset({errno.EINVAL, errno.EADDRNOTAVAIL})  # errors when the sending address has been removed


@dataclass(frozen=True, slots=True)
class SocketTrouble:
    """A problem reported by a socket.

    kind:    one of these strings:
             refused      nothing is listening at `address`.
             unreachable  there is no route to `address`.
             too_big      IP packets larger than `size` bytes do not reach `address`.
             unbound      this node cannot use its own address on the link.
             bound        this node can use its own address again.
    reason:  a description in one short sentence.
    address: the remote address, or None for "unbound" and "bound". Port 0 matches any port.
    sure:    True if detected by the local kernel; False if reported by an ICMP message, which anybody can forge.
    """

    link: LinkId
    kind: str
    reason: str
    address: Address | None = None
    size: int = 0
    sure: bool = True

    @property
    def path_reason(self) -> PathReason:
        """The reason why the path to `address` is down. Valid only if `kind` is "refused" or "unreachable"."""
        return PathReason(PathCode(self.kind), self.reason)


def open_socket(address: Address, buffer_bytes: int = BUFFER_BYTES) -> socket.socket:
    """Return a non-blocking UDP socket bound to `address`. Raises OSError if it cannot be bound.

    A link-local IPv6 address includes its scope: fe80::1%eth0.
    """
    try:
        family, kind, protocol, _, socket_address = socket.getaddrinfo(
            address[0], address[1], type=socket.SOCK_DGRAM, flags=socket.AI_NUMERICHOST | socket.AI_PASSIVE
        )[0]
    except socket.gaierror:
        if "%" not in address[0]:
            raise
        raise OSError(errno.ENODEV, _no_interface(address)) from None
    sock = socket.socket(family, kind | socket.SOCK_NONBLOCK | socket.SOCK_CLOEXEC, protocol)
    try:
        _set_buffers(sock, buffer_bytes)
        if family == socket.AF_INET6:
            sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
            _set_option(sock, socket.IPPROTO_IPV6, _IPV6_MTU_DISCOVER, _PMTUDISC_PROBE)
            _set_option(sock, socket.IPPROTO_IPV6, _IPV6_DONTFRAG, 1)
            _set_option(sock, socket.IPPROTO_IPV6, _IPV6_RECVERR, 1)
            _set_option(sock, socket.IPPROTO_IPV6, socket.IPV6_TCLASS, _CS6)
        else:
            _set_option(sock, socket.IPPROTO_IP, _IP_MTU_DISCOVER, _PMTUDISC_PROBE)
            _set_option(sock, socket.IPPROTO_IP, _IP_RECVERR, 1)
            _set_option(sock, socket.IPPROTO_IP, socket.IP_TOS, _CS6)
        _set_option(sock, socket.SOL_SOCKET, socket.SO_PRIORITY, 6)
        sock.bind(socket_address)
    except OSError:
        sock.close()
        raise
    return sock


def _set_option(sock: socket.socket, level: int, option: int, value: int) -> bool:
    try:
        sock.setsockopt(level, option, value)
    except OSError:
        return False
    return True


def _set_buffers(sock: socket.socket, size: int) -> None:
    for forced, plain in ((_SO_RCVBUFFORCE, socket.SO_RCVBUF), (_SO_SNDBUFFORCE, socket.SO_SNDBUF)):
        if not _set_option(sock, socket.SOL_SOCKET, forced, size):  # needs CAP_NET_ADMIN
            _set_option(sock, socket.SOL_SOCKET, plain, size)


def set_gro(sock: socket.socket, on: bool) -> bool:
    """Turn the kernel's merging of received datagrams (GRO) on or off. Return False if it is not supported."""
    return _set_option(sock, SOL_UDP, UDP_GRO, int(on))


def supports_gso(sock: socket.socket) -> bool:
    """Return True if the kernel can send several datagrams in one system call (GSO).

    The check sets UDP_SEGMENT to 0, which leaves GSO off for the socket. Senders enable GSO per call, with a control
    message.
    """
    return _set_option(sock, SOL_UDP, UDP_SEGMENT, 0)


def format_source(address: tuple[str, int] | tuple[str, int, int, int]) -> Address:
    """Convert a datagram's source address to the (IP, port) form that the link layer uses.

    A link-local IPv6 address includes its scope.
    """
    if len(address) == 4 and address[3]:
        return f"{address[0]}%{_interface_name(address[3])}", address[1]
    return address[0], address[1]


@lru_cache(maxsize=64)
def _interface_name(index: int) -> str:
    try:
        return socket.if_indextoname(index)
    except OSError:
        return str(index)


def read_errors(sock: socket.socket, link: LinkId) -> list[SocketTrouble]:
    """Read up to 64 entries from the socket's error queue, and return the problems that they report.

    If more entries remain, the next poll reports the socket as ready again.
    """
    troubles = []
    for _ in range(_ERRORS_PER_CALL):
        try:
            _, control, _, name = sock.recvmsg(1, 512, socket.MSG_ERRQUEUE | socket.MSG_DONTWAIT)
        except OSError:
            break
        for level, option, data in control:
            known = (level, option) in ((socket.IPPROTO_IP, _IP_RECVERR), (socket.IPPROTO_IPV6, _IPV6_RECVERR))
            if known and len(data) >= _ERROR.size and name:
                code, origin, _, _, _, info, _ = _ERROR.unpack_from(data)
                trouble = make_trouble(link, code, format_source(name), info, origin == _ORIGIN_LOCAL)
                if trouble is not None:
                    troubles.append(trouble)
    return troubles


def make_trouble(link: LinkId, code: int, address: Address, mtu: int, sure: bool) -> SocketTrouble | None:
    """Return the SocketTrouble for an errno reported for `address`, or None if the error does not affect any path."""
    if code == errno.ECONNREFUSED:
        return SocketTrouble(link, "refused", REFUSED.text, address, sure=sure)
    if code == errno.EMSGSIZE:
        return SocketTrouble(link, "too_big", f"packets larger than {mtu} bytes are dropped", address, mtu, sure)
    if code in _UNREACHABLE:
        return SocketTrouble(link, "unreachable", f"unreachable: {os.strerror(code).lower()}", address, sure=sure)
    if code in _GONE:
        return SocketTrouble(link, "unreachable", "the sender no longer has its own address", address, sure=sure)
    if code < 0 and "%" in address[0]:  # an error of getaddrinfo(3)
        return SocketTrouble(link, "unreachable", _no_interface(address), address, sure=sure)
    return None


def _no_interface(address: Address) -> str:
    return f"this host has no interface {address[0].partition('%')[2]}"

"""Opens TCP connections to other hosts within a time limit, and explains connection failures."""

from __future__ import annotations

import socket
from collections.abc import Callable
from typing import TypeVar

from clusterd.control.client_errors import Failed
from clusterd.host import resolver
from clusterd.host.deadlines import NAME_TIMEOUT, call_within

CONNECT_TIMEOUT = 5.0
"""Seconds within which a connection must be established."""
_T = TypeVar("_T")


def open_connection(host: str, port: int) -> socket.socket:
    """Open a TCP connection. Raises OSError if the attempt fails, and Timeout if it exceeds the overall time limit."""
    return connect_within(host, port, lambda: socket.create_connection((host, port), CONNECT_TIMEOUT))


def connect_within(host: str, port: int, connect: Callable[[], _T]) -> _T:
    """Call `connect` with an overall time limit, because a socket's timeout does not cover the name lookup."""
    return call_within(NAME_TIMEOUT + CONNECT_TIMEOUT, connect, f"{host}, port {port} was not resolved and reached")


def connection_error(host: str, port: int, error: Exception, service: str = "clusterd-web") -> Failed:
    """Return an error that explains why a connection to a host has failed.

    service: the program that should be listening on that port.
    """
    if missing := resolver.missing_interface(host):
        return Failed(f"{host}: this host has no interface {missing}", "to list the interfaces, run `ip link`")
    if isinstance(error, socket.gaierror):
        return Failed(f"{host}: the name does not resolve on this host", "use an IP address instead")
    reason = getattr(error, "strerror", None) or str(error) or type(error).__name__
    text = f"cannot connect to {host}, port {port}: {reason}"
    return Failed(text, f"check that {service} is running on that host, and that its firewall allows the port")

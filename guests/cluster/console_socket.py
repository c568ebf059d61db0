"""Defines the local socket on which clusterd-guests connects the web service to a guest on the same node.

Consoles use this socket and HTTPS, and never the ring, so their traffic cannot delay the cluster.

The web service sends one line, a Request in JSON. The answer is one line too: {"error": {"code", "message", "hint"}},
or {"node": NAME, "run": TEXT}, where `run` differs for each QEMU. After that, the connection carries the bytes of the
console (VNC, RFC 6143) or of the serial port.
"""

from __future__ import annotations

from typing import Annotated, Literal

from pydantic import BaseModel, Field

from clusterd.control.codes import DEFAULT_SOCKET

Kind = Literal["screen", "console"]
"""In requests and URLs, `screen` is the graphical console, and `console` is the serial one."""
NAMES = {"screen": "console", "console": "serial console"}
"""The name of each Kind for people."""


class Request(BaseModel):
    """A user's request for a guest's console or serial console.

    credential: the user's session ticket or API token. Without one, the daemon would grant the service's own
                permissions.
    address:    the address from which the user has connected.
    """

    credential: Annotated[str, Field(pattern=r"^[!-~]+$")]
    address: Annotated[str, Field(pattern=r"^[\w.:%?-]{1,80}$")]
    vmid: int
    kind: Kind


def socket_path(daemon_socket: str) -> str:
    """Return the socket's path on the node whose daemon listens at `daemon_socket`.

    On an installed host it is outside the daemon's directory, where the daemon's user could replace it.
    """
    return "/run/clusterd-consoles.sock" if daemon_socket == DEFAULT_SOCKET else f"{daemon_socket}.consoles"

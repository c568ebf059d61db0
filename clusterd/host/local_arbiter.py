"""Sends requests to the arbiter on this host, through its Unix socket.

Each connection carries one request and one answer, both JSON objects in one line.
"""

from __future__ import annotations

import json
from typing import Any

from clusterd.control import sockets
from clusterd.control.client_errors import Failed, NoDaemon, from_wire
from clusterd.host.deadlines import timed_out

STATE_DIRECTORY = "/var/lib/clusterd-qnetd"
SOCKET = "/run/clusterd-qnetd/clusterd-qnetd.sock"
_TIMEOUT = 90.0
"""Seconds to wait for an answer. The arbiter may have to create a certificate on a small computer."""
_QUERIES, _QUERY_TIMEOUT = ("status", "authority"), 10.0


class NoArbiter(NoDaemon):
    """A request that failed because the arbiter does not run on this host."""


def ask(path: str, request: str, **arguments: Any) -> dict[str, Any]:
    """Send a request to the arbiter on this host and return its answer. Raises ClientError."""
    changes = request not in _QUERIES
    seconds = _TIMEOUT if changes else _QUERY_TIMEOUT
    try:
        with sockets.connect(path, seconds) as connection, connection.makefile("rwb") as stream:
            stream.write(json.dumps({"request": request, **arguments}).encode() + b"\n")
            stream.flush()
            answer: dict[str, Any] = json.loads(stream.readline())
    except (FileNotFoundError, ConnectionRefusedError):
        raise NoArbiter("clusterd-qnetd is not running on this host", "run `systemctl start clusterd-qnetd`") from None
    except (TimeoutError, BlockingIOError) as error:  # the second: it has not even accepted the connection
        problem = f"clusterd-qnetd did not respond to `{request}`"
        raise timed_out(problem, seconds, changes and isinstance(error, TimeoutError)) from None
    except (OSError, ValueError) as error:
        raise Failed(f"clusterd-qnetd is not responding: {error}", "see: journalctl -u clusterd-qnetd") from None
    if "error" in answer:
        raise from_wire(answer["error"])
    return answer

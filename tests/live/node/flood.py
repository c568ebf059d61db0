"""Floods a local socket as an ordinary user.

python -m tests.live.node.flood PATH CONNECTIONS SECONDS OPERATION [ARGUMENTS]

Each connection always has at least 16 requests under way. Must be started by root, and connects as another user. Prints
the number of connections that the daemon accepted, and the number of bytes that it sent.
"""

from __future__ import annotations

import ctypes
import json
import os
import selectors
import socket
import sys
import time
from itertools import count
from typing import Any, cast

from clusterd.control import frames

NOBODY = 65534
UNDER_WAY = 16


def flood(path: str, connections: int, seconds: float, operation: str, arguments: dict[str, Any]) -> tuple[int, int]:
    """Send requests until the time is over. Return the numbers of accepted connections and of received bytes."""
    selector, received, end = selectors.DefaultSelector(), 0, time.monotonic() + seconds
    numbers = count(1)
    unsent: dict[socket.socket, bytes] = {}
    for _ in range(connections):
        sock = socket.socket(socket.AF_UNIX)
        sock.connect(path)
        sock.setblocking(False)
        unsent[sock] = frames.pack({"hello": 1, "client": "flood"})
        selector.register(sock, selectors.EVENT_READ | selectors.EVENT_WRITE)
    while unsent and time.monotonic() < end:
        for key, events in selector.select(0.1):
            sock = cast(socket.socket, key.fileobj)
            try:
                if events & selectors.EVENT_READ:
                    data = sock.recv(1 << 20)
                    received += len(data)
                    if not data:
                        raise ConnectionResetError
                if events & selectors.EVENT_WRITE:
                    requests = [{"id": next(numbers), "op": operation, "args": arguments} for _ in range(UNDER_WAY)]
                    waiting = unsent[sock] or b"".join(map(frames.pack, requests))
                    unsent[sock] = waiting[sock.send(waiting) :]
            except BlockingIOError:
                pass
            except OSError:
                selector.unregister(sock)
                del unsent[sock]
    return len(unsent), received


if __name__ == "__main__":
    os.setgroups([])
    os.setegid(NOBODY)
    os.seteuid(NOBODY)
    ctypes.CDLL(None).setfsuid(0)  # reaches the socket through root's directories, but does not change who connects
    given = json.loads(sys.argv[5]) if len(sys.argv) > 5 else {}
    print(*flood(sys.argv[1], int(sys.argv[2]), float(sys.argv[3]), sys.argv[4], given))

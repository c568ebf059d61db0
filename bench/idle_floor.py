"""Measures the floor of an idle node: a Python process that only sends and receives the datagrams of an idle ring.

    python -m bench.idle_floor INDEX ADDRESSES...

ADDRESSES: for each node, its addresses on all links, separated by commas. INDEX: this node's place among them.

The first node starts a rotation of the token at every ping interval. With every second rotation each node pings all
others on all links, and every ping is answered. Nothing is encrypted, decoded or checked.
"""

from __future__ import annotations

import contextlib
import os
import select
import socket
import subprocess
import sys
import time
from collections.abc import Iterator

from transport.config import LinkConfig

_PORT = 5404
_INTERVAL = LinkConfig(0, _PORT).ping_interval
_TOKEN, _PINGING_TOKEN, _PING, _PONG = (bytes([kind]) * 64 for kind in range(4))
_PRIORITY = 50  # as clusterd


@contextlib.contextmanager
def running(commands: list[list[str]], addresses: list[list[str]]) -> Iterator[list[int]]:
    """Run a process for each node until the end of the block. Yield their pids.

    commands:  for each node, the start of a command line that runs a program in its network.
    addresses: for each node, its address on each link.
    """
    nodes = [",".join(own) for own in addresses]
    with contextlib.ExitStack() as stack:
        pids = []
        for index, command in enumerate(commands):
            process = stack.enter_context(
                subprocess.Popen([*command, sys.executable, "-m", __name__, str(index), *nodes])
            )
            stack.callback(process.kill)
            pids.append(process.pid)
        yield pids


def _serve(index: int, nodes: list[list[str]]) -> None:
    """Run one node until it is killed."""
    with contextlib.suppress(PermissionError):
        os.sched_setscheduler(0, os.SCHED_RR, os.sched_param(_PRIORITY))
    sockets = [socket.socket(socket.AF_INET, socket.SOCK_DGRAM) for _ in nodes[index]]
    for sock, address in zip(sockets, nodes[index], strict=True):
        sock.bind((address, _PORT))
    successor = nodes[(index + 1) % len(nodes)][0], _PORT
    others = nodes[:index] + nodes[index + 1 :]
    paths = [(sock, (other[link], _PORT)) for other in others for link, sock in enumerate(sockets)]

    def forward(token: bytes) -> None:
        sockets[0].sendto(token, successor)
        for sock, address in paths if token == _PINGING_TOKEN else ():
            sock.sendto(_PING, address)

    due, rotations = time.monotonic(), 0
    while True:
        ready = select.select(sockets, (), (), None if index else max(0.0, due - time.monotonic()))[0]
        if not ready:
            due, rotations = time.monotonic() + _INTERVAL, rotations + 1
            forward(_PINGING_TOKEN if rotations % 2 else _TOKEN)
        for sock in ready:
            data, source = sock.recvfrom(2048)
            if data == _PING:
                sock.sendto(_PONG, source)
            elif data != _PONG and index:
                forward(data)


if __name__ == "__main__":
    _serve(int(sys.argv[1]), [node.split(",") for node in sys.argv[2:]])

"""The views of a node in memory."""

from __future__ import annotations

from typing import Any, cast

from clusterd.auth.credentials import Authority
from clusterd.node.node import Node
from clusterd.server.handlers.status import NodeViews
from tests.clusterd.memory import SECRET, MemoryCluster
from transport.core import SilentLog
from transport.security.keyring import Keyring


class DaemonStub:
    """Provides the daemon services that the constructor of the handlers needs. It has no state files."""

    group = None
    log = SilentLog()
    authority = Authority()
    keyring = Keyring(1, SECRET)

    def read_state(self, name: str) -> None:
        return None

    def write_state(self, name: str, data: bytes, done: object = None) -> None:
        pass


def views_of(memory: MemoryCluster, node: Node) -> NodeViews:
    return NodeViews(
        node,
        "0.1.0",
        started=0.0,
        now=lambda: memory.now,
        wall=lambda: memory.now + 1e9,
        loop=cast(Any, dict),
    )

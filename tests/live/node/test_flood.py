"""An ordinary user who floods a node's local socket does not put the node out of the ring."""

from __future__ import annotations

import json
import subprocess
import sys
from typing import Any

import pytest

from tests.harness.cluster import Cluster
from tests.harness.processes import ROOT

pytestmark = [
    pytest.mark.full,
    pytest.mark.alone,
    pytest.mark.needs("root"),
]


@pytest.mark.parametrize(
    "operation, arguments",
    [("status", {}), ("fs_ls", {"recursive": True}), ("fs_watch", {"path": "nowhere", "revision": 0})],
)
def test_a_flood_of_requests_leaves_the_ring_intact(three: Cluster, operation: str, arguments: dict[str, Any]) -> None:
    """Meanwhile, the administrator's requests are answered and writes succeed."""
    with three.client(1) as client:
        for _ in range(3):  # large listings, and many changes
            client.transaction([{"op": "put", "path": f"f{number}"} for number in range(250)])
        ring = three.ring()
        command = [sys.executable, "-m", "tests.live.node.flood", three.lab.socket(1), "120", "2", operation]
        flood = subprocess.Popen([*command, json.dumps(arguments)], cwd=ROOT, stdout=subprocess.PIPE)
        try:
            while flood.poll() is None:
                client.put("during", b"", timeout=1.0)
                assert client.quorum()["quorate"]
            assert flood.stdout is not None
            accepted, received = map(int, flood.stdout.read().split())
        finally:
            flood.kill()
            flood.wait()
        assert three.ring() == ring
        assert accepted == 16 and received > 0

"""Programs use the HTTP API of a real node."""

from __future__ import annotations

import os
import re
import ssl
import subprocess
import sys
from collections.abc import Iterator
from http.client import HTTPResponse, HTTPSConnection
from pathlib import Path

import pytest

from tests.harness.cluster import Cluster, labs
from tests.harness.processes import DIE_WITH_US, ROOT
from tests.harness.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.timeout(120)]

MEMORY = 85 << 10
"""The most memory that the web service may use, in KiB: the limit for an idle one, and 10 MiB for its work."""


class Node:
    """The web service of a cluster's only node, and an administrator's token for it."""

    def __init__(self, cluster: Cluster) -> None:
        assert cluster.ctl(1, "updatecerts")[0] == 0
        self._token = cluster.ctl(1, "api-token", "create", "test", "--role", "admin")[1]["token"]
        command = [sys.executable, "-m", "clusterd.web", "--socket", cluster.lab.socket(1), "--address", "127.0.0.1"]
        unit = (ROOT / "systemd/clusterd-web.service").read_text()
        environment = {**os.environ, **dict(re.findall(r"^Environment=(\w+)=(.*)", unit, re.MULTILINE))}
        self.process = subprocess.Popen(
            [*DIE_WITH_US, *command, "--port", "0"], cwd=ROOT, env=environment, stderr=subprocess.PIPE, text=True
        )
        assert self.process.stderr is not None
        self._port = int(re.findall(r"port (\d+)", self.process.stderr.readline())[0])
        wait_until(self._answers, "the service has its certificate")

    def _answers(self) -> bool:
        try:
            return self.request("GET", "ping")[0] == 200
        except ssl.SSLError:
            return False

    def open(self, method: str, path: str, body: bytes | None = None, **headers: str) -> HTTPResponse:
        context = ssl._create_unverified_context()
        connection = HTTPSConnection("127.0.0.1", self._port, timeout=10, context=context)
        given = {name.replace("_", "-"): value for name, value in headers.items()}
        connection.request(method, f"/api/v1/{path}", body, {"Authorization": f"Bearer {self._token}", **given})
        return connection.getresponse()

    def request(self, method: str, path: str, body: bytes | None = None, **headers: str) -> tuple[int, bytes, str]:
        """Return the status, the body and the ETag of a response."""
        response = self.open(method, path, body, **headers)
        return response.status, response.read(), response.headers.get("etag", "")

    def memory(self) -> int:
        """Return the resident memory in KiB."""
        text = Path(f"/proc/{self.process.pid}/status").read_text()
        return int(re.findall(r"VmRSS:\s+(\d+)", text)[0])


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    with labs(tmp_path_factory.mktemp("api")) as lab:
        node = Node(lab(1))
        yield node
        node.process.terminate()
        node.process.wait(10)


@pytest.mark.any_user
def test_two_programs_do_not_overwrite_each_other(node: Node):
    """The condition is checked where the write is applied, so one of two equal requests fails."""
    _, _, tag = node.request("PUT", "files/shared", b"0")
    statuses = [node.request("PUT", "files/shared", text, If_Match=tag)[0] for text in (b"1", b"2")]
    assert statuses == [200, 412] and node.request("GET", "files/shared")[1] == b"1"
    assert node.request("PUT", "files/shared", b"3", If_None_Match="*")[0] == 412


def test_a_watch_continues_after_the_last_event(node: Node):
    tags = [node.request("PUT", "files/watched", text)[2].strip('"') for text in (b"1", b"2")]
    stream = node.open("GET", "watch?path=watched&revision=0", Last_Event_ID=tags[0])
    lines = [stream.readline().decode().strip() for _ in range(4)]
    assert lines[0] == f"id: {tags[0]}" and lines[2] == f"id: {tags[1]}" and '"watched"' in lines[3]
    stream.close()


def test_the_service_stays_small(node: Node):
    """The reference and large files cost little memory, and none that accumulates."""
    large = os.urandom(1 << 20)
    for path in ("openapi.json", ""):
        assert node.request("GET", path)[0] == 200
    for _ in range(20):
        assert node.request("PUT", "files/large", large)[0] == 200
        assert node.request("GET", "files/large")[1] == large
    assert node.memory() < MEMORY

"""An invented cluster, for pictures and measurements of pages that show many nodes or failures."""

from __future__ import annotations

import asyncio
import tempfile
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache
from types import SimpleNamespace
from typing import Any

from cfs.errors import NoSuchEntry
from clusterd.client import Client
from clusterd.health import clock_report, link_report, running_version
from clusterd.health.problems import error, warning
from clusterd.health.running_version import RunningVersion
from clusterd.server.connections.server import ControlServer
from clusterd.server.handlers.operations import OPERATIONS
from tests.clusterd.fake import FakeBackend
from tests.clusterd.web.browser import Browser, FakeUsers
from transport.core import SilentLog

STATES = ("healthy", "problem", "lost")


class InventedCluster(FakeBackend):
    """Answers for hp1 of a cluster with `count` nodes and two networks. state: one of STATES."""

    node_name = "hp1"
    cluster_name = "prod"

    def __init__(self, count: int, state: str) -> None:
        super().__init__()
        self.count, self.state = count, state
        self.expected = count
        away = {"healthy": 0, "problem": 1, "lost": count // 2 + 1}[state]
        self.members = [node for node in range(1, count + 1) if node == 1 or node > 1 + away]
        self.quorate = state != "lost"
        self.began = time.time()
        header = "totem {\n  version: 2\n  cluster_name: prod\n  config_version: 7\n}\n\nnodelist {\n"
        nodes = "".join(map(_node_section, range(1, count + 1)))
        self.config = f"{header}{nodes}}}\n\nquorum {{\n  provider: corosync_votequorum\n}}\n"

    def nodes(self) -> Any:
        rows = super().nodes()["nodes"][:1] * self.count
        return {
            "nodes": [
                {
                    **row,
                    "id": node,
                    "name": f"hp{node}",
                    "local": node == 1,
                    "online": node in self.members,
                    "addresses": [f"10.0.0.{node}", f"10.1.0.{node}"],
                }
                for node, row in enumerate(rows, 1)
            ]
        }

    def links(self) -> Any:
        found = [
            {**self._link(peer, link), **self._path(peer, link)} for peer in range(2, self.count + 1) for link in (0, 1)
        ]
        return {**super().links(), "links": found}

    def _path(self, peer: int, link: int) -> Any:
        down = peer not in self.members or (self.state == "problem" and peer == self.count and link == 1)
        return {
            "name": f"hp{peer}",
            "remote": f"10.{link}.0.{peer}:{5405 + link}",
            "state": "down" if down else "up",
            "active": not down and link == 0,
            "latency_s": None if down else 0.00018 + 0.00002 * (peer % 5) + 0.0003 * link,
            "reason": "no response" if down else None,
            "since": self.began - (312 if down else 93_000 + peer),
            "loss": 0.01 if peer == 3 and link == 1 else 0.0,
        }

    def status(self) -> Any:
        found = super().status()
        present, needed = len(self.members), self.count // 2 + 1
        outlook = {
            "healthy": "Any one node may fail.",
            "problem": "No node may fail.",
            "lost": "One of hp2 and hp3 must return.",
        }
        word = "Quorate" if self.quorate else "Not quorate"
        verdict = f"{word}: {present} of {self.count} votes, {needed} needed. {outlook[self.state]}"
        away = [node for node in range(1, self.count + 1) if node not in self.members]
        make = warning if self.quorate else error
        problems = [
            make(
                "quorum",
                node,
                f"hp{node} is offline: no response",
                f"on hp{node}: clusterctl start",
                code="node_offline",
            )
            for node in away[:5]
        ]
        if self.state == "problem":
            problems.append(
                warning(
                    "links",
                    None,
                    f"link 1 between hp1 and hp{self.count} is down: no response",
                    "clusterctl link check",
                    code="link_down",
                    since=1e9,
                )
            )
        return {**found, "verdict": verdict, "problems": problems}

    def value(self, key: str, node: str | None) -> Any:
        if key != running_version.KEY:
            raise NoSuchEntry(f"{key}: not set")
        data = RunningVersion("0.3.0", self.began - 86_400 * 9, 2, "compiled").encode()
        return {"node": node, "key": key, "version": 1, "time": self.began, "data": data}

    def list_values(self, key: str) -> Any:
        """Return the link reports of all online nodes, except that of the last one in a large cluster."""
        if key != link_report.KEY:
            return {"values": []}
        rows = [
            {"node": f"hp{node}", "key": key, "version": 1, "time": self.began, "data": self._report(node)}
            for node in self.members
            if node != self.count or self.count < 10
        ]
        return {"values": rows}

    @cache  # noqa: B019 - as the daemon keeps reports
    def _report(self, source: int) -> bytes:
        """Return the report of a node. Its links are like those of hp1."""
        paths = [(peer, link) for peer in range(1, self.count + 1) if peer != source for link in (0, 1)]
        rows = [{**self._link(peer, link), **self._path(peer, link)} for peer, link in paths]
        return link_report.encode([SimpleNamespace(**row) for row in rows], lambda since: since)  # type: ignore[misc]

    def metrics(self, key: str, history: bool) -> Any:
        def line(node: int, past: int) -> str:
            wave = ((node * 7 + past * 13) % 10) / 10
            used = int((0.3 + 0.05 * (node % 7) + 0.01 * wave) * (64 << 30))
            values = (777_600, 0, int(self.began) - 10 * past, 0.5 + wave, 16, 0.05 + 0.2 * wave, 0, 64 << 30, used)
            return ":".join(map(str, (*values, 0, 0, 100 << 30, (20 + node % 40) << 30, 1000, 2000)))

        if key == clock_report.KEY:
            rows = [(f"hp{node}", f"clusterd/hp{node}", f"0.3.0:{self.began}") for node in self.members]
            return {
                "metrics": [{"node": name, "key": each, "time": self.began, "text": text} for name, each, text in rows]
            }
        return {
            "metrics": [
                {
                    "node": f"hp{node}",
                    "key": f"pve2-node/hp{node}",
                    "time": self.began - 10 * past,
                    "text": line(node, past),
                }
                for node in self.members
                for past in (reversed(range(30)) if history else (0,))
            ]
        }

    def log(self, limit: int, *_: Any, **__: Any) -> Any:
        count, last = self.count, f"hp{self.count}"
        events = [
            (95, "hp1", "clusterctl", 6, "added hp3 (by admin)", "admin", "admin"),
            (92, "hp1", "clusterd/membership", 6, "hp3 joined: all nodes are present", "membership", "root@pam"),
            (91, "hp2", "clusterd/link", 4, f"link 1 to {last} is down: no response", "link", "root@pam"),
            (90, "hp2", "clusterd/link", 6, f"link 1 to {last} is up after 42 s", "link", "root@pam"),
            (30, "hp3", "clusterctl", 6, "changed datacenter.cfg (by anna)", "admin", "anna"),
            (
                26,
                "hp1",
                "clusterd/quorum",
                6,
                f"quorate: {count} of {count} votes, {count // 2 + 1} needed",
                "quorum",
                "root@pam",
            ),
        ]
        if self.state != "healthy":
            events.append(
                (
                    0.1,
                    "hp1",
                    "clusterd/membership",
                    6,
                    f"hp2 left: {count - 1} of {count} nodes are present",
                    "membership",
                    "root@pam",
                )
            )
        if self.state == "lost":
            events.append(
                (
                    0.05,
                    "hp1",
                    "clusterd/quorum",
                    4,
                    f"not quorate: {count // 2 + 1} votes needed, 1 present",
                    "quorum",
                    "root@pam",
                )
            )
        names = ("node", "tag", "priority", "text", "kind", "user")
        return {
            "entries": [
                {
                    **dict(zip(names, event[1:], strict=True)),
                    "number": number,
                    "time": self.began - 3600 * event[0],
                    "pid": 1,
                }
                for number, event in reversed(list(enumerate(events)))
            ][:limit]
        }


def _node_section(node: int) -> str:
    addresses = f"    ring0_addr: 10.0.0.{node}\n    ring1_addr: 10.1.0.{node}\n"
    return f"  node {{\n    nodeid: {node}\n    name: hp{node}\n{addresses}    identity: {node:064x}\n  }}\n"


@contextmanager
def served(backend: InventedCluster) -> Iterator[Browser]:
    """Serve the pages of an invented node, to a browser that needs no network."""
    loop = asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, daemon=True).start()
    with tempfile.TemporaryDirectory() as folder:
        server = ControlServer(backend, OPERATIONS, f"{folder}/sock", SilentLog(), users=FakeUsers())
        asyncio.run_coroutine_threadsafe(server.start(), loop).result(5)
        backend.quorate = True  # to write some files
        with Client(f"{folder}/sock") as cluster:
            cluster.put("corosync.conf", backend.config.encode())
            cluster.mkdir("nodes")
        backend.quorate = backend.state != "lost"
        yield Browser(f"{folder}/sock")
        asyncio.run_coroutine_threadsafe(server.close(), loop).result(5)
    loop.call_soon_threadsafe(loop.stop)

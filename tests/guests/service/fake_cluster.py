"""Stands in for the daemons of three nodes: votes, one tree, status values and the process group of the services."""

from __future__ import annotations

import asyncio
import json
import re
import time
from collections.abc import AsyncIterator, Callable
from types import SimpleNamespace
from typing import Any

from clusterd.client import Conflict, NoQuorum, NotFound
from guests.cluster.tree import File
from tests.clusterd.config.samples import three


class Hooks(dict[str, Callable[[], object]]):
    """Functions that run once, just before the step with that name. They may raise the step's error."""

    def fire(self, step: str) -> None:
        self.pop(step, lambda: None)()


class FakeCluster:
    """The state that all daemons share. tree: the files of the majority. config: corosync.conf."""

    def __init__(self) -> None:
        self.tree: dict[str, File] = {}
        self.config = three()
        self.revision = self.ring = 0
        self.values: dict[tuple[str, str], dict[str, Any]] = {}
        self.daemons = [FakeDaemon(self, number) for number in (1, 2, 3)]

    def split(self, *rings: set[int]) -> None:
        """Form new rings. A minority keeps the tree as it is now."""
        for members in rings:
            self.ring += 1
            for daemon in (self.daemons[number - 1] for number in members):
                daemon.members, daemon.ring = members, str(self.ring)
                daemon.own_tree = dict(daemon.tree) if len(members) < 2 else None
                daemon.push("verdicts", daemon.read_quorum())
        self.announce_group()

    def announce_group(self) -> None:
        for daemon in self.daemons:
            members = [(one.id, 1) for one in daemon.peers() if "group" in one.streams]
            daemon.push("group", {"messages": [], "change": {"members": members, "joined": [(daemon.id, 1, "join")]}})

    def new_file(self, text: str) -> File:
        self.revision += 1
        return File(text, self.revision)


class FakeDaemon:
    """The daemon of one node, with the methods of its client.

    own_tree: the files that this node sees while it is cut off or lags; otherwise None.
    expected: the votes of which it needs more than half, as after `clusterctl expected`.
    hooks:    for the steps `quorum`, `status`, `catch up`, `commit` and `committed`.
    """

    def __init__(self, cluster: FakeCluster, number: int) -> None:
        self._cluster, self.id, self.name = cluster, number, f"n{number}"
        self.members, self.ring, self.expected = {1, 2, 3}, "0", 3
        self.flags: list[str] = []
        self.standalone = self.has_ended_writes = self.joining = False
        self.pid = 1
        self.own_tree: dict[str, File] | None = None
        self.hooks = Hooks()
        self.streams: dict[str, asyncio.Queue[Any]] = {}

    @property
    def tree(self) -> dict[str, File]:
        return self._cluster.tree if self.own_tree is None else self.own_tree

    def lag(self) -> None:
        """Miss all changes until the next write or linearizable read."""
        self.own_tree = dict(self.tree)

    def peers(self) -> list[FakeDaemon]:
        return [one for one in self._cluster.daemons if one.id in self.members]

    def push(self, stream: str, event: object) -> None:
        if stream in self.streams:
            self.streams[stream].put_nowait(event)

    def read_quorum(self) -> Any:
        self.hooks.fire("quorum")
        votes = len(self.members)
        ring = {"time": time.time(), "ring_id": self.ring, "members": sorted(self.members), "reason": ""}
        return {**ring, "quorate": 2 * votes > self.expected, "flags": self.flags, "votes": {"total": votes}}

    def read_status(self) -> Any:
        self.hooks.fire("status")
        node, cluster = (
            {"id": self.id, "name": self.name, "pid": self.pid},
            {"standalone": self.standalone, "joining": self.joining},
        )
        may_fail = {"nodes": sorted(self.members) if len(self.members) == 3 else []}
        nodes = self._list_nodes()
        return {
            "node": node,
            "cluster": cluster,
            "quorum": self.read_quorum(),
            "nodes": nodes,
            "may_fail": may_fail,
            "qdevice": None,
            "problems": [],
        }

    def _list_nodes(self) -> Any:
        return [
            {"id": one.id, "name": one.name, "votes": 1, "addresses": ["127.0.0.1"]}
            | {"online": one.id in self.members, "local": one is self}
            | {"site": None, "mode": "active", "gives_way": None, "too_slow": False}
            for one in self._cluster.daemons
        ]

    async def _catch_up(self, step: str) -> None:
        await asyncio.sleep(0.001)
        self.hooks.fire(step)
        if self.has_ended_writes or not self.read_quorum()["quorate"]:
            raise NoQuorum("this node is not quorate")
        if len(self.members) > 1:
            self.own_tree = None

    async def _follow(self, stream: str, start: Callable[[], object]) -> AsyncIterator[Any]:
        queue = self.streams[stream] = asyncio.Queue()
        start()
        while True:
            yield await queue.get()

    # the client's methods

    async def connect(self) -> Any:
        return SimpleNamespace(node_id=self.id, node_name=self.name)

    async def status(self) -> Any:
        return self.read_status()

    async def config_text(self) -> Any:
        return {"text": self._cluster.config}

    async def nodes(self) -> Any:
        return {"nodes": self._list_nodes()}

    async def files(self, paths: list[str], linearizable: bool = False) -> Any:
        if linearizable:
            await self._catch_up("catch up")
        found = {path: self.tree[path] for path in paths if path in self.tree}
        return {
            "files": [{"path": at, "data": one.text.encode(), "revision": one.revision} for at, one in found.items()]
        }

    async def ls(self, folder: str) -> Any:
        return {"entries": [{"path": path, "type": "file"} for path in self.tree if path.startswith(f"{folder}/")]}

    async def special(self, _: str) -> Any:
        guests = re.findall(r"nodes/(\w+)/qemu-server/(\d+)\.conf", " ".join(self.tree))
        return {"text": json.dumps({"ids": {vmid: {"node": node, "type": "qemu"} for node, vmid in guests}})}

    async def transaction(self, parts: list[dict[str, Any]], conditions: dict[str, int] | None = None) -> None:
        await self._catch_up("commit")
        tree, new_file = self.tree, self._cluster.new_file
        wanted = {part["path"]: part["revision"] for part in parts if "revision" in part} | (conditions or {})
        if any(tree.get(path, File()).revision != revision for path, revision in wanted.items()):
            raise Conflict("a file has another revision")
        for part in (part for part in parts if part["op"] != "mkdir"):
            if part["op"] != "put" and part["path"] not in tree:
                raise NotFound(part["path"])
            text = part["data"].decode() if part["op"] == "put" else tree.pop(part["path"]).text
            if part["op"] != "rm":
                tree[part.get("to", part["path"])] = new_file(text)
        for peer in self.peers():
            peer.push("nodes", None)
        self.hooks.fire("committed")

    async def mkdir(self, path: str, parents: bool) -> None: ...

    async def put(self, path: str, data: bytes) -> None:
        await self.transaction([{"op": "put", "path": path, "data": data}])

    async def remove(self, path: str) -> None:
        await self.transaction([{"op": "rm", "path": path}])

    def watch(self, path: str, reconnect: bool) -> AsyncIterator[Any]:
        return self._follow(path, lambda: None)

    def watch_quorum(self) -> AsyncIterator[Any]:
        return self._follow("verdicts", lambda: self.push("verdicts", self.read_quorum()))

    def watch_shutdown(self) -> AsyncIterator[Any]:
        return self._follow("shutdown", lambda: None)

    def join_group(self, _: str) -> AsyncIterator[Any]:
        return self._follow("group", self._cluster.announce_group)

    async def send_group(self, _: str, messages: list[bytes]) -> None:
        for peer in self.peers():
            peer.push("group", {"messages": [(self.id, 1, data) for data in messages], "change": None})

    async def set_value(self, key: str, data: bytes) -> None:
        self._cluster.values[key, self.name] = {"node": self.name, "key": key, "time": time.time(), "data": data}

    async def values(self, key: str) -> Any:
        return {"values": [value for (name, _), value in self._cluster.values.items() if name == key]}

    async def write_log(self, text: str, tag: str) -> None: ...

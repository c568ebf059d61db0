"""A tree of files without a cluster."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

from cfs.errors import Compacted, Conflict, Exists, IsDirectory, NoSuchEntry, NotEmpty
from cfs.tree.digest import make_entry
from cfs.tree.entries import DIRECTORY, FILE
from clusterd.control.tree_steps import Step
from transport.errors import BadArgument, NoQuorum, TooLarge


class FakePast:
    """The tree at each earlier revision."""

    def __init__(self, files: FakeFiles) -> None:
        self.files = files
        self.trees: dict[int, dict[str, dict[str, Any]]] = {}

    async def log(self, path: str, limit: int, may_touch: Any) -> Any:
        self.remember()
        rows = [
            {**change, "time": 1.0, "size": None, "gap": change["revision"] == 1}
            for change in reversed(self.files.changes)
            if any(f"{name}/".startswith(f"{path}/" if path else "") for name in (change["path"], change["to"]) if name)
            or (change["op"] == "rm" and path.startswith(f"{change['path']}/"))
        ]
        return {"path": path, "revision": self.files.revision, "changes": rows[:limit], "more": len(rows) > limit}

    async def at(self, path: str, revision: int, after: str, may_touch: Any) -> Any:
        self.remember()
        there = self.trees[max(past for past in self.trees if past <= revision)]
        rows = [
            {"path": name, **{key: entry[key] for key in ("type", "revision", "mtime", "data")}}
            for name, entry in sorted(there.items())
            if not path or f"{name}/".startswith(f"{path}/")
        ]
        if not rows:
            raise NoSuchEntry(f"{path}: did not exist")
        return {"revision": revision, "after": None, "entries": rows}

    def remember(self) -> None:
        """Keep the tree of the current revision."""
        self.trees[self.files.revision] = dict(self.files.tree)


class FakeFiles:
    """A tree {path: entry}.

    fail: raised by the next change, or returns that exception for an operation id.
    hang: the next change never returns.
    """

    node_id = 1
    node_name = "n1"
    max_file_bytes = 1 << 20

    def __init__(self) -> None:
        self.revision = 0
        self.tree: dict[str, dict[str, Any]] = {}
        self.changes: list[dict[str, Any]] = []
        self.compacted = 0  # changes up to this revision are forgotten
        self.done: dict[str, dict[str, Any]] = {}
        self.fail: Exception | Callable[[str], Exception] | None = None
        self.hang = False
        self.set_aside: list[dict[str, Any]] = []
        self.quarantined: dict[str, bytes] = {}
        self.calls: list[str] = []
        self.quorate = True
        self.tree_number = 0
        self.past = FakePast(self)

    async def _gate(self, operation_id: str) -> None:
        self.calls.append(operation_id)
        if self.hang:
            await asyncio.Event().wait()
        await asyncio.sleep(0)
        if self.fail is not None:
            failure, self.fail = self.fail, None
            raise failure if isinstance(failure, Exception) else failure(operation_id)
        if not self.quorate:
            raise NoQuorum("1 of 3 votes, 2 needed")

    def start_put(self, path: str, data: bytes, if_revision: int | None, operation_id: str) -> Any:
        return self.put(path, data, if_revision, operation_id)

    async def put(self, path: str, data: bytes, if_revision: int | None, operation_id: str) -> Any:
        await self._gate(operation_id)
        if operation_id in self.done:
            return self.done[operation_id]
        entry = self.tree.get(path)
        current = entry["revision"] if entry else 0
        if if_revision is not None and if_revision != current:
            raise Conflict(f"{path} is at revision {current}, not {if_revision}", current)
        if len(data) > self.max_file_bytes:
            raise TooLarge(f"{path}: {len(data)} bytes")
        self._parent(path)
        self._change("put", path)
        self._enter(path, "file", bytes(data))
        answer = {"path": path, "revision": self.revision, "size": len(data), "durable_on": [1, 3]}
        self.done[operation_id] = answer
        return answer

    async def write(self, path: str, offset: int, data: bytes, truncate: bool, operation_id: str) -> Any:
        await self._gate(operation_id)
        old = self._entry(path)["data"].ljust(offset, b"\0")
        new = old[:offset] + data + (b"" if truncate else old[offset + len(data) :])
        self._change("put", path)
        self._enter(path, "file", new)
        return {"path": path, "revision": self.revision, "size": len(new), "durable_on": [1, 3]}

    async def rm(self, path: str, recursive: bool, operation_id: str) -> Any:
        await self._gate(operation_id)
        self._entry(path)
        below = [name for name in self.tree if name.startswith(path + "/")]
        if below and not recursive:
            raise NotEmpty(f"{path} is not empty")
        self._change("rm", path)
        for name in [path, *below]:
            del self.tree[name]
        return {"path": path, "revision": self.revision}

    async def mkdir(self, path: str, parents: bool, operation_id: str) -> Any:
        await self._gate(operation_id)
        if path in self.tree:
            if parents and self.tree[path]["type"] == "dir":
                return {"path": path, "revision": self.tree[path]["revision"]}
            raise Exists(f"{path} exists")
        if parents:
            parts = path.split("/")
            missing = ["/".join(parts[:n]) for n in range(1, len(parts)) if "/".join(parts[:n]) not in self.tree]
        else:
            self._parent(path)
            missing = []
        for name in [*missing, path]:
            self._change("mkdir", name)
            self._enter(name, "dir", b"")
        return {"path": path, "revision": self.revision}

    async def mv(self, path: str, to: str, operation_id: str) -> Any:
        await self._gate(operation_id)
        self._entry(path)
        self._parent(to)
        self._change("mv", path, to)
        for name in [name for name in self.tree if name == path or name.startswith(path + "/")]:
            self.tree[to + name[len(path) :]] = self.tree.pop(name)
        return {"path": to, "revision": self.revision}

    def mark(self) -> Any:
        limits = {"file_bytes": self.max_file_bytes, "total_bytes": 1 << 27, "entries": 1 << 18, "depth": 32}
        return {
            "node": self.node_name,
            "node_id": self.node_id,
            "revision": self.revision,
            "history": str(self.tree_number),
            "digest": "",
            "writable": self.quorate,
            "reason": "" if self.quorate else "1 of 3 votes, 2 needed",
            "level": 2,
            "limits": limits,
        }

    def step(self, known: Any, mark: Any) -> Any:
        """Return the whole tree every time."""
        kinds = {"dir": DIRECTORY, "file": FILE}
        entries = [
            make_entry(
                path,
                kinds[entry["type"]],
                entry["data"],
                revision=entry["revision"],
                created=entry["revision"],
                mtime=1,
                writer=1,
            )
            for path, entry in self.tree.items()
        ]
        return Step(True, (), tuple(entries), self.revision)

    def start_transaction(self, conditions: Any, parts: Any, operation_id: str) -> Any:
        return self.transaction(conditions, parts, operation_id)

    async def transaction(self, conditions: Any, parts: Any, operation_id: str) -> Any:
        for path, revision in conditions:
            current = self.tree.get(path, {"revision": 0})["revision"]
            if current != revision:
                conflict = Conflict(f"{path} changed", current)
                conflict.final = True  # like every refusal that the real store has recorded as an outcome
                raise conflict
        for number, part in enumerate(parts):
            if number:  # `put` ignores an operation that it has already done
                self.done.pop(operation_id, None)
            match part.op:
                case "put":
                    await self.put(part.path, part.data, part.revision, operation_id)
                case "mkdir":
                    await self.mkdir(part.path, part.parents, operation_id)
                case "mv":
                    await self.mv(part.path, part.to, operation_id)
                case "rm":
                    await self.rm(part.path, part.recursive, operation_id)
        return {"revision": self.revision, "durable_on": [1, 3]}

    async def cat(self, path: str, linearizable: bool) -> Any:
        if linearizable:
            await self._gate("")
        entry = self._entry(path)
        if entry["type"] == "dir":
            raise IsDirectory(f"{path} is a directory")
        return {"path": path, **{key: entry[key] for key in ("revision", "size", "mtime", "data")}}

    async def read_files(self, paths: list[str], linearizable: bool) -> Any:
        if linearizable:
            await self._gate("")
        there = [path for path in paths if self.tree.get(path, {"type": None})["type"] == "file"]
        files = [await self.cat(path, False) for path in there]
        return {"revision": self.revision, "files": files, "missing": [path for path in paths if path not in there]}

    def stat(self, path: str) -> Any:
        if not path:
            return self._row("", {"type": "dir", "size": 0, "revision": 0, "mtime": 0.0, "writer": None})
        return self._row(path, self._entry(path))

    def ls(self, path: str, recursive: bool, after: str | None, limit: int) -> Any:
        if path and self._entry(path)["type"] != "dir":
            names = [path]
        else:
            start = path + "/" if path else ""
            names = [n for n in self.tree if n.startswith(start) and (recursive or "/" not in n[len(start) :])]
        names = sorted(n for n in names if after is None or n > after)
        rows = [self._row(name, self.tree[name]) for name in names[:limit]]
        return {"path": path, "revision": self.revision, "entries": rows, "more": len(names) > limit}

    def changes_since(self, after: int, limit: int) -> Any:
        if after < self.compacted:
            raise Compacted(f"changes before revision {self.compacted} are no longer kept", self.compacted)
        if after > self.revision:
            raise BadArgument(f"revision {after} is ahead of the tree ({self.revision})")
        return [dict(change) for change in self.changes if change["revision"] > after][:limit]

    async def discarded(self) -> Any:
        aside = {"time": 1.5, "id": "1.1a4", "revisions": [40, 44], "entries": 3, "file": "discarded/1.1a4.tar"}
        return {"discarded": self.set_aside or [aside | {"kind": "tail", "reason": "a merge", "planned": False}]}

    async def read_discarded(self, ident: str, path: str) -> Any:
        """Return one item with these files: path -> content."""
        if path:
            if path not in self.quarantined:
                raise NoSuchEntry(f"{path} is not among the quarantined files")
            return {"id": ident, "entries": [], "data": self.quarantined[path]}
        rows = [
            {
                "path": name,
                "type": "file",
                "size": len(data),
                "revision": 1,
                "writer": 1,
                "mtime": 1.0,
                "complete": True,
                "present": "other" if name in self.tree else "missing",
            }
            for name, data in self.quarantined.items()
        ]
        return {"id": ident, "entries": rows, "data": None}

    def outcome(self, operation_id: str) -> Any:
        done = self.done.get(operation_id)
        return {
            "id": operation_id,
            "outcome": "done" if done else "unknown",
            "revision": done["revision"] if done else None,
            "message": None,
        }

    def _entry(self, path: str) -> dict[str, Any]:
        if path not in self.tree:
            raise NoSuchEntry(f"{path}: no such entry")
        return self.tree[path]

    def _parent(self, path: str) -> None:
        parent, _, _ = path.rpartition("/")
        if parent:
            self._entry(parent)

    def _enter(self, path: str, kind: str, data: bytes) -> None:
        self.tree[path] = {
            "type": kind,
            "size": len(data),
            "data": data,
            "revision": self.revision,
            "mtime": 1700000000.5,
            "writer": self.node_id,
        }

    def _row(self, path: str, entry: dict[str, Any]) -> dict[str, Any]:
        return {"path": path, **{key: entry[key] for key in ("type", "size", "revision", "mtime", "writer")}}

    def _change(self, op: str, path: str, to: str | None = None) -> None:
        self.past.remember()
        self.revision += 1
        change = {"revision": self.revision, "op": op, "path": path, "to": to, "writer": self.node_id}
        self.changes.append(change)
        for wake in list(self.store_watchers):
            wake()

"""Makes conditional changes to files. Each function's result has the same fields as its unconditional counterpart."""

from __future__ import annotations

from typing import TYPE_CHECKING, TypedDict, Unpack

from clusterd.paths import LEASES

if TYPE_CHECKING:
    from clusterd.client import Client
    from clusterd.control.responses.files import Changed, Written


class WriteOptions(TypedDict, total=False):
    """The arguments that all writes of the client accept."""

    timeout: float
    operation_id: str | None


def put_locked(client: Client, path: str, data: bytes, lock: str, token: int, **write: Unpack[WriteOptions]) -> Written:
    """Write a file only if `token` is still the lock's current fencing token. Raises Conflict otherwise."""
    done = client.transaction([{"op": "put", "path": path, "data": data}], {f"{LEASES}/{lock}": token}, **write)
    return {"path": path.strip("/"), "revision": done["revision"], "size": len(data), "durable_on": done["durable_on"]}


def remove(client: Client, path: str, recursive: bool, revision: int | None, **write: Unpack[WriteOptions]) -> Changed:
    """Remove a file or directory. Raises Conflict if `revision` is given and does not match the entry's revision."""
    if revision is None:
        return client.remove(path, recursive=recursive, **write)
    done = client.transaction([{"op": "rm", "path": path, "recursive": recursive}], {path: revision}, **write)
    return {"path": path.strip("/"), "revision": done["revision"]}


def move(client: Client, source: str, target: str, overwrite: bool, **write: Unpack[WriteOptions]) -> Changed:
    """Move a file or directory. Raises Conflict if the target exists, unless `overwrite` is True."""
    if overwrite:
        return client.move(source, target, **write)
    done = client.transaction([{"op": "mv", "path": source, "to": target}], {target: 0}, **write)
    return {"path": target.strip("/"), "revision": done["revision"]}

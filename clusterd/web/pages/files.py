"""The files that all nodes share: directories, and the content and history of each file.

Private files, such as keys, are never sent to a browser, not even to an administrator's.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any
from urllib.parse import quote

from starlette.requests import Request
from starlette.responses import Response

from clusterd.client import AsyncClient, NotFound
from clusterd.control.responses.files import PastChange
from clusterd.control.responses.status import Status
from clusterd.web.file_response import file_response
from clusterd.web.file_text import text_of
from clusterd.web.tree_paths import describe_path, fs_command, is_secret, tree_path

CHANGES = 20


async def load(request: Request, cluster: AsyncClient, status: Status) -> Mapping[str, Any] | Response:
    path = tree_path(request)
    frame = {**describe_path(path), "entries": None, "more": False, "text": None, "file": None, "gone": None}
    try:
        entry = await cluster.stat(path) if path else None
    except NotFound:
        return {**frame, "gone": await _find_end(cluster, path), "command": fs_command("log", path)}
    if entry is None or entry["type"] == "dir":
        listing = await anext(cluster.pages(path))  # enough for a page, however many entries the directory has
        entries = [one for one in listing["entries"] if not is_secret(one["path"])]
        rows = [{**one, "name": one["path"].rpartition("/")[2]} for one in entries]
        rows.sort(key=lambda one: (one["type"] != "dir", one["name"]))
        return {**frame, "entries": rows, "more": listing["more"], "command": fs_command("ls", *filter(None, [path]))}
    file = await cluster.cat(path)
    if "download" in request.query_params:
        return _download(path, file["data"])
    changes = (await cluster.history(path, CHANGES))["changes"]
    names = {node["id"]: node["name"] for node in status["nodes"]}
    writers = [{**change, "writer": names.get(change["writer"] or 0)} for change in changes]
    text = text_of(file["data"])
    return {**frame, "file": file, "text": text, "changes": writers, "command": fs_command("cat", path)}


async def _find_end(cluster: AsyncClient, path: str) -> PastChange:
    """Return the change that removed or renamed a file or directory. Raises NotFound if the history has none."""
    for change in (await cluster.history(path, 1))["changes"]:
        if change["op"] in ("rm", "mv"):
            return change
    raise NotFound(f"{path} does not exist")


def _download(path: str, data: bytes) -> Response:
    name = quote(path.rpartition("/")[2], safe="")
    return file_response(
        data, {"content-disposition": f"attachment; filename*=UTF-8''{name}", "cache-control": "no-store"}
    )

"""The page that shows and restores this node's quarantined files, which were replaced during a merge or a join.

The *Restore* button submits the old content to the file editor (file_editor.py). A restore never overwrites a change
that the user has not seen.
"""

from __future__ import annotations

import asyncio
import base64
from collections.abc import Mapping
from typing import Any

from starlette.requests import Request

from clusterd.client import AsyncClient, NotFound
from clusterd.control.responses.status import Status
from clusterd.web.differences import compare
from clusterd.web.file_text import text_of
from clusterd.web.tree_paths import describe_path, fs_command, is_secret, tree_path

SHOWN = 1000
"""Maximum number of files in the list."""


async def load(request: Request, cluster: AsyncClient, _: Status) -> Mapping[str, Any]:
    path, ident = tree_path(request), request.query_params["quarantine"]
    frame = {
        **describe_path(path),
        "ident": ident,
        "items": None,
        "entries": None,
        "file": None,
        "command": fs_command("discarded", *filter(None, (ident, path)), options=("--restore",) if path else ()),
    }
    if "x-parts" in request.headers:  # reading can take seconds, and quarantined files do not change
        return frame
    if not ident:
        return {**frame, "items": (await cluster.discarded())["discarded"]}
    if not path:
        entries = (await cluster.read_discarded(ident))["entries"]
        different = [one for one in entries if one["present"] != "same" and not is_secret(one["path"])]
        return {**frame, "entries": different[:SHOWN], "more": len(different) > SHOWN}
    data = (await cluster.read_discarded(ident, path))["data"] or b""
    return {**frame, "file": await _compare(cluster, path, data)}


async def _compare(cluster: AsyncClient, path: str, data: bytes) -> Mapping[str, Any]:
    """Return the template variables for a quarantined file, including a diff against the current version."""
    try:
        current = await cluster.cat(path)
    except NotFound:
        revision, difference = 0, None
    else:
        revision, difference = current["revision"], await asyncio.to_thread(compare, current["data"], data)
    return {
        "size": len(data),
        "text": text_of(data),
        "data": base64.b64encode(data).decode(),
        "revision": revision,
        "difference": difference,
    }

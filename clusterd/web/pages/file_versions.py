"""Compares an earlier version of a file with the current one, as `clusterctl fs diff` does."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from starlette.requests import Request

from clusterd.client import AsyncClient, Denied, UsageError
from clusterd.control.responses.status import Status
from clusterd.web.commands import Commands, caller_of
from clusterd.web.requests import while_connected
from clusterd.web.tree_paths import describe_path, fs_command, is_secret, tree_path
from clusterd.web.worker.messages import Order

_CHANGES = 1000


class FileVersions:
    """Serves the page that compares two versions of a file.

    commands: runs the comparison in a separate process, because it can be slow.
    """

    def __init__(self, commands: Commands) -> None:
        self._commands = commands

    async def load(self, request: Request, cluster: AsyncClient, _: Status) -> Mapping[str, Any]:
        path, since = tree_path(request), request.query_params["since"]
        if not (since.isascii() and since.isdigit() and len(since) < 20):
            raise UsageError("the revision is not a number")
        await _refuse_private_past(cluster, path, int(since))
        order = Order("fs diff", {"PATH": path, "--revision": since})
        refreshed = "x-parts" in request.headers  # the comparison is not repeated while the page is open
        difference = None
        if not refreshed:
            comparing = self._commands.run(await caller_of(request, cluster), order)
            difference = await while_connected(request, comparing)
        return {
            **describe_path(path),
            "since": int(since),
            "difference": difference,
            "command": fs_command("diff", path, options=("--revision", since)),
        }


async def _refuse_private_past(cluster: AsyncClient, path: str, since: int) -> None:
    """Raise Denied if the file was private at revision `since`, even if it has been moved to a public path later."""
    if (await cluster.stat(path))["type"] != "file":
        raise UsageError(f"{path} is a directory", "compare its files one by one")
    for change in (await cluster.history(path, _CHANGES))["changes"]:
        if change["revision"] > since and is_secret(change["path"]):
            raise Denied(f"{path} was private at revision {since}", "use `clusterctl fs diff` on a node")

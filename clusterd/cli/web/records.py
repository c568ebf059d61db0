"""Reads and changes the records of users and API tokens, which are private files in the tree."""

from __future__ import annotations

import contextlib

from clusterd.cli.context import CommandContext
from clusterd.client import Client, Conflict, NotFound


def read_all(client: Client, folder: str) -> dict[str, bytes]:
    """Return name -> content for the records in a folder."""
    with contextlib.suppress(NotFound):
        return {
            entry["path"].rpartition("/")[2]: client.cat(entry["path"])["data"]
            for entry in client.ls(folder)["entries"]
            if entry["type"] == "file"
        }
    return {}


def create(context: CommandContext, path: str, data: bytes, what: str) -> None:
    """Create a record, unless this is a dry run. Raises Conflict if it already exists.

    what: the record for the cluster log and errors, such as `user anna`.
    """
    with context.client() as client:
        if context["dry-run"]:
            with contextlib.suppress(NotFound):
                client.stat(path)
                raise Conflict(f"{what} already exists", "nothing was changed")
            return
        client.mkdir(path.rpartition("/")[0], parents=True)
        try:
            client.cas(path, data, 0)
        except Conflict:
            raise Conflict(f"{what} already exists", "nothing was changed") from None


def remove(context: CommandContext, path: str, what: str) -> int:
    """Remove a record, unless it is already removed, and print the result."""
    done = f"{what} {'would be' if context['dry-run'] else 'was'} removed"
    with context.client() as client:
        try:
            client.stat(path)
            if not context["dry-run"]:
                client.remove(path)
        except NotFound:
            done = ""
    answer = {"changed": [done] if done else [], "dry_run": bool(context["dry-run"])}
    context.print_answer(answer, lambda: done or f"{what} is already removed; nothing was changed")
    return 0

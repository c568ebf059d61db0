"""Dialogs that create, rename, delete and restore files and directories of the replicated tree."""

from __future__ import annotations

from urllib.parse import quote

from starlette.requests import Request

from cfs.tree.permissions import may_contain_private
from clusterd.client import AsyncClient, Denied
from clusterd.control.responses.files import Entry
from clusterd.control.responses.status import Status
from clusterd.text import plural
from clusterd.web import formats
from clusterd.web.dialogs.dialog import Choice, Dialog, Field
from clusterd.web.tree_paths import normal_path


async def make_directory(request: Request, _: AsyncClient, __: Status) -> Dialog:
    above = normal_path(request.query_params.get("IN", ""))
    return Dialog(
        command="fs mkdir",
        title="New directory",
        text="The directory appears on all nodes.",
        fields=(Field("PATH", "Path", value=f"{above}/" if above else "", required=True),),
        button="Create",
        back=_page(above),
        previews=False,
        repeatable=True,
    )


async def move(request: Request, _: AsyncClient, __: Status) -> Dialog:
    path = normal_path(request.query_params.get("FROM", ""))
    if may_contain_private(path):
        raise Denied(f"{path or '/'} contains private files, which cannot be moved here", "use `clusterctl fs mv`")
    return Dialog(
        command="fs mv",
        title=f"Rename {path}",
        text="Everything in a directory moves with it.",
        fields=(
            _fixed("FROM", path),
            Field("TO", "New path", value=path, required=True),
            Field("--no-clobber", "Do not replace a file that has this name", type="checkbox", value="yes"),
        ),
        button="Rename",
        back=_page(path),
        previews=False,
        repeatable=True,
    )


async def delete(request: Request, cluster: AsyncClient, _: Status) -> Dialog:
    path = normal_path(request.query_params.get("PATH", ""))
    entry = await cluster.stat(path)
    seen = "" if entry["type"] == "dir" else str(entry["revision"])
    return Dialog(
        command="fs rm",
        title=f"Delete {path}",
        text=await _describe_loss(cluster, entry),
        fields=(
            _fixed("PATH", path),
            *(
                (Field("--revision", type="hidden", value=seen),)
                if seen
                else (Field("--recursive", "Delete everything in it", type="checkbox", required=True),)
            ),
        ),
        button="Delete",
        back=_page(path),
        dangerous=True,
        previews=False,
        repeatable=True,
    )


async def restore(request: Request, _: AsyncClient, __: Status) -> Dialog:
    path = normal_path(request.query_params.get("PATH", ""))  # a link must not name a private file for its user
    revision = request.query_params.get("--revision", "")
    return Dialog(
        command="fs restore",
        title=f"Restore revision {revision[:20]} of {path}",
        text="The old content is saved as a new revision. The current revision stays in the history.",
        fields=(
            _fixed("PATH", path),
            Field("--revision", type="hidden", required=True),
        ),
        button="Restore",
        back=_page(path),
        previews=False,
    )


def _fixed(name: str, path: str) -> Field:
    """Return a hidden field that holds the path for which the dialog was opened."""
    return Field(name, type="hidden", value=path, choices=(Choice(path, path),), required=True)


async def _describe_loss(cluster: AsyncClient, entry: Entry) -> str:
    """Return a text that explains what deleting this file or directory will remove."""
    kept = "It can be restored for 30 days."
    if entry["type"] != "dir":
        return f"This deletes the file ({formats.size(entry['size'])}) on all nodes. {kept}"
    listing = await anext(cluster.pages(entry["path"], recursive=True))
    rows = listing["entries"]
    count = f"{'more than ' if listing['more'] else ''}{plural(len(rows), 'entry', 'entries')}"
    size = sum(row["size"] for row in rows)
    return f"This deletes the directory with {count} ({formats.size(size)}) on all nodes. {kept}"


def _page(path: str) -> str:
    """Return the URL of the page that shows a file or directory."""
    return f"/files/{quote(path)}" if path else "/files"

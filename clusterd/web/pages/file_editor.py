"""Creates and changes files, either in a text editor or by upload.

The URL is `/files/PATH?edit=REVISION`, with the revision that the user has seen, or `/files/DIRECTORY?new`. If the file
cannot be saved, the page shows the reason and keeps everything that the user typed.
"""

from __future__ import annotations

import asyncio
import base64
from collections.abc import Mapping
from typing import Any
from urllib.parse import quote

from starlette.requests import Request
from starlette.responses import RedirectResponse, Response

from clusterd.client import AsyncClient, ClientError, NotFound, UsageError
from clusterd.client.protocol import WRITE_TIMEOUT
from clusterd.control.codes import CHANGE_TIMEOUT
from clusterd.control.responses.status import Status
from clusterd.paths import CONFIGURATION
from clusterd.web.file_text import ENDINGS, data_of, ending_of, text_of
from clusterd.web.requests import MAX_REPEATED
from clusterd.web.saving import Attempt, Draft, save
from clusterd.web.tree_paths import describe_path, fs_command, normal_path, tree_path
from clusterd.web.uploads import Upload, body_limit, read_upload

_LARGE_FORMS = 4
"""Maximum number of forms with files that are handled at the same time. The others wait."""
_SMALL_FORM = 16 * 1024
"""Maximum size in bytes of a form that is returned to a caller who has not been identified. The page's script does not
send a form while the session or the daemon is gone, so it loses no larger text either."""


class FileEditor:
    """Serves the page on which users edit or upload a file."""

    def __init__(self) -> None:
        self._users = asyncio.Semaphore(_LARGE_FORMS)

    async def load(self, request: Request, cluster: AsyncClient, status: Status) -> Mapping[str, Any] | Response:
        if request.method != "POST":
            return await self._open(request, cluster, status)
        (await cluster.connect()).check_change({})  # before the body is read
        async with self._users:
            request.state.upload = None  # until it has been read without an error
            upload = await read_upload(request, body_limit((await cluster.connect()).max_file_bytes))
            request.state.upload = upload
            draft, problem = _draft_of(request, upload)
            if problem is None:
                limit = CHANGE_TIMEOUT if draft.path == CONFIGURATION else WRITE_TIMEOUT
                attempt = await save(cluster, draft, timeout=limit)
            else:
                attempt = Attempt(False, draft, problem)
        if attempt.saved:
            return RedirectResponse(f"/files/{quote(draft.path)}", 303)
        return _form(request, attempt.draft, upload.fields.get("ending", ""), attempt)

    async def keep(self, request: Request, error: ClientError) -> Mapping[str, Any]:
        """Return the template variables that show the user's input again after an error, such as an expired session."""
        if not hasattr(request.state, "upload"):
            request.state.upload = await read_upload(request, _SMALL_FORM)
        upload: Upload | None = request.state.upload
        if upload is None:
            raise error
        draft, _ = _draft_of(request, upload)
        return _form(request, draft, upload.fields.get("ending", ""), Attempt(False, draft, error))

    async def _open(self, request: Request, cluster: AsyncClient, status: Status) -> Mapping[str, Any] | Response:
        path = tree_path(request)
        if "new" in request.query_params:
            if path:
                await cluster.stat(path)
            return _form(request, Draft(path, 0, b""), "lf")
        seen = request.query_params["edit"]
        if "x-parts" in request.headers:  # only a hint is updated while the page is open
            revision = await _revision_of(cluster, path)
            return {**_form(request, Draft(path, revision, b""), ""), "changed": seen != str(revision)}
        file = await cluster.cat(path)
        if seen != str(file["revision"]):
            return RedirectResponse(f"/files/{quote(path)}?edit={file['revision']}", 303)
        return _form(request, Draft(path, file["revision"], file["data"]), ending_of(text_of(file["data"]) or "") or "")


async def _revision_of(cluster: AsyncClient, path: str) -> int:
    try:
        return (await cluster.stat(path))["revision"]
    except NotFound:
        return 0


def _draft_of(request: Request, upload: Upload) -> tuple[Draft, ClientError | None]:
    """Return the user's version of the file, and an error if the file name is invalid (otherwise None)."""
    fields, new = upload.fields, "new" in request.query_params
    path = tree_path(request)
    problem: ClientError | None = None
    name, data = upload.files.get("file", ("", b""))
    if new:
        given = fields.get("name", "").strip("/") or name
        if len(given) > MAX_REPEATED:
            raise UsageError("the name is too long")
        try:
            path = normal_path(f"{path}/{given}")
            problem = None if given else UsageError("the new file needs a name")
        except ClientError as error:
            path, problem = f"{path}/{given}", error
    if "file" not in upload.files:
        data = _content_of(fields)
        if new and "text" in fields and data and not data.endswith(b"\n"):
            data += b"\n"
    revision = fields.get("revision", "0")
    if not (revision.isascii() and revision.isdigit() and len(revision) < 20):
        raise UsageError("the form is not valid")
    return Draft(path, int(revision), data, fields.get("operation_id", "")[:64]), problem


def _content_of(fields: Mapping[str, str]) -> bytes:
    """Return the typed text, or the uploaded file that the form has kept from an earlier attempt."""
    if "data" not in fields:
        return data_of(fields.get("text", ""), fields.get("ending", ""))
    try:
        return base64.b64decode(fields["data"], validate=True)
    except ValueError:
        raise UsageError("the form is not valid") from None


def _form(request: Request, draft: Draft, ending: str, attempt: Attempt | None = None) -> Mapping[str, Any]:
    """Return the template's variables for a draft."""
    new = "new" in request.query_params
    text = text_of(draft.data)
    editable = text is not None and ending_of(text) is not None
    path = tree_path(request)
    return {
        **describe_path(path),
        "new": new,
        "name": draft.path.removeprefix(f"{path}/") if new and attempt else "",
        "draft": draft,
        "text": text if editable else None,
        "data": "" if editable or attempt is None else base64.b64encode(draft.data).decode(),
        "ending": ending if ending in ENDINGS else "lf",
        "attempt": attempt,
        "changed": False,
        "is_config": draft.path == CONFIGURATION,
        "command": fs_command("edit", draft.path) if draft.path else "clusterctl fs edit PATH",
    }

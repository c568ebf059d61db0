"""The page for Proxmox VE's datacenter options: forms for two options, and a text editor for datacenter.cfg.

Concurrent changes are never overwritten, because the page submits the revision that it showed (clusterd/web/saving.py).
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from starlette.requests import Request
from starlette.responses import RedirectResponse, Response

from clusterd.client import AsyncClient, NotFound, UsageError
from clusterd.config.datacenter import find_errors, read_properties, set_properties
from clusterd.control.responses.status import Status
from clusterd.paths import DATACENTER
from clusterd.web.file_text import data_of, ending_of, text_of
from clusterd.web.links import read_networks
from clusterd.web.requests import read_form
from clusterd.web.saving import Attempt, Draft, save

ADDRESS = "/options/datacenter"
_FORMS = {"migration": ("type", "network"), "next-id": ("lower", "upper")}
"""Option -> its properties that the form sets."""


async def load(request: Request, cluster: AsyncClient, status: Status) -> Mapping[str, Any] | Response:
    seen = await _read(cluster)
    attempt = None
    if request.method == "POST":
        attempt = await _save(request, cluster, seen)
        if attempt.saved:
            return RedirectResponse(f"{ADDRESS}?saved={attempt.draft.revision}", 303)
    draft = attempt.draft if attempt else seen
    text = text_of(draft.data)
    current = text_of(seen.data) or ""
    networks = [str(one.network) for one in await read_networks(cluster, status) if not one.problem]
    migration = read_properties(current, "migration")
    present = migration.get("network", "")
    return {
        "attempt": attempt,
        "draft": draft,
        "text": text,
        "ending": ending_of(text or ""),
        "saved": request.query_params.get("saved") == str(seen.revision),
        "migration": migration,
        "numbers": read_properties(current, "next-id"),
        "networks": networks if present in ("", *networks) else [present, *networks],
    }


async def _read(cluster: AsyncClient) -> Draft:
    """Return the current version of datacenter.cfg, or an empty version with revision 0 if the file does not exist."""
    try:
        file = await cluster.cat(DATACENTER)
    except NotFound:
        return Draft(DATACENTER, 0, b"")
    return Draft(DATACENTER, file["revision"], file["data"])


def _set_options(text: str, form: Mapping[str, str]) -> str:
    """Apply a submitted form's changes to the text of datacenter.cfg. The lines of other options stay unchanged."""
    for option, names in _FORMS.items():
        present = read_properties(text, option)
        wanted = {name: form[name].strip() for name in names if name in form}
        if any(value != present.get(name, "") for name, value in wanted.items()):
            text = set_properties(text, option, wanted)
    return text


async def _save(request: Request, cluster: AsyncClient, present: Draft) -> Attempt:
    """Save the submitted form: either the whole text, or the properties of some options."""
    form = await read_form(request)
    revision = form.get("revision", "")
    if not (revision.isascii() and revision.isdigit() and len(revision) < 20):
        raise UsageError("the form is not valid")
    if "text" in form:
        data = data_of(form["text"], form.get("ending", ""))
        text = data.decode()
    else:
        current = text_of(present.data)
        if current is None:
            raise UsageError(f"{DATACENTER} is not text, so it cannot be changed here", "replace it on the Files page")
        text = _set_options(current, form)
        data = text.encode()
    draft = Draft(DATACENTER, int(revision), data, form.get("operation_id", "")[:64])
    if errors := find_errors(text):
        return Attempt(False, draft, UsageError("; ".join(errors)))
    return await save(cluster, draft)

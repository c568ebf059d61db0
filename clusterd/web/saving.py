"""Saves a file that a user has edited, but never over a change that somebody else has made in the meantime.

A page shows a version of a file together with its revision. `save` writes the user's version only if the file still has
this revision. Otherwise, and after every other failure, the page shows the user's version again, so nothing is lost.
templates/saving.html contains the macros for such pages.

    attempt = await save(cluster, Draft("datacenter.cfg", revision, data))
    if attempt.saved:
        return RedirectResponse(...)
    return {"attempt": attempt, ...}
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field, replace

from clusterd.client import AsyncClient, ClientError, Conflict, Failed, NotFound, OutcomeUnknown
from clusterd.web.differences import DiffLine, compare
from clusterd.web.file_text import text_of


@dataclass(frozen=True, slots=True)
class Draft:
    """A user's version of a file.

    revision:     the revision of the version that the user has seen; 0 if the file did not exist.
    operation_id: set if the outcome of an earlier attempt is unknown. The next attempt then has the same id, so the
                  change is made at most once.
    """

    path: str
    revision: int
    data: bytes = field(repr=False)
    operation_id: str = ""


@dataclass(frozen=True, slots=True)
class Attempt:
    """The result of an attempt to save a draft.

    saved:      True if the file now has the draft's content. `draft.revision` is then the file's new revision.
    draft:      the draft for the next attempt. After a conflict, it carries the revision of the conflicting version, so
                saving it again would overwrite that version.
    error:      why the draft was not saved.
    theirs:     after a conflict, the content that somebody else has written, or None if they have removed the file.
    difference: after a conflict, the diff from the conflicting version to the draft.
    """

    saved: bool
    draft: Draft
    error: ClientError | None = None
    theirs: bytes | None = None
    difference: tuple[DiffLine, ...] = ()

    @property
    def theirs_text(self) -> str | None:
        return None if self.theirs is None else text_of(self.theirs)

    @property
    def is_conflict(self) -> bool:
        return isinstance(self.error, Conflict)

    @property
    def is_unknown(self) -> bool:
        """True if it is unknown whether the draft was saved. The only safe next step is to retry the same draft."""
        return bool(self.draft.operation_id)


async def save(cluster: AsyncClient, draft: Draft, *, timeout: float = 10.0) -> Attempt:
    """Save a draft, unless the file has changed since the user loaded it. Never raises ClientError."""
    try:
        written = await cluster.cas(
            draft.path, draft.data, draft.revision, timeout=timeout, operation_id=draft.operation_id or None
        )
    except Conflict as error:
        return await _show_conflict(cluster, draft, error)
    except OutcomeUnknown as error:
        if error.expired:  # asking again would have no effect, so the current version must decide
            return await _show_conflict(cluster, draft, error)
        return Attempt(False, replace(draft, operation_id=error.operation_id or draft.operation_id), error)
    except ClientError as error:
        is_final = error.final or error.code == "USAGE"  # other errors say nothing about an earlier attempt
        return Attempt(False, replace(draft, operation_id="") if is_final else draft, error)
    return Attempt(True, replace(draft, revision=written["revision"], operation_id=""))


async def _show_conflict(cluster: AsyncClient, draft: Draft, error: ClientError) -> Attempt:
    """Compare the draft with the file's current version after a conflict. If they match, report the draft as saved."""
    theirs, revision = None, 0
    try:
        current = await cluster.cat(draft.path, linearizable=True)
        theirs, revision = current["data"], current["revision"]
    except NotFound:
        pass
    except ClientError as failure:
        return Attempt(False, draft, failure)
    rebased = replace(draft, revision=revision, operation_id="")
    if theirs == draft.data:
        return Attempt(True, rebased)
    if revision == draft.revision:
        return Attempt(False, rebased, Failed(f"{draft.path} still has its previous content", "save again"))
    verb = "changed" if theirs is not None and draft.revision else "created" if theirs is not None else "removed"
    conflict = Conflict(f"{draft.path} was {verb} in the meantime", current_revision=revision)
    difference = await asyncio.to_thread(compare, theirs or b"", draft.data)
    return Attempt(False, rebased, conflict, theirs, difference)

"""Translates errors into the codes, hints and errno names that clients of the local socket receive."""

from __future__ import annotations

import errno
from typing import TYPE_CHECKING, Any

from cfs import errors as cfs
from clusterd.control.codes import USUAL_HINTS
from transport.errors import BadArgument, NoQuorum, OutcomeUnknown, QueueFull, Refused, TooLarge

if TYPE_CHECKING:
    from pydantic import ValidationError


class ConfigRefused(Refused):
    """Raised for a configuration that cannot be applied.

    problems: all reasons, each as `FILE:LINE: sentence` or `node N: reason`.
    """

    def __init__(self, message: str, problems: tuple[str, ...] = ()) -> None:
        super().__init__(message)
        self.problems = problems


class CodeRequired(cfs.Denied):
    """Raised if the cluster's password is sent without the code of its second factor."""


class SentInPart(OutcomeUnknown):
    """Raised if the ring accepted only the first `sent` messages of a request. The others will not be sent."""

    def __init__(self, sent: int, of: int, why: str) -> None:
        super().__init__(f"only the first {sent} of {of} messages were sent: {why}")
        self.sent = sent


_UNCHANGED = "nothing was changed"

CODES: list[tuple[type[BaseException], str, str]] = [
    (NoQuorum, "NO_QUORUM", USUAL_HINTS["no_quorum"]),
    (cfs.Expired, "OUTCOME_UNKNOWN", "check whether the change was made; this operation id cannot be used again"),
    (SentInPart, "OUTCOME_UNKNOWN", "resend only the remaining messages"),
    (OutcomeUnknown, "OUTCOME_UNKNOWN", "the change may have been made: check before retrying"),
    (cfs.NoSuchEntry, "NOT_FOUND", ""),
    (cfs.Conflict, "CONFLICT", "read the current state, then retry"),
    (cfs.Exists, "CONFLICT", _UNCHANGED),
    (cfs.NotEmpty, "CONFLICT", _UNCHANGED),
    (cfs.Denied, "DENIED", ""),
    (cfs.NameInvalid, "USAGE", ""),
    (cfs.TooDeep, "LIMIT", _UNCHANGED),
    (cfs.NoSpace, "LIMIT", _UNCHANGED),
    (cfs.StagingGone, "FAILED", "nothing was changed; retry with a new operation id"),
    (cfs.DiskFailed, "LIMIT", "nothing was changed; run `clusterctl status` to see which disks failed"),
    (cfs.Compacted, "FAILED", "read the files again, then watch from its revision"),
    (ConfigRefused, "CONFIG", _UNCHANGED),
    (QueueFull, "LIMIT", "nothing was changed; try again later"),
    (TooLarge, "LIMIT", _UNCHANGED),
    (BadArgument, "USAGE", ""),
    (Refused, "FAILED", ""),
]
"""(class, code, hint). The first matching class applies. All other errors have the code FAILED."""


ERRNO: list[tuple[type[BaseException], int]] = [
    (NoQuorum, errno.EROFS),
    (cfs.NoSuchEntry, errno.ENOENT),
    (cfs.Exists, errno.EEXIST),
    (cfs.NotEmpty, errno.ENOTEMPTY),
    (cfs.Conflict, errno.ESTALE),
    (cfs.IsDirectory, errno.EISDIR),
    (cfs.NotDirectory, errno.ENOTDIR),
    (cfs.Denied, errno.EACCES),
    (cfs.NameInvalid, errno.EINVAL),
    (cfs.TooDeep, errno.ENAMETOOLONG),
    (cfs.NoSpace, errno.ENOSPC),
    (cfs.DiskFailed, errno.EIO),
    (QueueFull, errno.EAGAIN),
    (TooLarge, errno.EFBIG),
    (BadArgument, errno.EINVAL),
    (ConfigRefused, errno.EPERM),  # EINVAL would make mv report a move of a directory into itself
    (OutcomeUnknown, errno.ETIMEDOUT),
]
"""(class, errno) for programs that use the mounted file system. The first match applies. All other errors are EIO."""


def describe(error: BaseException, node: int | None) -> dict[str, Any]:
    """Return the error object for a ClusterError, including class-specific fields such as `current_revision`."""
    code, hint = next(((code, hint) for kind, code, hint in CODES if isinstance(error, kind)), ("FAILED", ""))
    answer = make(code, str(error), hint, node)
    answer["errno"] = errno.errorcode[next((number for kind, number in ERRNO if isinstance(error, kind)), errno.EIO)]
    if code == "CONFLICT":
        answer["current_revision"] = getattr(error, "current_revision", None)
    if isinstance(error, OutcomeUnknown):
        answer["operation_id"] = error.operation_id
        if error.operation_id and not isinstance(error, cfs.Expired):
            answer["hint"] = (
                f"the change may have been made: run `clusterctl fs outcome {error.operation_id}` before retrying"
            )
    if isinstance(error, Refused) and error.final:
        answer["final"] = True
    if isinstance(error, SentInPart):
        answer["sent"] = error.sent
    if isinstance(error, cfs.StagingGone):  # clients handle errors with a `reason` automatically
        answer["reason"] = "staging_gone"
    if isinstance(error, CodeRequired):
        answer["reason"] = "code_required"
    if isinstance(error, cfs.Expired):
        answer["reason"] = "stale" if error.never else "expired"
    if isinstance(error, ConfigRefused):
        answer["problems"] = list(error.problems)
    return answer


def make(code: str, message: str, hint: str, node: int | None) -> dict[str, Any]:
    """Return an error object with the four fields that every error has."""
    return {"code": code, "message": message, "hint": hint, "node": node}


def first_problem(name: str, error: ValidationError) -> str:
    """Describe the first invalid field of a request, without its value, which may be large.

    name: the operation's name, to help client authors.
    """
    problem = error.errors(include_url=False, include_context=False, include_input=False)[0]
    if problem["type"] == "value_error":  # raised by a validator in requests/
        return problem["msg"].removeprefix("Value error, ")  # fixed format
    return ": ".join((name, *filter(None, [".".join(map(str, problem["loc"]))]), problem["msg"]))

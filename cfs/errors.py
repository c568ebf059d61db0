"""Defines the errors that the store raises.

Most of them are refusals: the operation has had no effect and never will (transport.errors.Refused). Each message names
the cause and, if possible, the remedy. An operation that is refused when it is applied fails with the same error on all
nodes, because they apply the same log.
"""

from __future__ import annotations

from transport.errors import BadArgument, ClusterError, OutcomeUnknown, Refused, TooLarge

__all__ = [
    "BadArgument",
    "Compacted",
    "Conflict",
    "Denied",
    "DiskFailed",
    "Exists",
    "Expired",
    "IsDirectory",
    "NameInvalid",
    "NoSpace",
    "NoSuchEntry",
    "NotDirectory",
    "NotEmpty",
    "StagingGone",
    "TooDeep",
    "TooLarge",
]


class NoSuchEntry(Refused):
    """The entry or its parent directory does not exist (ENOENT)."""


class Exists(Refused):
    """The entry already exists (EEXIST)."""


class NotEmpty(Refused):
    """The directory is not empty (ENOTEMPTY)."""


class IsDirectory(Refused):
    """The entry is a directory, not a file (EISDIR)."""


class NotDirectory(Refused):
    """The entry is not a directory (ENOTDIR)."""


class Conflict(Refused):
    """The operation's precondition failed, usually because the entry has changed.

    current_revision: the entry's revision when the operation was applied; 0 if the entry did not exist.
    """

    def __init__(self, message: str, current_revision: int = 0) -> None:
        super().__init__(message)
        self.current_revision = current_revision


class TooDeep(Refused):
    """The path has too many components (ENAMETOOLONG)."""


class NameInvalid(Refused):
    """The path is invalid: it is the root, contains NUL, is not UTF-8, or has an invalid component.

    A component is invalid if it is empty, `.`, `..`, or longer than 255 bytes.
    """


class NoSpace(Refused):
    """The operation would exceed the tree's total size or entry count, or a limit on leases (ENOSPC)."""


class StagingGone(Refused):
    """Some or all staged chunks are missing, so the upload must be restarted."""


class DiskFailed(Refused):
    """This node cannot write to its disk, or too many other nodes cannot write to theirs (EIO).

    A disk may be full, read-only, failing or hung.
    """


class Denied(Refused):
    """The caller's credentials or the rules for the path forbid the operation (EACCES)."""


class Expired(OutcomeUnknown):
    """The store did not apply this attempt at an operation, because an earlier attempt may already have been applied.

    The store keeps only recent outcomes, so it may have dropped the outcome of that earlier attempt. This error occurs
    if the log index in `Operation.since` is too old. It also occurs if that index comes from a quarantined history and
    lies beyond the end of the log.

    never: True if this attempt certainly had no effect. If it was the first attempt, the operation was never applied.
    """

    def __init__(self, message: str, operation_id: str = "", never: bool = False) -> None:
        super().__init__(message, operation_id)
        self.never = never


class Compacted(ClusterError):  # noqa: N818
    """The changes since the requested revision are no longer available.

    The caller must reread the tree and resume watching from the new tree's revision.

    oldest: the lowest revision after which all changes are still available.
    """

    def __init__(self, message: str, oldest: int) -> None:
        super().__init__(message)
        self.oldest = oldest

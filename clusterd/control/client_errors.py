"""Defines the clients' errors: one class for each error code of `clusterctl --json`."""

# ruff: noqa: N818  named after the error codes, to be read as `except NoQuorum`

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from clusterd.control.codes import EXIT_STATUS, USUAL_HINTS


class ChangeCounter:
    """Counts the persistent changes made by all clients in this process, so a command can check whether it made any."""

    made = 0

    def count(self, operation: str, arguments: Mapping[str, Any]) -> None:
        """Count a successful call as a change. Skip dry runs, join checks, log entries and group messages."""
        if not arguments.get("dry_run") and operation not in ("group_send", "log_write", "join_check", "join_measure"):
            self.made += 1


changes = ChangeCounter()


class ClientError(Exception):
    """A failed call. The message is one human-readable sentence.

    code: a key of EXIT_STATUS.
    hint: a suggestion for what to do, or "".
    node: id of the node that answered, or None if none did.
    """

    code = "FAILED"

    def __init__(self, message: str, hint: str = "", node: int | None = None, **details: Any) -> None:
        super().__init__(message)
        self.message = message
        self.hint = hint
        self.node = node
        self.details = details

    @property
    def has_usual_hint(self) -> bool:
        """True if the hint is missing or takes no account of the state, so that the caller may find a better one.

        Daemons send a hint only as a sentence, so no code can show this.
        """
        return self.hint in ("", *USUAL_HINTS.values())  # fixed format

    @property
    def spent(self) -> bool:
        """True if the operation was not carried out and its operation id can no longer be used.

        Retrying with a new id is safe only if the request was sent exactly once with the old id.
        """
        return self.details.get("reason") in ("stale", "staging_gone")

    @property
    def final(self) -> bool:
        """True if the daemon has recorded this refusal as the operation's final outcome.

        In that case, no earlier attempt at the same operation succeeded either.
        """
        return bool(self.details.get("final"))

    @property
    def temporary(self) -> bool:
        """True if the error may clear by itself: a stopped daemon, no quorum, a disk error or a full queue."""
        full = self.code == "LIMIT" and self.details.get("errno") in ("EIO", "EAGAIN")
        return full or self.code in ("NO_DAEMON", "NO_QUORUM")

    @property
    def summary(self) -> str:
        """All reported problems joined into one line, or the error message if no problems are listed."""
        return "; ".join(self.details.get("problems") or [self.message])

    @property
    def exit_status(self) -> int:
        return EXIT_STATUS[self.code]

    def as_dict(self) -> dict[str, Any]:
        """Return the error object of `clusterctl --json`."""
        return {"code": self.code, "message": self.message, "hint": self.hint, "node": self.node, **self.details}


class Failed(ClientError):
    """A general failure that has no more specific error class."""


class Missed(Failed):
    """Raised when a stream has lost events, because the client read too slowly or the history no longer has them.

    dropped: the minimum number of lost events.
    """

    def __init__(self, dropped: int, node: int | None = None) -> None:
        super().__init__(
            f"{dropped} events were lost: they were read too slowly",
            "read the current state again",
            node,
            dropped=dropped,
        )
        self.dropped = dropped


class UsageError(ClientError):
    """An invalid argument."""

    code = "USAGE"


class ConfigRefused(ClientError):
    """A configuration that was refused and not applied.

    problems: everything that is wrong with it.
    """

    code = "CONFIG"

    @property
    def problems(self) -> list[str]:
        return list(self.details.get("problems", ()))


class NoDaemon(ClientError):
    """A call that no daemon answered. Nothing was changed.

    reason: `not_started` if the socket does not exist, `exited` if no process listens on it, `silent` if the listening
            process did not answer in time; otherwise "".
    """

    code = "NO_DAEMON"

    @property
    def reason(self) -> str:
        return str(self.details.get("reason", ""))


class NoQuorum(ClientError):
    """A change refused because the node is not quorate or its store is read-only. Nothing was changed."""

    code = "NO_QUORUM"


class OutcomeUnknown(ClientError):
    """Raised when it is unknown whether a call has made its change.

    operation_id: use this id to retry the call or to look it up with `outcome`. The change is made at most once.
    sent:         for `send_group`, how many messages from the start of the batch were sent. None if the count is
                  unknown, and for all other calls.
    expired:      True if the call was retried too late. The daemon may have discarded the outcome, and further retries
                  have no effect. Check the current state instead.
    """

    code = "OUTCOME_UNKNOWN"

    @property
    def expired(self) -> bool:
        return self.details.get("reason") in ("expired", "stale")

    @property
    def sent(self) -> int | None:
        return self.details.get("sent")

    @property
    def operation_id(self) -> str:
        return str(self.details.get("operation_id", ""))


class Conflict(ClientError):
    """Raised when a change conflicts with the current state.

    Possible causes: the entry has a different revision, the entry already exists, the directory is not empty, or
    another process holds the lease.

    current_revision: the entry's revision; 0 if the entry does not exist; None if the daemon did not report it.
    """

    code = "CONFLICT"

    @property
    def current_revision(self) -> int | None:
        return self.details.get("current_revision")


class NotFound(ClientError):
    """A missing entry, node, link or lab."""

    code = "NOT_FOUND"


class Denied(ClientError):
    """A call for which the user lacks permission."""

    code = "DENIED"


class LimitExceeded(ClientError):
    """A call that exceeds a limit, such as file size, tree depth, disk space, queue length or number of clients."""

    code = "LIMIT"


class Timeout(ClientError):
    """A call that did not finish within its timeout. Nothing was changed."""

    code = "TIMEOUT"


_KINDS: tuple[type[ClientError], ...] = (
    UsageError,
    ConfigRefused,
    NoDaemon,
    NoQuorum,
    OutcomeUnknown,
    Conflict,
    NotFound,
    Denied,
    LimitExceeded,
    Timeout,
)
_BY_CODE = {kind.code: kind for kind in _KINDS}


def from_wire(error: Mapping[str, Any]) -> ClientError:
    """Convert a response's error object to an exception. An unknown code from a newer daemon becomes Failed."""
    kind = _BY_CODE.get(str(error.get("code")), Failed)
    details = {key: value for key, value in error.items() if key not in ("code", "message", "hint", "node")}
    return kind(str(error.get("message", "")), str(error.get("hint", "")), error.get("node"), **details)

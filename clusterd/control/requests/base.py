"""Defines the base class of requests, and the decorator that declares one as an operation."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Annotated, Any, ClassVar, Literal, TypeVar

from pydantic import BaseModel, ConfigDict, Field, TypeAdapter

from clusterd.control.codes import CHANGE_TIMEOUT

MAX_TIMEOUT = 3600.0
MAX_SECRET = 512  # characters; a password has at most 128
MAX_CODE = 16  # characters; a code has 6 digits, and perhaps spaces
MAX_PAGE = 1000
OperationId = Annotated[str, Field(pattern="^[0-9a-f]{32}(-[0-9a-f]{1,16})?$")]
Seconds = Annotated[float, Field(gt=0, le=MAX_TIMEOUT)]

Permission = Literal["read", "group", "write", "owner", "web", "lab"]
"""The users who may call an operation.

read:  every local user.
group: those who may read files, including viewers. For operations that change nothing.
write: root, the daemon's user and members of its group. The request lists what it changes, because the group may not
       change anything that is reserved.
owner: root and the daemon's user.
web:   the same users as `owner`, and the web service, which forwards requests from the network.
lab:   the same users as `owner`, if the daemon runs with --lab.

Administrators of the web interface have the rights of the daemon's user. Each operation has a row in
docs/reference/security.md.
"""


class Request(BaseModel):
    """The base class of all requests. Values are never converted, and unknown fields are refused."""

    model_config = ConfigDict(strict=True, extra="forbid", frozen=True)
    operation: ClassVar[Operation]

    def touched(self) -> tuple[str, ...]:
        """Return the paths that this request changes, or whose existence it could reveal."""
        return ()

    def read(self) -> tuple[str, ...]:
        """Return the files whose content the client requests."""
        return ()

    def read_history(self) -> tuple[str, ...]:
        """Return the subtrees whose old contents the client requests."""
        return ()

    def changed(self) -> tuple[str, ...]:
        """Return the paths that this request changes. Each path stands for its whole subtree."""
        return ()

    def reserved_name(self) -> str:
        """Return the reserved lock, process group or status value that this request uses, or ""."""
        return ""

    def action(self) -> str:
        """Return the description of this request for the audit log, or "" to use the operation's name.

        The text must start with an infinitive and must not contain secrets.
        """
        return ""

    def time_limit(self) -> float | None:
        """Return the number of seconds after which the server aborts the request; None if it never does."""
        seconds: float | None = getattr(self, "timeout", None)
        return seconds


class Change(Request):
    """A request that may change something. If it is not answered within `timeout` seconds, its outcome is unknown."""

    timeout: Seconds = CHANGE_TIMEOUT


@dataclass(frozen=True, slots=True)
class Operation:
    """The declaration of an operation of the local socket.

    request:       the model that validates the arguments.
    shape:         the type of the response, or of a stream's events.
    http:          the method and path below /api/v1, such as `GET /status`; "" if HTTP clients cannot call it.
    unrecorded:    the reason for not auditing an operation that needs more than read permission.
    ends_sessions: True if the operation can end all sessions of web users (clusterd/server/connections/session.py).
    """

    name: str
    permission: Permission
    request: type[Request]
    shape: Any
    stream: bool = False
    http: str = ""
    unrecorded: str = ""
    ends_sessions: bool = False

    @property
    def summary(self) -> str:
        """The first line of the request's docstring, for the reference of the HTTP API."""
        return (self.request.__doc__ or "").partition("\n")[0]

    @property
    def answer(self) -> TypeAdapter[Any]:
        """A validator for the answer, or for each event of a stream."""
        return TypeAdapter(self.shape)


DECLARED: dict[str, Operation] = {}
_R = TypeVar("_R", bound=Request)


def operation(
    name: str,
    permission: Permission,
    shape: Any,
    *,
    stream: bool = False,
    http: str = "",
    unrecorded: str = "",
    ends_sessions: bool = False,
) -> Callable[[type[_R]], type[_R]]:
    """Return a decorator that declares a request class as an operation. See `Operation` for the arguments."""

    def declare(request: type[_R]) -> type[_R]:
        assert name not in DECLARED, name
        declared = Operation(name, permission, request, shape, stream, http, unrecorded, ends_sessions)
        request.operation = DECLARED[name] = declared
        return request

    return declare

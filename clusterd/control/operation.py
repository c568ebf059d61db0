"""Defines the type of the local socket's operations."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, fields
from typing import Any, Generic, Literal, TypeVar

from pydantic import TypeAdapter

from clusterd.control.requests import Request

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


_R = TypeVar("_R", bound=Request)


@dataclass(frozen=True, slots=True)
class Operation(Generic[_R]):
    """The declaration of an operation. clusterd/control/operations.py has all of them.

    request: the model that checks the arguments.
    shape:   the type of the answer, or of a stream's events.
    http:    the method and path, below /api/v1, with which HTTP clients call the operation, such as `GET /status`; ""
             if they cannot.
    summary: one sentence for the reference of the HTTP API.
    """

    name: str
    permission: Permission
    request: type[_R]
    shape: Any
    stream: bool = False
    http: str = ""
    summary: str = ""

    @property
    def answer(self) -> TypeAdapter[Any]:
        """A validator for the answer, or for each event of a stream."""
        return TypeAdapter(self.shape)


@dataclass(frozen=True, slots=True, kw_only=True)
class HandledOperation(Operation[Any]):
    """An operation with its handler.

    run: called on the event loop as run(node, request, client, request id). Returns the answer, a LaterAnswer, or a
         coroutine that returns the answer. For a stream, returns its Subscription.
    """

    run: Callable[..., Any]

    @classmethod
    def bind(cls, operation: Operation[Any], run: Callable[..., Any]) -> HandledOperation:
        return cls(**{field.name: getattr(operation, field.name) for field in fields(operation)}, run=run)

"""Defines what the server needs to answer an operation."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, fields
from typing import Any

from clusterd.control.requests.base import Operation


@dataclass(frozen=True, slots=True, kw_only=True)
class HandledOperation(Operation):
    """An operation with its handler.

    run: called on the event loop as run(node, request, client, request id). Returns the answer, a LaterAnswer, or a
         coroutine that returns the answer. For a stream, returns its Subscription.
    """

    run: Callable[..., Any]

    @classmethod
    def bind(cls, operation: Operation, run: Callable[..., Any]) -> HandledOperation:
        return cls(**{field.name: getattr(operation, field.name) for field in fields(operation)}, run=run)

"""Lets a handler answer a request from a callback, which is faster than a task."""

from __future__ import annotations

from collections.abc import Callable

from transport.errors import ClusterError


def _ignore(_result: object = None) -> None:
    """Discard the result of a request that nobody is waiting for."""


class LaterAnswer:
    """An answer that the handler delivers later, from a callback.

    within:  the maximum number of seconds until the handler calls `deliver`.
    deliver: the callback. The handler calls it once, with a small answer or a ClusterError. The connection sets this
             attribute as soon as the handler returns.
    forget:  called by `abandon`, so that the handler can free any state that it keeps for the answer.
    """

    __slots__ = ("deliver", "forget", "result", "within")

    def __init__(self, within: float, forget: Callable[[], None] = lambda: None) -> None:
        self.within = within
        self.forget = forget
        self.deliver: Callable[[object], None] = self._keep
        self.result: object | ClusterError | None = None
        """The result, if it was delivered before the handler returned."""

    def _keep(self, result: object) -> None:
        self.result = result

    def abandon(self) -> None:
        """Stop waiting for the answer. The operation itself continues."""
        self.forget()
        self.deliver, self.forget = _ignore, _ignore  # this also ends the reference cycles

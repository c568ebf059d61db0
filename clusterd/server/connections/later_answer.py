"""Lets a handler answer a request from a callback, which is faster than a task."""

from __future__ import annotations

from collections.abc import Callable

from transport.errors import ClusterError


def _ignore(_result: object = None) -> None:
    """Drop the result of a request for which nobody waits."""


class LaterAnswer:
    """The answer to a request whose work has been started.

    within:  the maximum number of seconds until the handler calls `deliver`.
    deliver: called once, with a small answer or a ClusterError. The connection sets it as soon as the handler returns.
    forget:  called by `abandon`, so that the handler can free the state that it keeps for the answer.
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
        """Drop the answer. The work continues."""
        self.forget()
        self.deliver, self.forget = _ignore, _ignore  # this also ends the reference cycles

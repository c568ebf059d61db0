"""Defines the errors that callers can distinguish.

WireError:      a peer sent invalid bytes. Such packets are dropped and counted, but not logged individually.
Refused:        the request was not executed and will not be.
OutcomeUnknown: the request may have been executed. Check the outcome before retrying.
"""

from __future__ import annotations


class ClusterError(Exception):
    """The base class of all errors defined by this project."""


class WireError(ClusterError):
    """Invalid bytes from the network, or a damaged record on disk."""


class Refused(ClusterError):  # noqa: N818  reads well as `except Refused`
    """The request was not executed and will not be. The message states the reason and what to do.

    final: True if the refusal is the stored outcome of an operation id, and so applies to every attempt with that id.
           If False, an earlier attempt with the same id may still have been executed.
    """

    final: bool = False


class QueueFull(Refused):
    """A bounded queue is full. Nothing was queued; try again later."""


class BadArgument(Refused):
    """An argument is outside its documented range."""


class TooLarge(Refused):
    """A value exceeds a documented limit, which the message states."""


class NoQuorum(Refused):
    """Writes are refused because this node is not quorate, or the store has no primary that accepts writes."""


class OutcomeUnknown(ClusterError):  # noqa: N818
    """The configuration changed during the request, which may or may not have been executed.

    operation_id: the id to use with `clusterctl fs outcome ID` or for a retry.
    """

    def __init__(self, message: str, operation_id: str = "") -> None:
        super().__init__(message)
        self.operation_id = operation_id

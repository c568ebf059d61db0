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
    """The request was not executed and never will be. The error message gives the reason and the remedy.

    final: True if the refusal has been stored as the outcome of the request's operation id. It then applies to every
           attempt with that id. If False, an earlier attempt with the same id may still have been executed.
    """

    final: bool = False


class QueueFull(Refused):
    """A bounded queue is full. Nothing was queued; try again later."""


class BadArgument(Refused):
    """An argument is outside its documented range."""


class TooLarge(Refused):
    """A value exceeds a documented limit, which the message states."""


class NoQuorum(Refused):
    """A write was refused because this node is not quorate, or because the store has no writable primary."""


class OutcomeUnknown(ClusterError):  # noqa: N818
    """It is unknown whether the request was executed, for example because the membership changed in the meantime.

    operation_id: the id to pass to `clusterctl fs outcome ID`, or to reuse when retrying the request.
    """

    def __init__(self, message: str, operation_id: str = "") -> None:
        super().__init__(message)
        self.operation_id = operation_id

"""Declares the operations that report the state of a node and its cluster, or that concern only the daemon."""

from __future__ import annotations

from pydantic import Field

from clusterd.control.codes import KEPT_EVENTS, MAX_LAB_DELAY
from clusterd.control.requests.base import Change, Request, operation
from clusterd.control.responses import device, programs, status
from transport.ids import MAX_LINKS, MAX_NODE_ID

MAX_CUTS = 32 * 31 * MAX_LINKS  # a lab has at most 32 nodes


@operation("ping", "read", status.Pong, http="GET /ping")
class Ping(Request):
    """Return the API version and the node's current position in the replicated log."""


@operation("status", "read", status.Status, http="GET /status")
class GetStatus(Request):
    """Return the complete status of the node and its cluster."""


@operation("quorum", "read", status.Quorum, http="GET /quorum")
class GetQuorum(Request):
    """Return whether the node is quorate, and why."""


@operation("quorum_watch", "read", status.Quorum, stream=True, http="GET /quorum/watch")
class WatchQuorum(Request):
    """Stream the current quorum state, then every change to it."""


@operation("nodes", "read", status.Nodes, http="GET /nodes")
class ListNodes(Request):
    """List the configured nodes."""


@operation("links", "read", status.Links, http="GET /links")
class ListLinks(Request):
    """List the paths from this node to the others, with latency and loss."""


@operation("qdevice", "read", device.DeviceStatus, http="GET /qdevice")
class GetDevice(Request):
    """Return the state of the quorum device."""


@operation("programs", "read", programs.Programs)
class ListPrograms(Request):
    """List the connected programs that were written for corosync or pmxcfs."""


@operation("events", "read", status.Event, stream=True, http="GET /events/watch")
class WatchEvents(Request):
    """Stream the latest events, then each new one.

    past: maximum number of past events to start with.
    """

    past: int = Field(default=0, ge=0, le=KEPT_EVENTS)


@operation("past_events", "read", status.PastEvents, http="GET /events")
class ListEvents(Request):
    """List the latest events since the start of the node's daemon."""


@operation("verify_store", "write", status.Verification, unrecorded="only checks")
class VerifyStore(Request):
    """Read the store's files back from disk, and repair them if they are damaged."""


@operation("debug", "owner", status.Debug, http="PUT /debug")
class SetDebug(Change):
    """Enable or disable debug messages in the log of the node."""

    on: bool

    def action(self) -> str:
        return f"turn debug messages {'on' if self.on else 'off'}"


class Cut(Request):
    """A simulated one-way network failure between two nodes of a test cluster, on a single link.

    Node id 0 stands for the arbiter.
    """

    from_: int = Field(alias="from", ge=0, le=MAX_NODE_ID)
    to: int = Field(ge=0, le=MAX_NODE_ID)
    link: int = Field(ge=0, lt=MAX_LINKS)


class Delay(Request):
    """A simulated distance between two nodes of a test cluster. Node id 0 stands for the arbiter."""

    nodes: list[int] = Field(min_length=2, max_length=2)
    round_trip_s: float = Field(gt=0, le=MAX_LAB_DELAY)


@operation("lab_cuts", "lab", status.Cuts, unrecorded="exists only in labs")
class CutList(Request):
    """Replace the simulated network failures and delays in a test cluster."""

    cuts: list[Cut] = Field(max_length=MAX_CUTS)
    delays: list[Delay] = Field(default_factory=list, max_length=MAX_CUTS)

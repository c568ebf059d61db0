"""Implements corosync's `quorum` service, which reports whether this node's partition has quorum.

The client library offers two interface versions, called models, which differ in their events. In model 0, a single
event contains both the quorum state and the members. In model 1, a separate membership event comes first.

As on corosync, the quorum state that programs receive depends only on the votes (see verdict_service.py).
"""

from __future__ import annotations

import struct
from collections.abc import Sequence
from typing import TYPE_CHECKING

from clusterd.compat.corosync.session import CHANGES, CHANGES_ONLY, CURRENT, CorosyncSession, Request
from clusterd.compat.corosync.verdict_service import MAX_MESSAGE, VerdictService
from clusterd.compat.ipc.messages import CsError, response
from clusterd.compat.service import Client
from clusterd.node.events import NodeEvent
from quorum.events import Verdict
from transport.events import ConfigurationChange
from transport.ids import NodeId

if TYPE_CHECKING:
    from clusterd.compat.programs import CompatServices

_HAS_PROVIDER = struct.pack("=I4x", 1)


class Quorum(VerdictService):
    """Implements corosync's `quorum` service, which reports to programs whether this node has quorum."""

    name = "quorum"
    max_message = MAX_MESSAGE

    def __init__(self, programs: CompatServices) -> None:
        super().__init__(programs)
        self.trackers: dict[QuorumSession, None] = {}
        self._departed: set[NodeId] = set()  # nodes that were absent or restarted since the active ring formed

    def connect(self, client: Client) -> QuorumSession:
        return QuorumSession(self, client)

    def on_event(self, event: NodeEvent) -> None:
        if isinstance(event, ConfigurationChange) and event.regular:
            self._departed.update(event.left)
        super().on_event(event)

    def on_ring_active(self, change: ConfigurationChange, verdict: Verdict) -> None:
        """Notify the subscribed programs of the new ring's members, and then of its quorum state."""
        before, members = self.verdict.members, verdict.members
        joined = [node for node in members if node not in before or node in self._departed]
        left = [node for node in before if node not in members or node in self._departed]
        self.verdict = verdict
        self._departed.clear()
        for tracker in list(self.trackers):
            tracker.send_members(joined, left)
        self._report_verdict()

    def on_verdict(self, before: Verdict) -> None:
        if self.verdict.by_votes != before.by_votes:
            self._report_verdict()

    def _report_verdict(self) -> None:
        for tracker in list(self.trackers):
            tracker.send_verdict()


class QuorumSession(CorosyncSession):
    """A program's connection to the `quorum` service.

    model: the version of the client library's interface that the program uses, 0 or 1.
    """

    def __init__(self, service: Quorum, client: Client) -> None:
        super().__init__(client, service.programs.may_control(client.credentials))
        self._service = service
        self.model = 0

    def close(self) -> None:
        super().close()
        self._service.trackers.pop(self, None)

    def send_members(self, joined: Sequence[NodeId] = (), left: Sequence[NodeId] = ()) -> None:
        """Send the active ring's members to the program.

        Do nothing if the program uses interface model 0, which has no such event.
        """
        if self.model == 1:
            ring, members = self._service.verdict.ring_id, self._service.verdict.members
            counts = struct.pack("=I4xQI4xI4xI", ring.rep, ring.seq, len(members), len(joined), len(left))
            self.client.send_event(response(7, body=counts + _nodes([*members, *joined, *left])))

    def send_verdict(self) -> None:
        verdict = self._service.verdict
        ring, members = verdict.ring_id, verdict.members
        if self.model == 1:
            head = struct.pack("=i4xI4xQI", verdict.by_votes, ring.rep, ring.seq, len(members))
            self.client.send_event(response(6, body=head + _nodes(members)))
        else:
            head = struct.pack("=i4xQI", verdict.by_votes, ring.seq, len(members))
            self.client.send_event(response(3, body=head + _nodes(members)))

    def _is_quorate(self, message: bytes) -> bytes:
        return response(0, body=struct.pack("=I4x", self._service.is_quorate()))

    def _start_tracking(self, message: bytes) -> bytes:
        """Send the current quorum state, subscribe the program to changes, or both, depending on the request's flags.

        Request fields: u32 flags at offset 16.
        """
        flags: int = struct.unpack_from("=I", message, 16)[0]
        if flags & (CURRENT | CHANGES):
            self.send_members()
            self.send_verdict()
        if self in self._service.trackers:
            return response(1, CsError.EXIST)
        if flags & (CHANGES | CHANGES_ONLY):
            self._service.trackers[self] = None
        return response(1)

    def _stop_tracking(self, message: bytes) -> bytes:
        self._service.trackers.pop(self, None)
        return response(2)

    def _initialize(self, message: bytes) -> bytes:
        return response(4, body=_HAS_PROVIDER)

    def _initialize_model(self, message: bytes) -> bytes:
        """Select the version of the library's interface. Fields: u32 model at offset 16."""
        model: int = struct.unpack_from("=I", message, 16)[0]
        if model > 1:
            return response(5, CsError.INVALID_PARAM, _HAS_PROVIDER)
        self.model = model
        return response(5, body=_HAS_PROVIDER)

    requests = {
        0: Request(16, _is_quorate, public=True),
        1: Request(24, _start_tracking, public=True),
        2: Request(16, _stop_tracking, public=True),
        3: Request(16, _initialize, public=True),
        4: Request(24, _initialize_model, public=True),
    }


def _nodes(nodes: Sequence[NodeId]) -> bytes:
    """Encode the node list at the end of an event, followed by 4 unused bytes.

    corosync sends these bytes too, because the list overlaps the trailing padding of the C struct.
    """
    return struct.pack(f"={len(nodes)}I4x", *nodes)

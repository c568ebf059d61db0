"""Implements corosync's `votequorum` service, through which programs query and change the votes that decide quorum.

Source: corosync's votequorum.c and ipc_votequorum.h.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Coroutine, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any

from clusterd.compat.corosync.qdevice import ExternalDevice
from clusterd.compat.corosync.session import (
    CHANGES,
    CHANGES_ONLY,
    CURRENT,
    CorosyncSession,
    Request,
    error_of,
)
from clusterd.compat.corosync.verdict_service import MAX_MESSAGE, VerdictService
from clusterd.compat.ipc.messages import CsError, response
from clusterd.compat.service import Client
from clusterd.node.events import NodeEvent
from quorum.events import Verdict
from quorum.messages import Flag
from quorum.node_table import State
from transport.errors import BadArgument, ClusterError
from transport.events import ConfigurationChange
from transport.ids import NO_RING, NodeId, RingId

if TYPE_CHECKING:
    from clusterd.compat.programs import CompatServices

MAX_VOTE_CHANGE = 10
"""The maximum difference for one request. Votes are changed one at a time, and each step concerns all nodes."""
_QUORATE = 2
_OPTIONS = {"2Node": 1, "WaitForAll": 4, "LastManStanding": 8, "AutoTieBreaker": 16, "AllowDownscale": 32}
_DEVICE = {Flag.DEVICE_REGISTERED: 64, Flag.DEVICE_ALIVE: 128, Flag.DEVICE_CAST: 256, Flag.MASTER_WINS: 512}
_INFO = struct.Struct("=9I255s5x")


class Votequorum(VerdictService):
    """Implements corosync's `votequorum` service, through which programs query and change votes."""

    name = "votequorum"
    max_message = MAX_MESSAGE

    def __init__(self, programs: CompatServices) -> None:
        super().__init__(programs)
        self.trackers: dict[VotequorumSession, int] = {}
        """The programs that track changes, and the contexts that their libraries expect in each event."""
        self.device = ExternalDevice(programs)

    def connect(self, client: Client) -> VotequorumSession:
        return VotequorumSession(self, client)

    def on_event(self, event: NodeEvent) -> None:
        """Report a new ring to the quorum device immediately, because the ring's activation may wait for its vote."""
        if isinstance(event, ConfigurationChange) and event.regular and self.device.name:
            for tracker, context in list(self.trackers.items()):
                if tracker.is_device:
                    tracker.send_members(context, event.ring_id, event.members)
        super().on_event(event)

    def on_ring_active(self, change: ConfigurationChange, verdict: Verdict) -> None:
        """Notify the subscribed programs of the new ring's members, and then of its quorum state."""
        before, self.verdict = self.verdict, verdict
        for tracker, context in list(self.trackers.items()):
            if tracker.ring != verdict.ring_id:
                tracker.send_members(context, verdict.ring_id, verdict.members)
        self._report_expected(before)
        self._report_verdict()

    def on_verdict(self, before: Verdict) -> None:
        self._report_expected(before)
        if self.verdict.by_votes != before.by_votes:
            self._report_verdict()

    def _report_expected(self, before: Verdict) -> None:
        if self.verdict.expected != before.expected:
            for tracker, context in list(self.trackers.items()):
                tracker.client.send_event(response(4, body=struct.pack("=QI4x", context, self.verdict.expected)))

    def _report_verdict(self) -> None:
        for tracker, context in list(self.trackers.items()):
            tracker.send_verdict(context)

    # -- changes ---------------------------------------------------------------------------------------------

    async def set_expected(self, votes: int) -> None:
        """Set the expected votes, as `clusterctl expected` does. Raises ClusterError."""
        await self.programs.handlers.admin.set_expected(votes)

    async def set_votes(self, node: NodeId, votes: int) -> None:
        """Set a node's votes in the cluster's configuration, as `clusterctl node set` does. Raises ClusterError."""
        if abs(votes - self.programs.node.active_config.config.votes[node]) > MAX_VOTE_CHANGE:
            raise BadArgument(f"the votes can change by at most {MAX_VOTE_CHANGE} at once: use `clusterctl node set`")
        await self.programs.change_votes(node, votes)


class VotequorumSession(CorosyncSession):
    """A program's connection to the `votequorum` service.

    is_device: True if the program has registered the quorum device.
    ring:      the last ring whose members were sent to the program.
    """

    def __init__(self, service: Votequorum, client: Client) -> None:
        super().__init__(client, service.programs.may_control(client.credentials))
        self._service = service
        self.is_device = False
        self.ring = NO_RING

    def close(self) -> None:
        super().close()
        self._service.trackers.pop(self, None)

    def send_members(self, context: int, ring: RingId, members: Sequence[NodeId]) -> None:
        self.ring = ring
        head = struct.pack("=QI4xQI4x", context, ring.rep, ring.seq, len(members))
        self.client.send_event(response(5, body=head + struct.pack(f"={len(members)}I", *members)))

    def send_verdict(self, context: int) -> None:
        """Send the program the quorum state and the state of each known node. The quorum device appears as node 0."""
        core = self._service.programs.node.votequorum
        states = [(node, row.state) for node, row in sorted(core.rows.items())]
        if core.status().device_alive:
            states.append((0, State.MEMBER))
        head = struct.pack("=I4xQI4x", self._service.verdict.by_votes, context, len(states))
        self.client.send_event(response(3, body=head + b"".join(struct.pack("=II", *state) for state in states)))

    def _get_info(self, message: bytes) -> bytes:
        """Return a node's votes and the quorum state.

        Request fields: i32 node id at offset 16; 0 means this node.
        """
        programs = self._service.programs
        node: int = struct.unpack_from("=i", message, 16)[0] or programs.node.me
        core = programs.node.votequorum
        row, status = core.rows.get(node), core.status()
        if row is None:
            return response(1, CsError.NOT_EXIST, bytes(_INFO.size))
        verdict = status.verdict
        flags = _QUORATE if self._service.is_quorate() else 0
        flags |= sum(bit for word, bit in _OPTIONS.items() if word in verdict.flags)
        flags |= sum(bit for flag, bit in _DEVICE.items() if flag in row.flags)
        numbers = row.expected, verdict.highest_expected, verdict.total, verdict.quorum, flags, status.device_votes
        return response(1, body=_INFO.pack(node, row.state, row.votes, *numbers, status.device.encode()[:254]))

    def _set_expected(self, message: bytes) -> Coroutine[Any, Any, bytes]:
        """Set the expected votes. Fields: u32 votes at offset 16."""
        votes: int = struct.unpack_from("=I", message, 16)[0]
        is_news = votes != self._service.verdict.expected
        return self._change(f"set expected votes to {votes}", partial(self._service.set_expected, votes), is_news)

    def _set_votes(self, message: bytes) -> bytes | Coroutine[Any, Any, bytes]:
        """Set a node's votes. Fields: u32 votes at offset 16, i32 node at 20."""
        votes, node = struct.unpack_from("=Ii", message, 16)
        config = self._service.programs.node.active_config.config
        if node not in config.votes:
            return response(0, CsError.NAME_NOT_FOUND)
        text = f"set the votes of {config.name_of(node)} to {votes}"
        return self._change(text, partial(self._service.set_votes, node, votes), votes != config.votes[node])

    async def _change(self, text: str, change: Callable[[], Coroutine[Any, Any, None]], is_news: bool) -> bytes:
        """Run `change`, record it in the cluster log, and return the response for the program.

        text:    a description of the change, starting with a verb.
        is_news: False if the request changes nothing, in which case no log entry is written.
        """
        programs = self._service.programs
        try:
            await change()
        except ClusterError as error:
            programs.log.warning(f"compat: {self.client.name} could not {text}: {error}")
            return response(0, error_of(error))
        if is_news:
            programs.record_change(self.client, text)
        return response(0)

    def _start_tracking(self, message: bytes) -> bytes:
        """Send the current quorum state, subscribe the program to changes, or both, depending on the request's flags.

        Request fields: u64 context at offset 16, u32 flags at offset 24.
        """
        context, flags = struct.unpack_from("=QI", message, 16)
        if flags & (CURRENT | CHANGES):
            verdict = self._service.verdict
            self.send_members(context, verdict.ring_id, verdict.members)
            self.send_verdict(context)
        if self in self._service.trackers:
            return response(0, CsError.EXIST)
        if flags & (CHANGES | CHANGES_ONLY):
            self._service.trackers[self] = context
        return response(0)

    def _stop_tracking(self, message: bytes) -> bytes:
        known = self._service.trackers.pop(self, None) is not None
        return response(0, CsError.OK if known else CsError.NOT_EXIST)

    def _register_device(self, message: bytes) -> bytes:
        """Register a quorum device. Fields: name at offset 16."""
        error = self._service.device.register(_name(message, 16))
        self.is_device |= error is CsError.OK
        return response(0, error)

    def _unregister_device(self, message: bytes) -> bytes:
        """Unregister the quorum device, as `corosync-quorumtool -f` also does. Fields: name at offset 16."""
        return response(0, self._service.device.unregister(_name(message, 16)))

    def _rename_device(self, message: bytes) -> bytes:
        """Refuse a request to rename the quorum device, because its name must be the same on all nodes.

        No known program sends this request.
        """
        return response(0, CsError.NOT_SUPPORTED)

    def _poll_device(self, message: bytes) -> bytes:
        """Record the quorum device's vote for a ring.

        Fields: name at offset 16, i32 vote (1 to cast it) at 272, u32 representative at 280, u64 ring number at 288.
        """
        cast, representative, number = struct.unpack_from("=i4xI4xQ", message, 272)
        return response(0, self._service.device.poll(_name(message, 16), cast != 0, (representative, number)))

    def _allow_master_wins(self, message: bytes) -> bytes:
        """Handle a request to set `master_wins`. Fields: name at offset 16, u32 (1 to allow) at 272."""
        allow = struct.unpack_from("=I", message, 272)[0] != 0
        return response(0, self._service.device.allow_master_wins(_name(message, 16), allow))

    requests = {
        0: Request(20, _get_info, public=True),
        1: Request(20, _set_expected),
        2: Request(24, _set_votes),
        3: Request(28, _start_tracking, public=True),
        4: Request(16, _stop_tracking, public=True),
        5: Request(271, _register_device),
        6: Request(271, _unregister_device),
        7: Request(526, _rename_device),
        8: Request(296, _poll_device),
        9: Request(276, _allow_master_wins),
    }


def _name(message: bytes, at: int) -> str:
    """Return the NUL-terminated device name at offset `at` in a request."""
    return message[at : at + 255].partition(b"\0")[0].decode(errors="replace")

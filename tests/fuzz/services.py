"""Fuzzes the services on the ring: barrier, groups, quorum, status.

Messages are authentic and in order, as the ring delivers them; their content comes from the input. No message may cause
an exception, and the memory for each member must stay bounded.
"""

from __future__ import annotations

import json

from cfs.node_status import messages as statuswire
from cfs.node_status import special_files
from cfs.node_status.cluster_log import MAX_BYTES as MAX_LOG
from cfs.node_status.cluster_log import ClusterLogEntry
from cfs.node_status.messages import FullSyncEnd, FullSyncStart, LogEntries, StatusDigests, ValueUpdate
from cfs.node_status.service import NodeStatus
from cfs.node_status.values import MAX_BYTES, MAX_KEYS
from quorum import messages
from quorum.options import QuorumOptions
from quorum.votequorum import SavedState, Votequorum
from tests.fuzz.draws import Draws, packed
from tests.fuzz.mutation import changed
from transport.codec import Writer
from transport.core import SilentLog
from transport.errors import Refused
from transport.events import ConfigurationChange, Delivery
from transport.groups import MAX_LOCAL_MEMBERS, Groups, Reason
from transport.ids import NodeId, RingId
from transport.service import Multicast, Service
from transport.sync import SyncBarrier, encode

NODES = (1, 2, 3)
MAX_STEPS = 60
MAX_EVENTS = 2000


class _Fixed(Service):
    def __init__(self, name: str) -> None:
        self.name = name

    def sync_state(self) -> bytes:
        return b"state"


def barrier(data: bytes) -> None:
    """Pass messages on the barrier's channel to the core."""
    draw = Draws(data)
    sync = SyncBarrier(2, [_Fixed("groups"), _Fixed("quorum")], SilentLog())
    ring = RingId(4, 1, 1)
    sync.start(ConfigurationChange(regular=True, ring_id=ring, members=NODES))
    honest = [encode(ring, {"groups": b"", "quorum": b"x"}), encode(ring, {}), encode(RingId(3, 1, 1), {"quorum": b""})]
    for _ in range(MAX_STEPS):
        if not draw.more:
            return
        sender = draw.of((1, 2, 3, 9))
        if draw.flag():
            sync.receive(sender, changed(draw, honest))
        else:
            sync.hold(Delivery(sender, draw.blob(200), ring, 1, False, False))
        while sync.next_message() is not None:
            pass


def _group_message(draw: Draws) -> bytes:
    kind, pid, group = draw.below(5), draw.below(8), bytes([draw.below(4)]) * draw.of((0, 1, 2, 128, 129))
    made = Writer().u8(draw.of((1, 1, 1, 0))).u8(kind).u32(pid).blob(group).raw(draw.blob(20)).done()
    return changed(draw, [made]) if draw.flag() else made


def groups(data: bytes) -> None:
    """Pass messages on the groups' channel to the core, and states at the barrier."""
    draw = Draws(data)
    core = Groups(2, SilentLog())
    for _ in range(MAX_STEPS):
        if not draw.more:
            break
        match draw.below(5):
            case 0:
                members = tuple(node for node in NODES if node == 2 or draw.flag())
                blob = packed("!BI", 1, draw.number((0, 1, MAX_LOCAL_MEMBERS))) + draw.blob(100)
                states = {node: draw.of((blob, b"", core.sync_state())) for node in members}
                core.on_configuration(ConfigurationChange(True, RingId(1, 1), members), 0.0)
                core.sync_activate(states, 0.0)
            case 1:
                try:
                    name, pid = bytes([draw.below(4)]), draw.below(8)
                    if draw.flag():
                        core.join(name, pid)
                    else:
                        core.leave(name, pid, Reason.PROCDOWN)
                except Refused:
                    pass
            case _:
                core.receive(draw.of((1, 2, 3)), _group_message(draw), 0.0)
        for _ in range(MAX_EVENTS):
            if core.next_event() is None:
                break


def _quorum_message(draw: Draws) -> bytes:
    numbers = (1, 3, 65535)
    flags = messages.Flag(draw.byte())
    node: NodeId = draw.of((0, 1, 2, 3, 9))
    votes = min(draw.number(numbers), 0xFFFFFFFF)
    others = min(draw.number(numbers), 0xFFFFFFFF)
    kinds: list[messages.Message] = [
        messages.NodeInfo(votes, others, flags, node, draw.below(4), draw.of(("", "Qdevice", "x" * 300))),
        messages.SetExpected(votes),
        messages.SetVotes(node, votes),
        messages.CancelWait(),
        messages.Configured(votes, others),
    ]
    made = messages.encode(draw.of(kinds))
    return changed(draw, [made]) if draw.byte() < 64 else made


def quorum(data: bytes) -> None:
    """Pass messages on the quorum channel to the core, and reports at the barrier, with different options."""
    draw = Draws(data)
    options = QuorumOptions(
        votes=dict.fromkeys(NODES, 1),
        wait_for_all=draw.flag(),
        last_man_standing=draw.flag(),
        allow_downscale=draw.flag(),
        expected_votes_tracking=draw.flag(),
    )
    core = Votequorum(2, options, SavedState(), lambda node: f"n{node}", SilentLog())
    now, seq = 100.0, 1
    for _ in range(MAX_STEPS):
        if not draw.more:
            break
        now += 0.01
        match draw.below(6):
            case 0:
                members = tuple(node for node in NODES if node == 2 or draw.flag())
                seq += 1
                core.on_configuration(
                    ConfigurationChange(True, RingId(seq, members[0]), members, transitional_members=members), now
                )
                states = {node: core.sync_state() if node == 2 else _quorum_message(draw) for node in members}
                core.sync_activate(states, now)
            case 1:
                core.beat((draw.of((1, 3)),), now, now)
            case 2:
                now += draw.of((0.1, 1.0, 11.0))
                core.handle_timeout(now)
            case _:
                core.receive(draw.of((1, 2, 3, 9)), _quorum_message(draw), now)
        for _ in range(MAX_EVENTS):
            if core.next_event() is None:
                break
        else:
            raise AssertionError("one message leads to endless events")


def _status_message(draw: Draws) -> bytes:
    size = draw.of((0, 1, 200, 4000, 32768, 32769))
    number, node = draw.number((1, 1 << 62)), draw.below(5)
    text = draw.of(("x" * min(size, 4096), "\\", '"\n', "\u00e4\U0001f600"))
    entry = ClusterLogEntry(
        number, draw.number(), draw.below(9), draw.below(9), draw.of(("", "root@pam")), "t", text
    ).encode()
    kinds: list[statuswire.Message] = [
        StatusDigests({node: (draw.number(), draw.number()), draw.below(5): (0, 0)}),
        FullSyncStart(),
        FullSyncEnd(),
        ValueUpdate(draw.of(("a", "b", "nodeip", f"k{number}")), bytes((draw.byte(),)) * size),
        ValueUpdate(
            draw.of(("a", f"k{number}")), draw.of((b"1:2", b"x" * min(size, 4096), b"\xff", b"\n")), metric=True
        ),
        LogEntries(node, min(draw.number((number,)), (1 << 64) - 1), [entry] * draw.below(4)),
    ]
    made = statuswire.encode(draw.of(kinds))
    return changed(draw, [made]) if draw.byte() < 64 else made


def node_status(data: bytes) -> None:
    """Pass messages on the status channel to the core. The stored data stays within its bounds and can be displayed."""
    draw = Draws(data)
    core = NodeStatus(2, NODES, SilentLog())
    now = 100.0
    for _ in range(MAX_STEPS):
        if not draw.more:
            break
        now += draw.of((0.001, 0.1, 400.0))
        match draw.below(8):
            case 0:
                members = tuple(node for node in NODES if node == 2 or draw.flag())
                core.on_configuration(ConfigurationChange(True, RingId(1, 1), members), now)
                core.sync_activate({}, now)
            case 1:
                try:
                    core.set_value(draw.of(("a", "rrd/a", "")), draw.blob(20), now)
                    core.write_log_entry(draw.number(), "root@pam", "t", 1, draw.below(9), "text")
                except Refused:
                    pass
            case _:
                core.receive(draw.of((1, 2, 3, 9)), _status_message(draw), now)
        core.advance(now)
        while (event := core.next_event()) is not None:
            if isinstance(event, Multicast):
                core.receive(2, event.payload + event.tail, now)
    for node in NODES:
        assert core.values[node].size <= MAX_BYTES and len(core.values[node]) <= MAX_KEYS
        assert core.log.node_log(node).size <= MAX_LOG
        core.metrics[node].latest_lines(now)
    json.loads(special_files.format_clusterlog((str(node), entry) for node, entry in core.log.newest(10_000)))

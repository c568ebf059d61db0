"""Fuzzes configuration changes: proposals, verdicts, and reports from members with a newer configuration."""

from __future__ import annotations

from clusterd.reconfig.agreement import Agreement, ApplyChange, ChangeKind
from clusterd.records.prepared import PreparedChanges, decode
from tests.fuzz.draws import Draws
from tests.fuzz.mutation import changed
from transport.codec import Writer
from transport.core import SilentLog
from transport.errors import Refused
from transport.events import Persist
from transport.ids import NodeId
from transport.service import Multicast

NODES = (1, 2, 3)
MAX_STEPS = 60


def _judge(kind: ChangeKind, body: bytes, runs: bool) -> list[str] | None:
    """Object to some changes, return None for others, and accept the rest."""
    return {0: ["no"], 1: None}.get(len(body) % 4, [])


def _describe(body: bytes) -> tuple[int, frozenset[NodeId]]:
    """Return a version number and the listed nodes, which do not always include this node."""
    return len(body), frozenset(NODES if len(body) % 3 else (1, 3))


def reconfigure(data: bytes) -> None:
    """Pass messages on the configuration channel to the core."""
    draw = Draws(data)
    core = Agreement(2, lambda node: f"n{node}", _judge, _describe, PreparedChanges(), bytes, SilentLog())
    core.on_configuration(NODES)
    informed, outside = Writer().u8(1).u8(4).u64(5).blob(b"text").done(), Writer().u8(1).u8(5).u64(5).done()
    exclusion = Writer().u8(1).u8(8).u64(0).u32(3000).done()
    sent: list[bytes] = [informed, outside, exclusion]
    now = 0.0
    for _ in range(MAX_STEPS):
        if not draw.more:
            break
        now += 0.1
        match draw.below(6):
            case 0:
                try:
                    core.propose(draw.of((ChangeKind.CONFIG, ChangeKind.KEY)), draw.blob(8))
                except Refused:
                    pass
            case 1:
                core.on_configuration(draw.of((NODES, (2,), (1, 2))))
            case 2:
                blobs = {node: changed(draw, [core.sync_state()]) for node in (1, 3)} | {2: core.sync_state()}
                core.sync_exclusions(blobs)
                core.sync_activate(blobs)
            case 3:
                now += draw.of((0.0, 11.0, 40.0))
                core.handle_timeout(now)
                core.judge_again()
                core.on_verdict(draw.of((True, False)))
                core.on_text_received(1, draw.below(9), draw.blob(8))
            case _:
                core.receive(draw.of((1, 2, 3, 9)), changed(draw, sent), now)
        while (event := core.next_event()) is not None:
            if isinstance(event, Multicast):
                sent = [*sent[-15:], event.payload]
                core.receive(2, event.payload, now)
            elif isinstance(event, Persist):
                decode(event.value)
                if draw.below(2):
                    core.on_saved(event.receipt)
            elif isinstance(event, ApplyChange) and event.kind is ChangeKind.CONFIG:
                core.version, core.text = core.version + 1, event.body

"""Checks that a stranger without a cluster key cannot read, forge or replay packets, nor make a daemon crash, grow or
log without bound (X1).

Crashes appear as exceptions, and forged or replayed messages as violations of E1 to E15. This module checks throughout
every run that the tables which strangers can fill stay within their limits (docs/internals/security-protocol.md).

In runs where strangers are the only trouble, it also checks that the ring does not re-form, that each of their packets
is refused and counted, that no stranger receives more bytes than it sent, and that the log stays quiet.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import asdict, dataclass

from clusterd.node.node import Node
from tests.sim.history import Violation
from transport.ids import NodeId, RingId
from transport.link.fragments import MAX_PARTIAL_BYTES, MAX_PARTIAL_FRAMES
from transport.security.handshake import MAX_SOURCES
from transport.security.packet_protection import MAX_SESSION_MESSAGES
from transport.security.sealed_trains import MAX_INCOMPLETE
from transport.security.sender_keys import MAX_KEYS
from transport.security.session import MAX_PENDING
from transport.security.session_table import MAX_SENDS, MAX_TOMBSTONES

SESSIONS = MAX_PENDING + 2  # per pair of nodes: answered handshakes, the current session and the previous one
LINES = 4  # log lines, however short the attack
LINES_A_MINUTE = 20


@dataclass(frozen=True, slots=True)
class Sample:
    """The state of a node at one moment.

    process: number of the process on this node.
    lines:   log lines since it started.
    """

    at: float
    node: NodeId
    process: int
    ring: RingId
    dropped: dict[str, int]
    lines: int


def take_sample(at: float, node: NodeId, process: int, running: Node, lines: int) -> Sample:
    return Sample(at, node, process, running.endpoint.srp.ring_id, asdict(running.endpoint.security.dropped), lines)


def tables(node: Node) -> Iterable[tuple[str, int, int]]:
    """Yield each table that other nodes can fill: its name, size and limit."""
    security = node.endpoint.security
    peering, pairs = (
        security._session_table,
        len(security._session_table.pairs) + len(security._session_table.removed_pairs),
    )
    yield "sessions", len(peering.sessions), SESSIONS * pairs
    yield "handshakes in progress", len(peering.initiations), MAX_PENDING * pairs
    yield "removed nodes", len(peering.removed_pairs), MAX_TOMBSTONES
    yield "answers to send", len(peering.sends), MAX_SENDS
    yield "addresses with a valid cookie", len(peering._gate._sources), MAX_SOURCES
    yield "messages for other nodes", len(security.session_messages), MAX_SESSION_MESSAGES
    yield "sender keys", len(security._peer_keys), MAX_KEYS * pairs
    for key in security._peer_keys.values():
        yield f"incomplete trains from node {key.sender}", len(key.trains._trains), MAX_INCOMPLETE
    for sender, partial in sorted(node.endpoint._reassembler._senders.items()):
        yield f"incomplete frames from node {sender}", len(partial.partial), MAX_PARTIAL_FRAMES
        yield f"bytes of incomplete frames from node {sender}", partial.cost, MAX_PARTIAL_BYTES


def check_tables(at: float, me: NodeId, found: Iterable[tuple[str, int, int]]) -> None:
    """Check the sizes of all tables. Raises Violation."""
    for name, size, bound in found:
        if size > bound:
            raise Violation(at, "X1", f"node {me} keeps {size} {name}, the limit is {bound}")


def check_only_strangers(before: Sample, after: Sample, arrived: int) -> None:
    """Check a node between two samples in which strangers were the only trouble. arrived: packets they sent to it."""
    at, where = after.at, f"node {after.node}"
    if after.process != before.process:
        raise Violation(at, "X1", f"{where} exited while strangers were the only trouble")
    if after.ring != before.ring:
        text = f"the ring of {where} re-formed ({before.ring}, then {after.ring})"
        raise Violation(at, "X1", f"{text} while strangers were the only trouble")
    refused = sum(after.dropped.values()) - sum(before.dropped.values())
    if refused < arrived:
        raise Violation(
            at, "X1", f"{where} received {arrived} packets from strangers, but counted only {refused} as refused"
        )
    lines = after.lines - before.lines
    if lines > LINES + LINES_A_MINUTE * (after.at - before.at) / 60:
        text = f"{where} logged {lines} lines in {after.at - before.at:.1f} s"
        raise Violation(at, "X1", f"{text} while strangers were the only trouble")


def check_answers(at: float, amplified: Iterable[tuple[NodeId, str]]) -> None:
    """Check that no stranger received more bytes from a node than it sent to that node. amplified: the nodes and
    addresses for which this is not true."""
    for node, address in amplified:
        raise Violation(
            at, "X1", f"node {node} sent more bytes to the stranger at {address} than it received from there"
        )


def check_strangers(at: float, name: str, members: Iterable[NodeId], theirs: Iterable[NodeId]) -> None:
    """Check that a node of another cluster never had our members in its ring.

    members: members of every ring that it installed.
    theirs:  the nodes of its own cluster.
    """
    wrong = sorted(set(members) - set(theirs))
    if wrong:
        raise Violation(at, "X1", f"a node of another cluster ({name}) had our members {wrong} in its ring")

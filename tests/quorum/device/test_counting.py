"""Tests that a node counts a vote only from its real arbiter, and never longer than the arbiter expects."""

from __future__ import annotations

from dataclasses import replace

import pytest

from quorum.device.client_events import Connect, Disconnect, RunHeuristics, VoteChanged
from quorum.device.frames import encode_frame
from quorum.device.heartbeat import Heartbeat
from quorum.device.options import HeuristicsOptions
from quorum.device.types import SILENT_HEARTBEATS, Vote
from quorum.device.wire import ErrorCode, ListType, Message, MessageKind, NodeState, Tls, encode
from tests.quorum.device.client_world import HOLD, OPTIONS, RING, ScriptedArbiter, stores_of
from tests.quorum.device.test_client import NEXT, connected, introduction
from transport.witness import Reason, WitnessAnswer

GREETING = Message(MessageKind.PREINIT_REPLY, seq=1, tls=Tls.SUPPORTED, certificate_required=True)
ACK = Message(MessageKind.VOTE_INFO, seq=1, vote=Vote.ACK, ring=RING)


def voted() -> ScriptedArbiter:
    """Return a client that has the vote and a heartbeat of one second. It sends an echo request at 0.5 s."""
    world = connected()
    world.vote(Vote.ACK)
    world.events.clear()
    world.received.clear()
    return world


def measured(*round_trips: float) -> Heartbeat:
    """Return a connection that began with a heartbeat of four seconds, and has measured these round trips since."""
    heartbeat = Heartbeat(0.0, [0.9])
    for seq, round_trip in enumerate(round_trips):
        heartbeat.on_sent(MessageKind.ECHO_REQUEST, seq, 10.0 * seq)
        heartbeat.on_reply(MessageKind.ECHO_REPLY, seq, 10.0 * seq + round_trip)
    return heartbeat


def test_a_vote_counts_from_the_request_and_not_from_its_late_reply() -> None:
    """The arbiter receives the request at 0.5 s and may vote for others at 2.0 s. Its reply arrives at 1.4 s."""
    world = voted()
    world.delay = 0.9
    world.run(0.6)
    world.answers = False
    world.run(1.3)
    assert world.casts
    world.run(0.09)
    assert not world.casts


@pytest.mark.parametrize("message", [ACK, Message(MessageKind.ECHO_REPLY, seq=999)], ids=["vote", "unknown number"])
def test_a_message_that_answers_no_request_does_not_renew_the_vote(message: Message) -> None:
    """It does not prove that the arbiter still receives this node's messages."""
    world = voted()
    world.answers = False
    world.run(1.0)
    world.tell(message)
    world.run(0.49)
    assert not world.casts


def test_a_longer_heartbeat_needs_the_confirmation_of_that_interval() -> None:
    world = voted()
    world.delay = 0.8
    while not any(message.heartbeat_ms == 4000 for message in world.received):
        world.run(0.1)
    world.tell(Message(MessageKind.SET_OPTION_REPLY, seq=0, heartbeat_ms=1000))
    assert world.client.status().heartbeat == 1.0


def test_a_shorter_heartbeat_applies_before_it_is_requested() -> None:
    """The arbiter uses it as soon as the request arrives, even if its confirmation is lost."""
    heartbeat = measured(*[0.01] * 5)
    assert heartbeat.next_interval() == 1.0
    assert heartbeat.valid_until < heartbeat.answered + SILENT_HEARTBEATS
    heartbeat.on_confirmed(4.0)
    assert (heartbeat.interval, heartbeat.next_interval()) == (1.0, 0.0)


@pytest.mark.parametrize("round_trips", [[0.01] * 2, [0.45] * 5], ids=["few samples", "near the limit"])
def test_the_heartbeat_is_not_shortened_on_weak_evidence(round_trips: list[float]) -> None:
    assert measured(*round_trips).next_interval() == 0.0


def test_the_arbiter_learns_a_new_token_timeout() -> None:
    """It must wait that much longer before it votes for others. The connection and the vote stay."""
    world = voted()
    world.client.set_options(OPTIONS, HOLD + 5, world.now)
    assert not world.client.is_hold_known
    world.run(0.1)
    announced = [(message.kind, message.witness.hold) for message in world.received if message.witness]
    assert announced == [(MessageKind.SET_OPTION, SILENT_HEARTBEATS + HOLD + 5)]
    assert world.client.is_hold_known and world.casts


def test_the_stores_of_the_previous_ring_are_not_reported() -> None:
    world = voted()
    world.client.set_membership(NEXT, [1], stores_of(RING, 1, 2), world.now)
    world.run(0.0)
    assert world.received == []


def test_a_vote_survives_a_disconnection_as_that_of_a_witness() -> None:
    """Only such a vote counts for the whole ring."""
    world = voted()
    world.client.on_disconnected("connection reset", world.now)
    assert world.casts and world.client.vote.witness and not world.client.vote.connected


def test_the_vote_ends_before_it_is_released() -> None:
    """The arbiter may vote for others as soon as it receives the release."""
    world = voted()
    world.client.close(world.now)
    first = world.client.next_event()
    assert isinstance(first, VoteChanged) and not first.cast


def test_another_arbiter_ends_the_vote_even_without_a_connection() -> None:
    world = voted()
    world.client.on_disconnected("connection reset", world.now)
    world.client.set_options(replace(OPTIONS, host="other"), HOLD, world.now)
    assert not world.casts


def test_a_new_verdict_is_reported_with_the_states_of_the_nodes() -> None:
    world = voted()
    world.client.set_quorum(False, [1], [1, 2], world.now)
    world.run(0.0)
    assert [listed.state for listed in world.received[-1].nodes] == [NodeState.MEMBER, NodeState.DEAD]


def test_heuristics_that_are_off_do_not_run() -> None:
    world = ScriptedArbiter(replace(OPTIONS, heuristics=HeuristicsOptions(commands=(("ping", "/bin/true"),))))
    world.start()
    assert not any(isinstance(event, RunHeuristics) for event in world.events)


def test_new_heuristics_run_without_a_new_connection() -> None:
    world = voted()
    heuristics = HeuristicsOptions(mode="on", commands=(("ping", "/bin/true"),))
    world.client.set_options(replace(OPTIONS, heuristics=heuristics), HOLD, world.now)
    world.run(0.0)
    world.client.on_heuristics(True, world.now)
    world.run(heuristics.interval - 1)
    assert [type(event) for event in world.events if isinstance(event, RunHeuristics | Disconnect)] == [RunHeuristics]


def test_a_changed_configuration_is_reported_as_a_change() -> None:
    """A corosync-qnetd decides again only for this kind of list."""
    world = voted()
    world.client.set_config(8, [1], world.now)
    world.run(0.0)
    assert [(each.list_type, each.config_version) for each in world.received] == [(ListType.CHANGED_CONFIG, 8)]


def test_a_witness_vote_ends_if_another_kind_of_arbiter_answers() -> None:
    world = voted()
    world.witness = False
    world.client.reconnect("new credentials", world.now)
    world.run(0.1)
    assert world.client.vote == VoteChanged(RING, connected=True, pending=True)


@pytest.mark.parametrize("cause", ["new ring", "vote for another ring", "silence", "disconnection"])
def test_the_node_learns_when_the_arbiter_may_vote_for_others(cause: str) -> None:
    world = voted()
    world.answers = cause != "silence"
    if cause == "new ring":
        world.client.set_membership(NEXT, [1], None, world.now)
    elif cause == "vote for another ring":
        world.vote(Vote.NACK, NEXT)
    elif cause == "disconnection":
        world.client.on_disconnected("connection reset", world.now)
    world.run(1.49 if cause == "silence" else 1.0)
    broken = any(event.broken for event in world.events if isinstance(event, VoteChanged))
    assert broken == (cause in ("silence", "disconnection"))


def test_an_answer_applies_only_to_its_ring_and_connection() -> None:
    """The store takes the record in an answer as the receipt for a recovery."""
    world, answer = connected(), WitnessAnswer(Reason.WAITING)
    world.vote(Vote.WAIT_FOR_REPLY, answer=answer)
    world.run(1.0)
    assert (world.client.vote.answer, world.client.vote.pending) == (answer, False)
    world.client.set_membership(NEXT, [1], None, world.now)
    assert world.client.vote.answer is None
    world.vote(Vote.WAIT_FOR_REPLY, NEXT, answer)
    world.client.on_disconnected("connection reset", world.now)
    assert world.client.vote.answer is None


@pytest.mark.parametrize(
    "messages",
    [
        [ACK],
        [replace(introduction(witness=True), seq=1)],
        [replace(GREETING, tls=Tls.UNSUPPORTED)],
        [replace(GREETING, seq=9)],
        [GREETING, ACK],
        [GREETING, replace(introduction(witness=True), error=None)],
        [GREETING, replace(introduction(witness=True), seq=9)],
        [GREETING, replace(introduction(witness=True), error=ErrorCode.DUPLICATE_NODE_ID)],
    ],
    ids=["vote in clear", "TLS skipped", "no TLS", "other greeting", "early vote", "invalid", "other reply", "refused"],
)
def test_a_session_needs_tls_and_the_arbiters_consent(messages: list[Message]) -> None:
    world = ScriptedArbiter()
    world.answers = False
    world.start()
    world.client.on_connected(world.now)
    for message in messages:
        world.tell(message)
    assert world.last(Disconnect) and not world.client.vote.connected and not world.casts


@pytest.mark.parametrize("body", [b"", b"x"])
def test_an_unknown_kind_of_message_ends_only_the_connection(body: bytes) -> None:
    world = voted()
    world.client.receive(encode_frame(999, body), world.now)
    assert not world.client.vote.connected


def test_a_late_handshake_of_a_closed_connection_starts_nothing() -> None:
    """The introduction would be sent in clear."""
    world = voted()
    world.client.on_disconnected("connection reset", world.now)
    world.client.on_secured(world.now)
    world.run(0.0)
    assert world.received == []


def test_the_pauses_between_attempts_grow_to_several_seconds() -> None:
    """An arbiter that is down is not flooded, and the status shows since when it is missing."""
    world = voted()
    world.answers, lost_at = False, world.now
    pauses = []
    for attempt in range(8):
        world.client.on_disconnected(f"error {attempt}", world.now)
        started = world.now
        world.events.clear()
        while not any(isinstance(event, Connect) for event in world.events):
            world.run(0.125)
        pauses.append(round(world.now - started, 3))
    assert pauses == sorted(pauses) and pauses[0] <= 0.25 and 5 <= pauses[-1] <= 10
    assert world.client.status().since == lost_at


def test_a_tls_handshake_is_given_time_but_not_forever() -> None:
    world = ScriptedArbiter()
    world.answers = False
    world.start()
    world.client.on_connected(world.now)
    world.client.receive(encode(GREETING), world.now)
    world.client.handle_timeout(world.now + 1)
    assert not world.client.status().reason
    world.client.handle_timeout(world.now + OPTIONS.connect_timeout)
    assert "TLS" in world.client.status().reason

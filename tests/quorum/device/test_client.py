"""Tests the node's side of the connection to an arbiter against a scripted arbiter."""

from __future__ import annotations

import struct
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorum.device.client_events import Connect, Disconnect, RunHeuristics, Send, VoteChanged
from quorum.device.options import HeuristicsOptions
from quorum.device.types import Vote
from quorum.device.wire import ErrorCode, ListType, Message, MessageKind, Tls, encode
from tests.quorum.device.client_world import HOLD, OPTIONS, RING, ScriptedArbiter, reply_to, stores_of
from tests.transport.security.world import ListLog
from transport.errors import Refused
from transport.ids import RingId
from transport.witness import RecoveryClaim

NEXT = RingId(8, 1, 78)


def connected(witness: bool = True, delay: float = 0.0) -> ScriptedArbiter:
    world = ScriptedArbiter(witness=witness, delay=delay)
    world.start()
    return world


def test_the_greeting_is_that_of_a_real_client() -> None:
    """The first messages have the bytes of corosync-qdevice, with the witness extension at the end of INIT."""
    world = connected()
    sent = [event.data.hex() for event in world.events if isinstance(event, Send)]
    assert sent[0] == "00000000001000000004000000010001000474657374"
    assert sent[1] == "0002000000080000000400000002"
    assert sent[2].endswith(f"000d000c000000010000000000000004770100060001{1500 + round(HOLD * 1000):08x}")


def test_clear_text_does_not_become_a_part_of_the_first_secured_message() -> None:
    """Somebody appends the beginning of an INIT_REPLY without WITNESS to the greeting. The real reply must count."""
    world = ScriptedArbiter()
    world.answers = False
    world.start()
    world.client.on_connected(world.now)
    real = encode(introduction(witness=True))
    forged = encode(introduction(witness=False)) + struct.pack("!HH", 0x7FFF, len(real))  # hides what follows
    forged = forged[:2] + struct.pack("!I", len(forged) - 6 + len(real)) + forged[6:]
    greeting = reply_to(Message(MessageKind.PREINIT, seq=1))
    assert greeting is not None
    world.client.receive(encode(greeting) + forged, world.now)
    world.client.on_secured(world.now)
    world.client.receive(real, world.now)
    assert world.client.status().state == "connected" and world.client.vote.witness


def introduction(witness: bool) -> Message:
    """Return the reply to the client's first INIT."""
    reply = reply_to(Message(MessageKind.INIT, seq=3), witness)
    assert reply is not None
    return reply


@pytest.mark.parametrize("witness", [True, False])
def test_the_first_reports(witness: bool) -> None:
    """The configuration directly follows the introduction, because corosync-qnetd 3.0.3 crashes without it. Only a
    witness receives the state of the stores."""
    world = connected(witness)
    lists = [message for message in world.received if message.kind == MessageKind.NODE_LIST]
    assert [message.list_type for message in lists] == [ListType.INITIAL_CONFIG, ListType.MEMBERSHIP, ListType.QUORUM]
    assert lists[1].stores == (stores_of(RING, 1, 2) if witness else None)
    assert world.kinds()[:5] == [
        MessageKind.PREINIT,
        MessageKind.STARTTLS,
        MessageKind.INIT,
        MessageKind.SET_OPTION,
        MessageKind.NODE_LIST,
    ]


@pytest.mark.parametrize(("witness", "reported"), [(True, False), (False, True)])
def test_a_witness_gets_the_members_only_with_a_lease(witness: bool, reported: bool) -> None:
    """A corosync-qnetd keeps no record, and gets them at once, as from a real client."""
    world = ScriptedArbiter(witness=witness)
    world.has_lease = False
    world.start()
    assert (ListType.MEMBERSHIP in [message.list_type for message in world.received]) == reported
    world.has_lease = True
    world.client.on_lease(world.now)
    world.run(0.001)
    assert [message.list_type for message in world.received].count(ListType.MEMBERSHIP) == 1


def reported_rings(world: ScriptedArbiter) -> list[int]:
    """Return the sequence numbers of the rings that the arbiter has received."""
    lists = [message for message in world.received if message.list_type == ListType.MEMBERSHIP]
    return [message.ring.seq for message in lists if message.ring is not None]


@pytest.mark.parametrize("witness", [True, False])
def test_a_node_that_receives_nothing_reports_no_ring(witness: bool) -> None:
    """It could win the vote without learning it."""
    world = connected(witness)
    world.run(0.1)
    world.answers = False
    world.client.set_quorum(False, [1, 2], [1, 2], world.now)
    world.run(0.2)
    world.client.set_membership(NEXT, [1], stores_of(NEXT, 1), world.now)
    world.run(1.0)
    assert reported_rings(world) == [RING.seq]


@pytest.mark.parametrize(("forming", "waiting"), [(0.15, 0.0), (0.04, 0.06)])
def test_the_arbiter_answers_while_the_next_ring_forms(forming: float, waiting: float) -> None:
    """The report is due one round trip after the loss of quorum, so it waits only for a distant arbiter."""
    world = connected(delay=0.1)
    world.client.set_quorum(False, [1, 2], [1, 2], world.now)
    world.run(forming)
    world.client.set_membership(NEXT, [1], stores_of(NEXT, 1), world.now)
    world.run(waiting + 0.001)
    assert reported_rings(world) == [RING.seq, NEXT.seq]


def test_a_node_that_has_kept_its_quorum_reports_at_once() -> None:
    """After a planned stop of the other node, the arbiter has only seconds to vote."""
    world = connected(delay=0.1)
    world.client.set_membership(NEXT, [1], stores_of(NEXT, 1), world.now)
    world.run(0.0)
    assert reported_rings(world) == [RING.seq, NEXT.seq]


def test_a_witness_gets_the_members_only_with_their_stores() -> None:
    world = connected()
    world.kinds()
    world.client.set_membership(NEXT, [1], None, world.now)
    world.run(0.1)
    assert MessageKind.NODE_LIST not in world.kinds()
    world.client.set_membership(NEXT, [1], stores_of(NEXT, 1), world.now)
    world.run(0.1)
    assert MessageKind.NODE_LIST in world.kinds()


def test_a_vote_ends_before_the_arbiter_considers_the_node_lost() -> None:
    """The vote lasts less than 1.5 heartbeats after the client sent the last message that was answered."""
    world = connected()
    world.vote(Vote.ACK)
    world.run(5.0)
    assert world.casts
    world.answers = False
    world.run(0.9)
    assert world.casts
    world.run(0.59)
    assert not world.casts and not world.client.vote.cast


def test_a_vote_is_for_one_ring() -> None:
    """A new ring ends the vote at once. A vote for the previous ring, or from before the report, does not count."""
    world = connected()
    world.vote(Vote.ACK)
    assert world.casts
    world.client.set_membership(NEXT, [1], None, world.now)
    world.run(0.0)
    assert not world.casts and world.client.vote.pending
    world.vote(Vote.ACK, RING)
    world.vote(Vote.ACK, NEXT)  # not reported yet
    assert not world.casts
    world.client.set_membership(NEXT, [1], stores_of(NEXT, 1), world.now)
    world.vote(Vote.ACK, NEXT)
    assert world.casts


def test_a_refusal_takes_effect_before_the_reply() -> None:
    """The arbiter votes for others once it has received the reply to a NACK."""
    world = connected()
    world.vote(Vote.ACK)
    world.events.clear()
    world.vote(Vote.NACK)
    vote, reply = world.events
    assert isinstance(vote, VoteChanged) and not vote.cast and vote.broken
    assert isinstance(reply, Send) and world.kinds()[-1] == MessageKind.VOTE_INFO_REPLY


def test_a_vote_that_is_reconsidered_is_not_renewed() -> None:
    """After WAIT_FOR_REPLY, the vote lasts no longer than without further answers. Another ACK renews it."""
    world = connected()
    world.vote(Vote.ACK)
    world.vote(Vote.WAIT_FOR_REPLY)
    world.run(1.0)
    assert world.casts
    world.run(0.5)
    assert not world.casts
    world.vote(Vote.ACK)
    world.run(3.0)
    assert world.casts


@pytest.mark.parametrize("witness", [True, False])
def test_a_vote_counts_again_after_late_replies(witness: bool) -> None:
    """The arbiter does not know that the vote has expired here, so it does not vote again."""
    world = connected(witness)
    world.vote(Vote.ACK)
    world.paused_until = world.now + 1.7
    world.run(1.6)
    assert not world.casts and world.client.status().state == "connected"
    world.run(0.2)
    assert world.casts
    world.paused_until = world.now + 100
    world.run(1.6)
    assert not world.casts


def test_a_witness_vote_survives_a_short_disconnection() -> None:
    """A witness gives the vote to others only after it has expired. A corosync-qnetd does so at once."""
    for witness in (True, False):
        world = connected(witness)
        world.vote(Vote.ACK)
        world.client.on_disconnected("connection reset", world.now)
        assert world.casts is witness
        world.run(0.3)  # connected again, but no vote yet
        assert world.client.vote.connected and world.casts is witness
        world.run(1.5)
        assert not world.casts


def test_the_client_never_gives_up() -> None:
    """The pauses between attempts grow up to ten seconds. A new ring ends the pause."""
    world = ScriptedArbiter()
    world.answers = False
    world.start()
    for _ in range(40):
        world.client.on_disconnected("connection refused", world.now)
        world.run(10.1)
    attempts = [event for event in world.events if isinstance(event, Connect)]
    assert len(attempts) >= 40
    world.client.on_disconnected("connection refused", world.now)
    world.events.clear()
    world.client.set_membership(NEXT, [1], None, world.now)
    world.run(0.0)
    assert any(isinstance(event, Connect) for event in world.events)


def test_a_node_without_quorum_retries_every_second() -> None:
    """Only the arbiter's vote may be missing. The loss of the quorum ends the present pause."""
    world = ScriptedArbiter()
    world.answers = False
    world.start()
    world.client.set_quorum(True, [1, 2], [1, 2], world.now)
    for _ in range(10):
        world.run(10.1)
        world.client.on_disconnected("connection refused", world.now)
    world.events.clear()
    world.client.set_quorum(False, [1], [1, 2], world.now)
    for _ in range(10):
        world.run(1.01)
        world.client.on_disconnected("connection refused", world.now)
    assert sum(isinstance(event, Connect) for event in world.events) == 10


def test_an_arbiter_that_never_answers_heartbeats_is_logged_once() -> None:
    """It accepts each connection and then breaks the protocol. The next line follows when it works."""
    log = ListLog()
    world = ScriptedArbiter(log=log)
    world.start()
    world.run(5.0)
    first = len(log.lines)
    for _ in range(50):
        world.tell(Message(MessageKind.PREINIT_REPLY, seq=1, tls=Tls.SUPPORTED, certificate_required=True))
        while world.client.status().state != "connected":
            world.run(0.01)
    assert len(log.lines) == first + 1 and "unexpected message" in log.lines[-1]
    world.run(5.0)
    assert len(log.lines) == first + 2 and "connected to the arbiter" in log.lines[-1]


def test_an_endless_message_ends_the_connection() -> None:
    world = connected()
    world.run(30.0)
    flood = b"\x00\x0e\xff\xff\xff\xff" + bytes(1000)
    for _ in range(65536 // len(flood)):
        assert world.client.status().state == "connected"
        world.client.receive(flood, world.now)
    world.client.receive(flood, world.now)
    assert world.client.status().reason == "it sends too much data"
    world.run(12.0)
    assert world.client.status().state == "connected"


@pytest.mark.parametrize("code", [*[*ErrorCode][1:], 999])
def test_any_error_leads_to_another_attempt(code: int) -> None:
    """The real client exits after most errors. This one tries again, and its status has the reason."""
    world = connected()
    world.tell(Message(MessageKind.SERVER_ERROR, error=code))
    status = world.client.status()
    assert status.state == "refused" and status.reason
    world.run(12.0)
    assert world.client.status().state == "connected"


def test_a_connection_that_ends_during_the_introduction_is_a_refusal() -> None:
    """Real arbiters close it without a message if the certificate is for another cluster."""
    world = ScriptedArbiter()
    world.answers = False
    world.start()
    world.client.on_connected(world.now)
    world.tell(Message(MessageKind.PREINIT_REPLY, seq=1, tls=Tls.SUPPORTED, certificate_required=True))
    world.client.on_disconnected("it closed the connection", world.now)
    assert world.client.status().state == "refused" and "certificate" in world.client.status().reason


@pytest.mark.parametrize(("delay", "heartbeat"), [(0.001, 1.0), (0.3, 2.0), (0.9, 4.0)])
def test_the_heartbeat_follows_the_round_trip(delay: float, heartbeat: float) -> None:
    """A distant arbiter gets a longer heartbeat, and its vote counts without interruption."""
    world = connected(delay=delay)
    world.run(10 * heartbeat)
    assert world.client.status().heartbeat == heartbeat
    world.vote(Vote.ACK)
    world.events.clear()
    world.run(10 * heartbeat)
    assert all(event.cast for event in world.events if isinstance(event, VoteChanged))


@pytest.mark.parametrize("seconds", [0.7, 1.9, 4.0, 7.0])
def test_a_pause_of_the_arbiter_is_not_a_round_trip(seconds: float) -> None:
    """Otherwise, the vote of an arbiter that fails later would count for half a minute."""
    world = connected(delay=0.001)
    for _ in range(2):
        world.run(5.3)
        world.paused_until = world.now + seconds
        for _ in range(100):
            world.run(0.2)
            assert world.client.status().heartbeat == 1.0
        assert world.client.status().state == "connected"


@pytest.mark.parametrize("delay", [0.9, 1.6, 3.0])
def test_the_heartbeat_follows_a_line_that_changes(delay: float) -> None:
    """This also applies if a round trip takes longer than the old heartbeat allows."""
    world = connected(delay=0.001)
    world.run(10.0)
    world.delay = delay
    world.run(30.0)
    assert world.client.status().heartbeat >= 4 * delay
    world.delay = 0.001
    world.run(40.0)
    assert world.client.status().heartbeat == 1.0


def test_a_longer_heartbeat_applies_only_after_its_confirmation() -> None:
    """Until then, the arbiter may still use the shorter one. It learns the new end of the vote with the request."""
    world = connected()
    world.vote(Vote.ACK)
    world.delay = 0.8
    while not (requests := [message for message in world.received if message.heartbeat_ms == 4000]):
        world.run(0.1)
    request = requests[0]
    assert request.witness is not None and request.witness.hold == 1.5 * 4 + HOLD
    assert world.client.status().heartbeat == 1.0
    world.run(1.0)
    assert world.client.status().heartbeat == 4.0


def test_heuristics_run_before_the_members_are_reported() -> None:
    """The arbiter chooses between the parts of a cluster by the result of the heuristics."""
    commands = HeuristicsOptions(mode="on", commands=(("ping", "/bin/true"),))
    world = ScriptedArbiter(replace(OPTIONS, heuristics=commands))
    world.start()
    assert world.last(RunHeuristics) == RunHeuristics(15.0)
    assert not any(message.list_type == ListType.MEMBERSHIP for message in world.received)
    world.client.on_heuristics(True, world.now)
    world.run(0.0)
    assert [m.heuristics for m in world.received if m.list_type == ListType.MEMBERSHIP] == [True]
    world.run(30.0)
    assert world.last(RunHeuristics) == RunHeuristics(5.0)
    world.client.on_heuristics(False, world.now)
    world.run(0.0)
    assert world.received[-1].kind == MessageKind.HEURISTICS_CHANGE


def test_leaving_releases_the_vote() -> None:
    """A witness can vote for others at once if the node has announced that it counts no vote any more."""
    world = connected()
    world.vote(Vote.ACK)
    world.client.close(world.now)
    world.run(30.0)
    assert world.received[-1].release and not world.client.vote.cast
    assert isinstance(world.last(Disconnect), Disconnect) and world.client.next_timeout() is None


def test_an_operators_recovery_goes_to_a_witness_only() -> None:
    confirmation = RecoveryClaim(3, RING, 1)
    world = connected()
    world.client.confirm(confirmation, world.now)
    world.run(0.0)
    assert world.received[-1].confirmation == confirmation
    with pytest.raises(Refused):
        connected(witness=False).client.confirm(confirmation, 0.0)


def test_an_operators_recovery_is_sent_at_once_or_never() -> None:
    """Later, the operator has been told to try again. The arbiter would refuse nodes that have the newest writes."""
    world = connected()
    world.client.set_membership(NEXT, [1], None, world.now)
    with pytest.raises(Refused, match="try again"):
        world.client.confirm(RecoveryClaim(3, NEXT, 1), world.now)
    world.client.set_membership(NEXT, [1], stores_of(NEXT, 1), world.now)
    world.run(0.0)
    assert [each.confirmation for each in world.received if each.stores and each.stores.ring == NEXT] == [None]


def test_other_settings_need_a_new_connection() -> None:
    """The new arbiter does not know the vote of the old one, so this vote ends at once."""
    world = connected()
    world.vote(Vote.ACK)
    world.client.set_options(replace(OPTIONS, host="other"), HOLD, world.now)
    assert not world.client.vote.cast
    world.run(0.0)
    assert world.last(Connect) == Connect(replace(OPTIONS, host="other"))


@pytest.mark.parametrize(
    "kind", [MessageKind.VOTE_INFO, MessageKind.NODE_LIST_REPLY, MessageKind.HEURISTICS_CHANGE_REPLY]
)
def test_a_flood_of_votes_ends_the_connection(kind: MessageKind) -> None:
    """An arbiter that changes its vote all the time must not occupy the ring."""
    world = connected()
    for vote in (Vote.ACK, Vote.NACK) * 1000:
        world.tell(Message(kind, seq=1, list_type=ListType.MEMBERSHIP, ring=RING, vote=vote, heuristics=True))
    assert sum(isinstance(event, VoteChanged) for event in world.events) < 120
    assert "too many messages" in world.client.status().reason


@pytest.mark.slow
@given(st.lists(st.binary(max_size=80) | st.sampled_from(MessageKind)))
def test_nothing_from_the_arbiter_raises(parts: list[bytes | MessageKind]) -> None:
    world = connected()
    for part in parts:
        data = part if isinstance(part, bytes) else encode(Message(part, seq=3, vote=Vote.ACK, ring=NEXT, error=0))
        world.client.receive(data, world.now)
        world.run(0.0)

"""Tests that a Totem core handles authentic frames with false content within bounds and without exceptions (X1)."""

from __future__ import annotations

import dataclasses

import pytest

from tests.fuzz.ring import LOST, ME, victim
from transport.config import TotemConfig
from transport.events import Persist
from transport.ids import NO_RING, RingId
from transport.totem.claims import claims_head
from transport.totem.commit import Commit
from transport.totem.joins import CommitToken, Entry, Join, View
from transport.totem.messages import CONTINUES, CUT, NO_CLAIM, Token, Want, pack_mcast
from transport.totem.operational import Operational
from transport.totem.packing import Unpacker
from transport.totem.recovery import Recovery, is_contradictory
from transport.totem.ring import Ring
from transport.totem.ring_seq_reserve import BLOCK, LEAP, RingSeqReserve
from transport.totem.srp import Srp
from transport.totem.stats import Send
from transport.totem.window import LIMIT_LEAST, SPAN, Window


def drain(srp: Srp, now: float) -> list[Send]:
    """Return the frames to send and discard the events."""
    sent = []
    while (send := srp.poll_transmit(now)) is not None:
        sent.append(send)
    while srp.next_event() is not None:
        pass
    return sent


def ring_of(srp: Srp) -> Ring:
    phase = srp._membership.phase
    assert isinstance(phase, Operational | Recovery)
    return phase.ring


def token_of(ring: Ring, **changed: object) -> Token:
    """Return the next token that `ring` would accept, with some fields changed."""
    turn = ring.token_seq + len(ring.members)
    count = len(ring.members)
    token = Token(ring.ring_id, turn, ring.seq, 0, 0, 0, 0, 0, 0, 0, [ring.seq] * count, [None] * count)
    return dataclasses.replace(token, **changed)  # type: ignore[arg-type]


def test_multicasts_numbered_without_the_token_are_rejected() -> None:
    """A multicast whose number is higher than the seq of the token held here is rejected."""
    srp, now = victim("holding the token")
    ring = ring_of(srp)
    drain(srp, now)
    high = ring.window.high
    srp.receive(1, pack_mcast(ring.wire_id, ring.seq + 1, 1, 0, b""), now)
    srp.handle_timeout(now + 0.2)
    drain(srp, now + 0.2)
    assert ring.window.high == high and srp.stats.duplicates == 1


def test_a_token_with_an_impossible_seq_is_ignored() -> None:
    """A token whose seq is more than a window ahead is ignored."""
    srp, now = victim("delivering")
    ring = ring_of(srp)
    drain(srp, now)
    far = ring.window.aru + SPAN + 1
    srp.receive(1, token_of(ring, seq=far, arus=[far] * 3).encode(), now)
    assert ring.arrived is None and srp.stats.tokens_ignored > 0


@pytest.mark.parametrize("step", [0, 1])
def test_repeated_requests_on_a_token_are_answered_once(step: int) -> None:
    """Each message is looked up once, even if twenty requests for 65,535 messages overlap or are identical."""
    srp, now = victim("delivering")
    ring = ring_of(srp)
    drain(srp, now)
    for seq in range(ring.seq + 2, ring.seq + 60_000, 1000):
        srp.receive(1, pack_mcast(ring.wire_id, seq, 1, 0, b""), now)
    asked: list[int] = []
    get = ring.window.get
    counting = type("Counting", (), {"__getattr__": lambda self, name: getattr(window, name)})()
    window = ring.window
    counting.get = lambda seq: asked.append(seq) or get(seq)
    ring.window = counting
    token = token_of(ring)
    token.rtr = [(1 + step * i, 0xFFFF) for i in range(20)]
    ring._resend_requested(token)
    assert len(asked) == len(set(asked)) <= SPAN


def test_a_want_with_an_impossible_token_seq_is_ignored() -> None:
    """A want with an impossible token_seq is ignored."""
    srp, now = victim("holding the token")
    ring = ring_of(srp)
    phase = srp._membership.phase
    assert isinstance(phase, Operational) and ring.held is not None
    before = phase._want_seq
    srp.receive(1, Want(ring.ring_id, (1 << 64) - 1).encode(), now)
    assert phase._want_seq == before
    srp.receive(1, Want(ring.ring_id, ring.token_seq).encode(), now)
    assert phase._want_seq == ring.token_seq


def test_the_window_is_bounded_in_bytes() -> None:
    """Frames behind a gap are limited in bytes, but there is always room for the frame that closes the gap."""
    window = Window(limit=1000)
    frame = bytes(400)
    assert [window.add(seq, frame) for seq in (2, 3, 4, 5, 6)] == [True, True, True, False, False]
    assert window.add(1, frame) and window.aru == 4
    assert window.add(5, frame) and window.add(6, frame) and not window.add(7, frame)
    assert window.bytes <= 2 * 1000 + 400
    window.release(6)
    assert window.add(7, frame)


def test_the_limit_of_the_window_follows_the_settings() -> None:
    """The window's limit covers everything that flow control allows."""
    srp, now = victim("delivering")
    ring = ring_of(srp)
    assert ring.window.limit == LIMIT_LEAST
    config = TotemConfig(window_bytes=100 << 20)
    srp.reconfigure(config, dict.fromkeys((1, 2, 3), 1), now)
    assert ring.window.limit > 5 * config.window_bytes


def test_a_wrong_ready_count_does_not_install_the_ring() -> None:
    """A token that counts all members as ready does not install the ring before this member is ready."""
    srp, now = victim("recovery")
    ring = ring_of(srp)
    drain(srp, now)
    turn = ring.token_seq + 1
    while (turn - 1 - ring.index) % 3:
        turn += 1
    lacking = token_of(ring, token_seq=turn, seq=5, arus=[5, 0, 5], ready=3, install=5)
    srp.receive(1, lacking.encode(), now)
    drain(srp, now)
    assert srp.phase == "recovery"


def test_an_install_seq_below_released_messages() -> None:
    """An install seq below the released messages does not reduce this member's aru."""
    srp, now = victim("recovery")
    ring = ring_of(srp)
    drain(srp, now)
    for seq in (1, 2, 3):
        srp.receive(1, pack_mcast(ring.wire_id, seq, 1, 0, b""), now)
    turn = ring.token_seq + 1
    while (turn - 1 - ring.index) % 3:
        turn += 1
    srp.receive(1, token_of(ring, token_seq=turn, seq=3, arus=[3, 3, 3], pending=3).encode(), now)
    drain(srp, now)
    srp.receive(1, token_of(ring, token_seq=turn + 3, seq=3, arus=[3, 3, 3], pending=0, install=1).encode(), now)
    drain(srp, now)
    assert ring.window.released <= ring.delivered <= ring.window.aru


OLD = "what a member of our last ring says of it"


def commit_with_entry(changes: dict[str, object], node: int = 3) -> tuple[Srp, float]:
    """Return a core that has lost its ring and is offered a ring of all three, with a changed entry for `node`."""
    srp, now = victim(LOST)
    drain(srp, now)
    membership = srp._membership
    old = membership.installed
    assert old is not None
    incarnations = {peer: peer for peer in (1, 2, 3)}
    for sender in (1, 3):
        views = {
            peer: View(incarnations[peer], 0, 1000, frozenset({1, 2, 3}) - {peer}, 1, NO_RING, NO_RING, False, now)
            for peer in (1, 2, 3)
        }
        srp.receive(sender, Join(sender, True, 100, (1, 2, 3), views).encode(now), now)
    ring_id = RingId(membership.reserve.seen + 1, 1, 1)
    entries = [Entry(peer, peer, 1000) for peer in (1, 2, 3)]
    now += 1.0  # no exclusion is pending, and the disk write is complete
    srp.persisted(membership.reserve._receipt, now)
    token = CommitToken(ring_id, 1, entries)
    srp.receive(1, token.encode(), now)
    drain(srp, now)
    phase = membership.phase
    assert isinstance(phase, Commit)
    window = old.ring.window
    for peer in (1, 3):
        said: dict[str, object] = {"old_ring": old.ring_id, "aru": window.aru, "high": window.high}
        said |= changes if peer == node else {}
        entries[peer - 1] = dataclasses.replace(entries[peer - 1], filled=True, **said)  # type: ignore[arg-type]
    entries[ME - 1] = phase.own
    srp.receive(1, CommitToken(ring_id, 4, entries).encode(), now)
    drain(srp, now)
    return srp, now


def test_consistent_entries_lead_to_recovery() -> None:
    """Consistent entries lead to recovery."""
    srp, _ = commit_with_entry({})
    assert srp.phase == "recovery"


@pytest.mark.parametrize(
    "changes",
    [
        {"aru": 0, "high": 0},  # lacks messages that were released because it had acknowledged them
        {"high": 1 << 61},  # further ahead than a window, so the ring would never end
        {"aru": 1 << 61, "high": 1 << 61},
        {"stable": 1, "aru": 1, "high": 1},
    ],
)
def test_a_member_with_an_impossible_entry_is_suspended(changes: dict[str, object]) -> None:
    """A member whose entry for our last ring is impossible is suspended."""
    srp, now = commit_with_entry(changes)
    assert srp.phase == "gather" and srp.stats.malformed == 1
    assert 3 not in srp._membership.views.own.row
    srp.handle_timeout(now + 60.0)
    assert 3 in srp._membership.views.own.row or not srp._membership.suspended.nodes()


def test_only_members_of_the_last_ring_are_transitional() -> None:
    """A process that claims to have been in our ring, but was not, is not a transitional member."""
    srp, _ = victim(LOST)
    old = srp._membership.installed
    assert old is not None

    entry = Entry(4, 4, 1, True, old.ring_id, old.ring.window.aru, old.ring.window.aru)
    assert is_contradictory(entry, old, [entry])
    assert is_contradictory(dataclasses.replace(entry, node=3, incarnation=9), old, [entry])
    assert not is_contradictory(dataclasses.replace(entry, node=3, incarnation=3), old, [entry])
    assert not is_contradictory(dataclasses.replace(entry, old_ring=NO_RING), old, [entry])


def test_ring_seqs_of_others_are_accepted_in_steps() -> None:
    """A huge ring seq raises the counter by one step per write, with one write at a time."""
    asked: list[Persist] = []
    reserve = RingSeqReserve(5000, asked.append)
    for _ in range(1000):
        reserve.observe(1 << 62)
    assert len(asked) == 1 and reserve.seen == 5000 + LEAP
    reserve.persisted(asked[0].receipt)
    assert len(asked) == 2
    reserve.persisted(asked[1].receipt)
    assert reserve.covers(5000 + LEAP + BLOCK) and not reserve.covers(5000 + 2 * LEAP)


def test_a_node_without_its_file_reaches_the_ring_seq_of_others() -> None:
    """A node that has lost its file catches up with the others' ring seq in steps."""
    asked: list[Persist] = []
    reserve = RingSeqReserve(0, asked.append)
    there = 5 * LEAP + 7
    for _ in range(16):
        reserve.observe(there)
        reserve.persisted(asked[-1].receipt)
    assert reserve.seen == there and reserve.covers(there + 1)


def test_a_late_answer_of_the_disk_reserves_nothing() -> None:
    """Only the completion of the latest write reserves ring numbers."""
    asked: list[Persist] = []
    reserve = RingSeqReserve(0, asked.append)
    reserve.persisted(99)
    assert not reserve.covers(1)
    reserve.persisted(asked[0].receipt)
    reserve.persisted(asked[0].receipt)
    assert reserve.covers(BLOCK)


@pytest.mark.full
def test_endless_empty_pieces_are_dropped() -> None:
    """A message made of endless empty pieces is dropped like one that is too large."""
    unpacker = Unpacker()
    assert unpacker.unpack(1, CUT, b"\0\1x", 0) == []
    for _ in range(1_500_000):
        assert unpacker.unpack(1, CUT | CONTINUES, b"\0\0", 0) == []
        if unpacker.malformed:
            break
    assert unpacker.malformed == 1
    assert not unpacker._partial


def test_the_largest_possible_claim_gives_a_valid_token() -> None:
    """A report with the largest possible claim still gives a valid token."""
    srp, now = victim("holding the token")
    ring = ring_of(srp)
    drain(srp, now)
    ring.merge_report(1, 0, (1 << 62) - 1)
    srp.set_progress(7)
    srp.handle_timeout(now + 0.2)
    sent = [send for send in drain(srp, now + 0.2) if send.kind == "token"]
    assert sent and all(claim is None or claim < 1 << 62 for claim in Token.decode(sent[-1].frame).claims)
    assert NO_CLAIM == 0xFFFFFFFF


def test_an_absurd_claim_affects_no_other_claims() -> None:
    """An absurd claim does not affect the encoded claims of other members."""
    far = (1 << 62) - 1
    srp, now = victim("holding the token")
    ring = ring_of(srp)
    drain(srp, now)
    srp.set_progress(7)
    ring.merge_report(3, 0, 6)
    ring.merge_report(1, 0, far)
    srp.handle_timeout(now + 0.2)
    said = [Token.decode(send.frame).claims for send in drain(srp, now + 0.2) if send.kind == "token"]
    assert ring.members == (1, 2, 3) and said[-1] == [None, 7, 6]
    token = token_of(ring, token_seq=ring.token_seq + 2, head=far, claims=[far, None, None])
    assert ring.accept_token(token, now + 0.3)
    ring.start_visit(now + 0.3)
    ring.merge_report(3, 0, 8)
    ring.forward_token(0, now + 0.3)
    assert Token.decode(ring.resend_frame).claims == [None, 7, 8]


@pytest.mark.parametrize(
    ("claims", "me", "head"),
    [
        ([], None, 0),
        ([5, 9, 7], 7, 9),
        ([5, 1 << 61, 7], 7, 7),
        ([5, 1 << 61], 5, 5),  # a tie: the range with our own claim wins
        ([5, 1 << 61], 1 << 61, 1 << 61),
        ([5, 1 << 61], None, 5),  # a tie without our own claim: the lower one wins
        ([0, 1 << 40, (1 << 40) + 3], 0, (1 << 40) + 3),  # very low claims have no advantage
        ([5, 5 + (1 << 31)], 5, 5 + (1 << 31)),
    ],
)
def test_the_head_is_the_highest_claim_within_reach_of_most(claims: list[int], me: int | None, head: int) -> None:
    """The reference value is the highest claim within reach of most others."""
    assert claims_head([*claims, None], me) == head


def test_recovery_ends_despite_an_impossible_install_seq() -> None:
    """An install seq above the token's seq is reduced, so that recovery ends."""
    srp, now = victim("recovery")
    ring = ring_of(srp)
    drain(srp, now)
    turn = ring.token_seq + 1
    while (turn - 1 - ring.index) % 3:
        turn += 1
    for seq in (1, 2, 3):
        srp.receive(1, pack_mcast(ring.wire_id, seq, 1, 0, b""), now)
    for lap in range(3):
        now += 0.001
        token = token_of(ring, token_seq=turn + 3 * lap, seq=ring.seq, pending=0 if lap else 3)
        token.ready = 2
        token.install = 1 << 61
        srp.receive(1, token.encode(), now)
        drain(srp, now)
    assert srp.phase == "operational"

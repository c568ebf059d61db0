"""Transfer of the active configuration to a node outside the ring (clusterd/reconfig/catchup.py)."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from clusterd.reconfig.catchup import INTERVAL, OFFER_DELAY, PIECE, QUORATE, ConfigCatchup, SendToPeer, TextReceived
from tests.clusterd.memory import MemoryCluster, config_text

NEW = bytes(range(256)) * 20


def messages_of(catchup: ConfigCatchup) -> list[SendToPeer]:
    return [event for event in iter(catchup.next_event, None) if isinstance(event, SendToPeer)]


def offers_to_node_2(now: float = QUORATE, quorate: bool = True) -> list[SendToPeer]:
    """Return what a member with version 5 sends to node 2, which has been outside the ring since time 0.0."""
    member = ConfigCatchup()
    member.set_outside(frozenset({2}), 0.0)
    member.handle_timeout(now, 5, quorate)
    return messages_of(member)


def replies_of(
    node: ConfigCatchup, payload: bytes, now: float = 1.0, version: int = 4, least: int | None = 5
) -> list[SendToPeer]:
    """Pass a message to `node` and return its replies."""
    node.receive(1, payload, now, version, b"old", least)
    return messages_of(node)


@pytest.mark.slow
def test_a_node_that_was_off_while_another_was_added_rejoins() -> None:
    """A node without a new member's keys gets the active configuration from another member, and joins."""
    memory = MemoryCluster(3)
    memory.run(3.0)
    memory.kill(2)
    memory.run(2.0)
    old, memory.text = memory.text, config_text(4, version=2)
    memory.run_action(1, lambda: memory.hosts[1].node.change_config(memory.text, memory.now))
    memory.run(0.5)
    memory.boot(4)
    memory.run(3.0)
    memory.text = old
    memory.boot(2)
    memory.run(5.0)
    node = memory.hosts[2].node
    assert node.active_config.config.config_version == 2
    assert node.endpoint.srp.members == (1, 2, 3, 4) and node.quorate(memory.now)


def test_the_parts_of_a_configuration_may_arrive_in_any_order() -> None:
    """A node assembles the text from parts in any order, and requests missing ones again at the next offer."""
    (offer,) = offers_to_node_2()
    node, member = ConfigCatchup(), ConfigCatchup()
    (want,) = replies_of(node, offer.payload)
    member.receive(2, want.payload, 1.0, 5, NEW, None)
    pieces = messages_of(member)
    assert len(pieces) == -(-len(NEW) // PIECE)
    for piece in [*reversed(pieces[1:]), pieces[1]]:
        assert replies_of(node, piece.payload) == []
    (again,) = replies_of(node, offer.payload, now=1.0 + INTERVAL)
    assert again == want
    node.receive(1, pieces[0].payload, 1.0 + INTERVAL, 4, b"old", 5)
    assert node.next_event() == TextReceived(1, 5, NEW)


def test_a_node_requests_only_acceptable_versions() -> None:
    """A node requests an offered text only if it accepts texts from outside and the version is new enough."""
    (offer,) = offers_to_node_2()
    assert replies_of(ConfigCatchup(), offer.payload, version=5, least=6) == []
    assert replies_of(ConfigCatchup(), offer.payload, least=None) == []
    assert len(replies_of(ConfigCatchup(), offer.payload, least=5)) == 1


def test_a_member_without_quorum_offers_later() -> None:
    """A member without quorum offers its configuration only after OFFER_DELAY seconds."""
    assert offers_to_node_2(quorate=False) == []
    assert len(offers_to_node_2(OFFER_DELAY, quorate=False)) == 1


def test_no_timer_is_set_while_all_nodes_are_in_the_ring() -> None:
    """A member has no timer for offers while every reachable node is in its ring."""
    member = ConfigCatchup()
    member.set_outside(frozenset({2}), 0.0)
    assert member.next_timeout() == INTERVAL
    member.set_outside(frozenset(), 0.5)
    assert member.next_timeout() is None


def test_another_member_takes_over_from_a_silent_one() -> None:
    """A node accepts the offer of a second member only after the first one has been silent for a while."""
    (offer,) = offers_to_node_2()
    node = ConfigCatchup()
    assert len(replies_of(node, offer.payload, now=1.0)) == 1
    node.receive(3, offer.payload, 1.0 + INTERVAL, 4, b"old", 5)
    assert messages_of(node) == []
    node.receive(3, offer.payload, 1.0 + 3 * INTERVAL, 4, b"old", 5)
    assert [tell.peer for tell in messages_of(node)] == [3]


@given(st.lists(st.binary(max_size=40), max_size=5))
def test_arbitrary_messages_raise_nothing(payloads: list[bytes]) -> None:
    """No message from a peer makes the core raise an exception."""
    node = ConfigCatchup()
    for payload in payloads:
        node.receive(1, payload, 1.0, 4, b"old", 5)
        node.receive(1, b"\x01\x01" + payload, 1.0, 4, b"old", 5)
        node.receive(1, b"\x01\x03" + payload, 1.0, 4, b"old", 5)

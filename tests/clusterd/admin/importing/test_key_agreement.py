"""Tests how the nodes of a cluster without a key agree on one."""

from __future__ import annotations

import itertools

import pytest

from clusterd.admin.importing.key_agreement import OFFER, KeyAgreement

IDS = (2, 5, 7)


def make(node: int, seed: int = 0) -> KeyAgreement:
    random = bytes([node + seed])
    return KeyAgreement(node, [other for other in IDS if other != node], random * 32, random * 256)


def exchange(nodes: dict[int, KeyAgreement]) -> list[bytes]:
    sent = []
    for _, (sender, receiver) in itertools.product(range(2), itertools.permutations(nodes, 2)):
        sent.append(nodes[sender].encode(receiver))
        nodes[receiver].receive(sent[-1])
    return sent


def test_all_nodes_get_one_key_that_is_never_sent_in_clear() -> None:
    nodes = {node: make(node) for node in IDS}
    sent = exchange(nodes)
    ((key, _),) = {one.result() for one in nodes.values()}
    assert len(key) == 256 and not any(key[:16] in message for message in sent)


def test_all_nodes_are_needed() -> None:
    exchange(nodes := {node: make(node) for node in IDS[:2]})
    assert [one.missing() for one in nodes.values()] == [[7], [2, 7]]


def test_an_attacker_who_passes_the_key_on_changes_the_fingerprint() -> None:
    exchange(left := {2: make(2), 5: make(5, seed=100), 7: make(7)})
    stolen = left[5].result()[0]
    exchange(right := {2: KeyAgreement(2, (5, 7), b"x" * 32, stolen), 5: make(5), 7: make(7)})
    assert right[5].result()[0] == stolen and right[5].result()[1] != left[2].result()[1]


def test_an_attacker_who_replaces_a_public_key_only_for_a_while_gets_nothing() -> None:
    """The fingerprints are equal in the end, because they cover only the last public key of each node."""
    nodes, attacker = {node: make(node) for node in IDS}, make(5, seed=100)
    exchange({2: nodes[2], 5: attacker})
    nodes[2].receive(nodes[5].encode(2))
    exchange(nodes)
    assert len({one.result() for one in nodes.values()}) == 1
    assert 2 in attacker.missing()


def test_nobody_gets_the_key_after_the_fingerprint_is_shown() -> None:
    exchange(nodes := {node: make(node) for node in IDS})
    shown = nodes[2].result()
    exchange({2: nodes[2], 5: (late := make(5, seed=100))})
    assert nodes[2].result() == shown and 2 in late.missing()


@pytest.mark.parametrize(
    "message",
    [b"", OFFER, OFFER + b"\0\7short", OFFER + b"\0\7" + bytes(32), OFFER + b"\0\2" + b"x" * 400, b"\0\7" + b"x" * 32],
)
def test_an_invalid_message_is_ignored(message: bytes) -> None:
    (node := make(5)).receive(message)
    assert node.missing() == [2, 7]

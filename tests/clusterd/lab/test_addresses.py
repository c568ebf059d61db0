"""The addresses that the nodes of a lab publish."""

from __future__ import annotations

from clusterd.host.interfaces import decode_published, encode_lab_addresses


def test_lab_nodes_share_a_network_for_each_possible_link():
    one, other = (decode_published(encode_lab_addresses(f"127.80.0.{node}")) for node in (1, 2))
    assert [address.ip for address in one][:2] == ["127.80.0.1", "127.80.1.1"] and len(one) == 8
    assert [address.network for address in one] == [address.network for address in other]

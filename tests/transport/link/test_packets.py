"""Tests the encoding of the link messages (docs/internals/link-protocol.md)."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from transport.errors import WireError
from transport.ids import RingId
from transport.link.packets import Ping, Pong, Probe, ProbeAck, decode

GOLDEN = [
    (Ping(0x0102030405060708, True), "01010102030405060708"),
    (Ping(1, False), "01000000000000000001"),
    (Ping(1, False, True), "01020000000000000001"),
    (Pong(1, RingId(2, 3, 4)), "02010000000000000001000000000000000200030000" + "0004"),
    (ProbeAck(1, 1472), "0400000000000000000105c0"),
]


@pytest.mark.parametrize(("message", "wire"), GOLDEN)
def test_golden_bytes(message: Ping | Pong | ProbeAck, wire: str) -> None:
    """Link messages have the bytes documented in docs/internals/link-protocol.md."""
    assert message.encode().hex() == wire
    assert decode(bytes.fromhex(wire)) == message


def test_a_probe_is_padded_to_its_length() -> None:
    """A probe is padded with zeros to the requested length."""
    wire = Probe(5, 1472).encode(1440)
    assert len(wire) == 1440 and wire[:12].hex() == "0300" + "0000000000000005" + "05c0" and not any(wire[12:])
    assert decode(wire) == Probe(5, 1472)


def test_unknown_flags_are_ignored() -> None:
    """Unknown flag bits are ignored, as later versions may use them."""
    assert decode(bytes.fromhex("01ff0000000000000001")) == Ping(1, True, True, True)


@given(st.binary(max_size=64))
def test_any_bytes_decode_or_are_a_wire_error(data: bytes) -> None:
    """Arbitrary bytes either decode with the exact length of their type or raise WireError."""
    try:
        message = decode(data)
    except WireError:
        return
    if not isinstance(message, Probe):
        assert len(message.encode()) == len(data)

"""The messages that a terminal receives from the web service and from browsers."""

from __future__ import annotations

import json

import pytest

from clusterd.web.terminal.messages import MAX_COLUMNS, MAX_LINE, MAX_ROWS, Input, InvalidMessage, Lines, Opening


def test_the_opening_names_the_user_and_an_address():
    opening = Opening.parse(b'{"credential": "anna:1:x", "address": "2001:db8::1"}')
    assert opening == ("anna:1:x", "2001:db8::1")


@pytest.mark.parametrize(
    "fields",
    [
        {"address": "10.0.0.9"},
        {"credential": "", "address": "10.0.0.9"},  # would connect to the daemon as root
        {"credential": "\ud800", "address": "10.0.0.9"},  # cannot be sent to the daemon
        {"credential": None, "address": "10.0.0.9"},
        {"credential": "anna:1:x"},
        {"credential": "anna:1:x", "address": "-f root"},  # is an argument of `login`
        [],
    ],
)
def test_an_opening_without_a_user_or_an_address_is_refused(fields: object):
    with pytest.raises(InvalidMessage):
        Opening.parse(json.dumps(fields).encode())


def test_keys_are_utf8():
    assert Input.parse('{"keys": "ä\\u001b[A"}'.encode()).keys == "ä\x1b[A".encode()


def test_sizes_are_limited():
    assert Input.parse(b'{"size": [24, 80]}').size == (24, 80)
    assert Input.parse(b'{"size": [0, 99999]}').size == (1, MAX_COLUMNS)
    assert Input.parse(b'{"size": [99999, -1]}').size == (MAX_ROWS, 1)


@pytest.mark.parametrize(
    "line", [b"", b"x", b"\xff", b"[" * 9999, b'{"keys": 1}', b'{"size": 1}', b'{"size": [1, "2"]}', b'{"shown": "1"}']
)
def test_invalid_input_is_refused(line: bytes):
    with pytest.raises(InvalidMessage):
        Input.parse(line)


def test_lines_may_arrive_in_any_pieces():
    lines = Lines()
    assert [lines.feed(piece) for piece in (b"a", b"b\nc", b"\n\nd")] == [[], [b"ab"], [b"c", b""]]


def test_a_line_without_an_end_needs_limited_memory():
    lines = Lines()
    lines.feed(b"x" * MAX_LINE)
    with pytest.raises(InvalidMessage):
        lines.feed(b"x")


def test_the_scope_of_an_address_does_not_reach_login():
    """It can be any text, which `login` would store for `who` and `last`."""
    assert Opening.parse(b'{"credential": "a", "address": "fe80::1%\\u001b[2J"}').address == "fe80::1"

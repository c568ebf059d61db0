"""Tests the cluster log and the logs of single nodes (cfs/node_status/cluster_log.py)."""

from __future__ import annotations

import random

import pytest

from cfs.node_status.cluster_log import MAX_TEXT, ClusterLog, ClusterLogEntry, NodeLog
from cfs.node_status.log_filter import LogFilter
from cfs.node_status.log_shares import LONG_ENTRIES, USER_OTHERS
from transport.errors import BadArgument, WireError

SECOND = 1_000_000


def entry(number: int, size: int, user: str = "u", tag: str = "t") -> tuple[int, bytes]:
    return number, ClusterLogEntry(number, number, 1, 6, user, tag, "x" * size).encode()


def test_order_of_arrival_does_not_matter() -> None:
    """The same entries produce the same log in any order, even if not all of them fit and dropped ones return."""
    chance = random.Random(1)
    entries = [entry(number, 600, str(int(chance.expovariate(0.05)))) for number in range(1, 200)]
    entries += [entry(number, 10) for number in range(200, 330)]
    kept = set()
    for _ in range(10):
        ring = NodeLog(1)
        chance.shuffle(entries)
        for number, data in entries:
            ring.add(number, data)
        assert not any(ring.add(number, data) for number, data in entries)
        kept.add((ring.digest, ring.size, tuple(ring.newest(0, lambda _: True))))
    assert len(kept) == 1 and len(kept.pop()[2]) == LONG_ENTRIES + USER_OTHERS


@pytest.mark.parametrize("user, tag", [("eve", "clusterd"), ("eve", "note/{}"), ("eve{}", "t"), ("root@pam", "t")])
def test_a_flood_does_not_displace_other_entries(user: str, tag: str) -> None:
    """A flood under many names can displace entries of users, but not those of root and the daemon."""
    log, users = NodeLog(1), ["root@pam"] + ["anna"] * (user != "eve{}")
    others = [entry(number, 10, users[number % len(users)], "clusterd") for number in range(1, 200)]
    for number, data in others + [entry(n, 10, user.format(n), tag.format(n)) for n in range(200, 1900)]:
        log.add(number, data)
    kept = {number for number, _, _ in log.newest(0, lambda _: True)}
    assert {1899, *range(1, 200)} <= kept and len(kept) < 1899


def test_clock_set_back_does_not_hide_new_entries() -> None:
    """After its clock was set back, a node's newest entry is still the newest in the log."""
    log = ClusterLog()
    log.write_entry(1, 4_000_000_000 * SECOND, "u", "t", 1, 6, "in the future")
    log.write_entry(1, 5 * SECOND, "u", "t", 1, 6, "clock put right")
    assert [(found.text, found.time // SECOND) for _, found in log.newest()] == [
        ("clock put right", 5),
        ("in the future", 4_000_000_000),
    ]


def test_newest_entries_can_be_filtered_by_user() -> None:
    """The newest entries of all nodes can be filtered by an exact user name and limited in number."""
    log = ClusterLog()
    for number in range(60):
        log.write_entry(
            1 + number % 2, number * SECOND + 1, ("root@pam", "root@pamx")[number % 3 == 0], "t", 1, 6, str(number)
        )
    assert [found.text for _, found in log.newest()] == [str(number) for number in range(59, 9, -1)]
    assert [found.text for _, found in log.newest(3, LogFilter("root@pam"))] == ["59", "58", "56"]
    assert log.newest(3, LogFilter("nobody")) == log.newest(3, LogFilter("n" * 300)) == []


@pytest.mark.parametrize(
    "selected, expected",
    [
        (LogFilter(node=2), [7, 5, 3, 1]),
        (LogFilter(since=5 * SECOND), [7, 6, 5]),
        (LogFilter(until=2 * SECOND), [1, 0]),
        (LogFilter(since=2 * SECOND, until=4 * SECOND, node=1), [2]),
        (LogFilter(accepts_tag=lambda tag: tag == "even"), [6, 4, 2, 0]),
        (LogFilter("u", since=9 * SECOND), []),
    ],
)
def test_newest_entries_can_be_filtered(selected: LogFilter, expected: list[int]) -> None:
    """Entries can be selected by node, tag and time."""
    log = ClusterLog()
    for second in range(8):
        log.write_entry(1 + second % 2, second * SECOND, "u", ("even", "odd")[second % 2], 1, 6, "text")
    assert [entry.time // SECOND for _, entry in log.newest(50, selected)] == expected


def test_an_upper_limit_does_not_hide_entries_after_a_clock_was_set_back() -> None:
    """The limit applies to the time that is shown, not to the number, which stays in the future."""
    log = ClusterLog()
    log.write_entry(1, 4_000_000_000 * SECOND, "u", "t", 1, 6, "in the future")
    log.write_entry(1, 5 * SECOND, "u", "t", 1, 6, "clock put right")
    assert [entry.text for _, entry in log.newest(50, LogFilter(until=6 * SECOND))] == ["clock put right"]


def test_a_long_text_is_cut_between_characters() -> None:
    """A text above MAX_TEXT bytes is truncated and remains valid UTF-8."""
    log = ClusterLog()
    log.write_entry(1, 1, "u", "t", 1, 6, "x" + "ä" * MAX_TEXT)
    assert log.newest()[0][1].text == "x" + "ä" * (MAX_TEXT // 2 - 1)


@pytest.mark.parametrize("given", [("u" * 256, "t", 6, ""), ("u", "t", 8, ""), ("u", "t", 6, "\ud800")])
def test_invalid_entries_are_refused(given: tuple[str, str, int, str]) -> None:
    """Entries with a long name, a priority above 7 or invalid UTF-8 are refused."""
    user, tag, priority, text = given
    with pytest.raises(BadArgument):
        ClusterLog().write_entry(1, 1, user, tag, 1, priority, text)


def test_an_entry_is_decoded_as_it_was_encoded() -> None:
    """An entry is unchanged after encoding and decoding, and a truncated one is rejected."""
    made = ClusterLogEntry(7, 8, 9, 3, "root@pam", "täg", "text")
    data = made.encode()
    assert ClusterLogEntry.decode(data) == made
    for size in range(len(data) - len("text")):
        with pytest.raises(WireError):
            ClusterLogEntry.decode(data[:size])

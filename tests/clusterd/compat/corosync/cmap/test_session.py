"""The requests and events of cmap, byte by byte (corosync's ipc_cmap.h and icmap.c)."""

from __future__ import annotations

import logging

import pytest

from clusterd.compat.corosync.cmap import settings
from clusterd.compat.corosync.cmap.session import MAX_ITERATORS, MAX_TRACKERS, CmapSession
from clusterd.compat.corosync.cmap.settings import MAX_SIZE, Settings
from clusterd.compat.corosync.cmap.values import string, u32
from tests.clusterd.compat.corosync.cmap.requests import (
    ACCESS,
    ADD,
    BAD_HANDLE,
    BAD_NAME,
    BUSY,
    DELETE,
    I32,
    INVALID,
    MODIFY,
    NO_MEMORY,
    NOT_EXIST,
    OK,
    PREFIX,
    STRING,
    U8,
    U32,
    adjust,
    call,
    changes,
    delete,
    get,
    handle_of,
    iterate,
    list_keys,
    name,
    request,
    select_map,
    set_key,
    track,
    with_handle,
)
from tests.clusterd.compat.fake_client import FakeClient


class Cmap:
    """A program that is connected to a map of its own."""

    def __init__(self) -> None:
        self.cancelled = 0
        self.settings, self.other = (Settings(self.cancel, logging.getLogger("cmap")) for _ in range(2))
        self.client = FakeClient()
        self.session = CmapSession(self.client, (self.settings, self.other), may_control=True)

    def cancel(self) -> None:
        self.cancelled += 1

    def __call__(self, message: bytes) -> tuple[int, bytes]:
        return call(self.session, self.client, message)


@pytest.fixture
def cmap() -> Cmap:
    return Cmap()


def test_responses_have_corosyncs_bytes(cmap: Cmap):
    """The bytes were recorded from corosync 3.1.7: the size and type of a string, then its value."""
    cmap.settings.keys.set("quorum.provider", string("corosync_votequorum"))
    key = "0f00000000000000" + b"quorum.provider".hex().ljust(512, "0")
    size, value = ("0200000000000000 2001000000000000" + key + f"{room:02x}00000000000000" for room in (0, 20))
    cmap.session.receive(bytes.fromhex(size))
    cmap.session.receive(bytes.fromhex(value))
    found = "1400000000000000 0b00000000000000"
    assert cmap.client.responses == [
        bytes.fromhex("0200000000000000 2800000000000000 0100000000000000" + found),
        bytes.fromhex("0200000000000000 3c00000000000000 0100000000000000" + found) + b"corosync_votequorum\0",
    ]


def test_a_key_can_be_set_read_and_deleted(cmap: Cmap):
    """A string comes without its NUL and is returned with it."""
    assert cmap(set_key("my.key", STRING, b"x y")) == (OK, b"")
    assert cmap(get("my.key", 100))[1][16:] == b"x y\0"
    assert cmap(set_key("my.key", U32, b"\1\0\0\0")) == (OK, b"")
    assert cmap(get("my.key", 100))[1] == bytes((4, *bytes(7), U32, *bytes(7), 1, 0, 0, 0))
    assert cmap(delete("my.key")) == (OK, b"")
    assert cmap(get("my.key", 100)) == (NOT_EXIST, bytes(16))
    assert cmap(delete("my.key")) == (NOT_EXIST, b"")


def test_a_value_that_does_not_fit_is_refused(cmap: Cmap):
    cmap(set_key("my.key", STRING, b"12345"))
    assert cmap(get("my.key", 5)) == (INVALID, bytes(16))
    assert cmap(get("my.key", 6))[0] == OK


@pytest.mark.parametrize(
    ("key", "kind", "value", "error"),
    [
        ("ab", U8, b"\1", BAD_NAME),
        ("a b", U8, b"\1", BAD_NAME),
        ("key", U8, b"", INVALID),
        ("key", U32, b"\1", INVALID),
        ("key", 0, b"", INVALID),
        ("key", 13, b"", INVALID),
        ("key", STRING, b"a\0b", INVALID),
        ("key", STRING, bytes(16385), INVALID),
        ("totem.token", U32, bytes(4), ACCESS),
        ("logging.debug", STRING, b"on", ACCESS),
        ("nodelist.node.0.name", STRING, b"x", ACCESS),
        ("runtime.members.1.status", STRING, b"left", ACCESS),
        ("uidgid.config.uid.5", U8, b"\1", ACCESS),
    ],
)
def test_invalid_and_read_only_keys_cannot_be_set(cmap: Cmap, key: str, kind: int, value: bytes, error: int):
    assert cmap(set_key(key, kind, value)) == (error, b"")
    assert cmap.settings.keys.get(key) is None


def test_a_refused_setting_is_explained_once(cmap: Cmap, caplog: pytest.LogCaptureFixture):
    """On corosync, the change would apply to this node only."""
    for _ in range(2):
        assert cmap(set_key("totem.token", U32, bytes(4)))[0] == ACCESS
    (line,) = caplog.messages
    assert "refused a change of totem.token by program" in line and "`clusterctl config set totem.token VALUE`" in line


def test_programs_keep_keys_of_their_own(cmap: Cmap):
    """Pacemaker admits its daemons, libsam reports processes, and corosync-qdevice can be set up."""
    for key in ("uidgid.gid.113", "resources.process.7.state", "quorum.device.model", "cfg.shutdown_timeout"):
        assert cmap(set_key(key, U8, b"\1")) == (OK, b"")


def test_the_total_size_is_limited(cmap: Cmap):
    cmap.settings.keys.size = MAX_SIZE - 3
    assert cmap(set_key("key", U8, b"\1")) == (NO_MEMORY, b"")


def test_many_short_keys_are_limited_too(cmap: Cmap, monkeypatch: pytest.MonkeyPatch):
    """Each needs a hundred times the memory of its content."""
    monkeypatch.setattr(settings, "MAX_SIZE", cmap.settings.keys.size + 10_000)
    errors = [cmap(set_key(f"a.{number}", U8, b"\1"))[0] for number in range(100)]
    assert errors.count(OK) < 50


def test_cancelling_wait_for_all_resets_the_key(cmap: Cmap):
    """`pcs quorum unblock` sets this key."""
    assert cmap(set_key("quorum.cancel_wait_for_all", U8, b"\1")) == (OK, b"")
    assert cmap.cancelled == 1
    assert cmap(get("quorum.cancel_wait_for_all", 1))[1][16:] == b"\0"


@pytest.mark.parametrize(
    ("kind", "before", "step", "after"), [(U8, b"\1", -2, b"\xff"), (I32, bytes(4), -1, b"\xff" * 4)]
)
def test_integers_wrap_around(cmap: Cmap, kind: int, before: bytes, step: int, after: bytes):
    cmap(set_key("key", kind, before))
    assert cmap(adjust("key", step)) == (OK, b"")
    assert cmap(get("key", 8))[1][16:] == after


def test_only_integers_can_be_incremented(cmap: Cmap):
    cmap(set_key("key", STRING, b"1"))
    assert cmap(adjust("key", 1)) == (INVALID, b"")
    assert cmap(adjust("other", 1)) == (NOT_EXIST, b"")


def test_an_iteration_follows_the_order_of_the_bytes(cmap: Cmap):
    for key in ("b.10", "b.2", "a.x", "b.1", "b-1", "c.1"):
        cmap.settings.keys.set(key, u32(1))
    assert list_keys(cmap.session, cmap.client, "b.") == ["b.1", "b.10", "b.2"]
    assert list_keys(cmap.session, cmap.client) == ["a.x", "b-1", "b.1", "b.10", "b.2", "c.1"]


def test_an_iteration_survives_changes(cmap: Cmap):
    """`corosync-cmapctl -D` deletes each key that the iteration has just returned."""
    for number in range(3):
        cmap.settings.keys.set(f"key.{number}", u32(number))
    handle = handle_of(cmap(iterate("key.")))
    for number in range(3):
        assert cmap(with_handle(5, handle))[1][8:13] == f"key.{number}".encode()
        assert cmap(delete(f"key.{number}"))[0] == OK


def test_unknown_handles_are_refused(cmap: Cmap):
    assert [cmap(with_handle(ident, 99))[0] for ident in (5, 6, 8)] == [BAD_HANDLE] * 3


def test_a_tracker_is_notified_of_changes_only(cmap: Cmap):
    """An equal value is not a change. The event has the program's own handle."""
    cmap(track("key", ADD | MODIFY | DELETE, 77))
    for value in (b"a", b"a", b"b"):
        cmap(set_key("key", STRING, value))
    cmap(set_key("key2", STRING, b"a"))
    cmap(delete("key"))
    assert changes(cmap.client) == [
        (77, ADD, "key", b"a\0", b""),
        (77, MODIFY, "key", b"b\0", b"a\0"),
        (77, DELETE, "key", b"", b"b\0"),
    ]


def test_a_tracker_of_a_prefix_gets_the_wanted_kinds(cmap: Cmap):
    cmap(track("key.", ADD | PREFIX, 1))
    cmap(track("", DELETE | PREFIX, 2))
    cmap(set_key("key.1", U8, b"\1"))
    cmap(set_key("key.1", U8, b"\2"))
    cmap(delete("key.1"))
    assert [(handle, kind) for handle, kind, *_ in changes(cmap.client)] == [(1, ADD), (2, DELETE)]


def test_a_deleted_tracker_is_silent(cmap: Cmap):
    """The response contains the program's own handle, by which its library finds the tracker."""
    handle = handle_of(cmap(track("key", ADD, 77)))
    assert handle_of(cmap(with_handle(8, handle))) == 77
    cmap(set_key("key", U8, b"\1"))
    assert changes(cmap.client) == []


def test_a_disconnected_program_is_not_notified(cmap: Cmap):
    cmap(track("key", ADD, 1))
    cmap.session.close()
    cmap.settings.keys.set("key", u32(1))
    assert cmap.client.events == [] and not cmap.settings.keys.tracked


def test_unknown_tracking_flags_are_refused(cmap: Cmap):
    assert cmap(track("key", 16, 1)) == (INVALID, bytes(8))


def test_a_program_selects_a_map(cmap: Cmap):
    cmap.other.keys.set("only.here", u32(1))
    assert cmap(select_map(2))[0] == NOT_EXIST
    handle = handle_of(cmap(iterate()))
    assert cmap(select_map(1))[0] == BUSY
    cmap(with_handle(6, handle))
    assert cmap(select_map(1))[0] == OK
    assert list_keys(cmap.session, cmap.client) == ["only.here"]


def test_the_number_of_handles_is_limited(cmap: Cmap):
    for _ in range(MAX_ITERATORS):
        cmap.session.receive(iterate())
    for _ in range(MAX_TRACKERS):
        cmap.session.receive(track("key", ADD, 1))
    assert cmap(iterate())[0] == cmap(track("key", ADD, 1))[0] == NO_MEMORY


@pytest.mark.parametrize("ident", [-1, *range(11)])
def test_a_truncated_or_unknown_request_is_answered(cmap: Cmap, ident: int):
    """Without an answer, the program would wait for ever."""
    assert cmap(request(ident, b"")) == (INVALID, b"")
    assert cmap(request(ident, name("key")[:-1] if ident < 5 or ident == 7 else b"1234567"))[0] == INVALID


def test_a_value_longer_than_its_request_is_refused(cmap: Cmap):
    message = set_key("key", STRING, b"1234")
    assert cmap(message[:-1]) == (INVALID, b"")

"""Handles the requests of one program (corosync's ipc_cmap.h).

Every request gets exactly one response. Trackers also cause events, until they are deleted or the program disconnects.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Protocol

from clusterd.compat.corosync.cmap.keys import ADD, DELETE, MODIFY, PREFIX, Keys, Tracker, is_valid_name
from clusterd.compat.corosync.cmap.permissions import PROCESS_KEYS
from clusterd.compat.corosync.cmap.values import Value, received
from clusterd.compat.ipc.messages import CsError, request_id, response
from clusterd.compat.service import Client

MAX_ITERATORS = 10_000
"""Maximum number of iterators of one program. Corosync's own tools do not delete all of theirs."""
MAX_TRACKERS = 1000
"""Maximum number of trackers of one program. A change can cause an event for each of them."""
_NAME = struct.Struct("=H6x256s")
_HANDLE = struct.Struct("=Q")
_SET = struct.Struct("=QB7x")  # size and type of the value
_NUMBER = struct.Struct("=i")
_TRACK = struct.Struct("=i4xQ")  # flags, the program's handle
_CHANGE = struct.Struct("=i4xB7xB7xQQ")  # event, new and old type, new and old size
_BODY = 16  # offset of the first field in a request
_AFTER_NAME = _BODY + _NAME.size
_VALUE = _AFTER_NAME + _SET.size
_CHANGES = (0, 1, 3)  # the ids of the requests that change a key
_NOTIFY = 9  # the id of events
_SET_MAP = 10  # the id of the response to request 9


class Map(Protocol):
    """A key-value map that programs can select. Methods that modify it return CsError.OK, or an error if they fail."""

    keys: Keys

    def refresh(self) -> None:
        """Update the keys before a program reads them."""
        ...

    def set(self, key: str, value: Value, program: str) -> CsError: ...
    def delete(self, key: str, program: str) -> CsError: ...
    def adjust(self, key: str, step: int, program: str) -> CsError:
        """Add `step` to the integer stored under `key`."""
        ...

    def track(self, tracker: Tracker) -> CsError: ...


@dataclass(slots=True)
class _Iterator:
    """The state of an iteration over the keys that start with `prefix`.

    last: the most recently returned key, or "" at the start.
    """

    prefix: str
    last: str = ""


class CmapSession:
    """A program's connection to cmap.

    maps:        the key-value maps that the program can select by index. The first one is selected initially.
    may_control: False if the program may change only the keys that start with PROCESS_KEYS.
    """

    def __init__(self, client: Client, maps: Sequence[Map], may_control: bool) -> None:
        self._changeable = "" if may_control else PROCESS_KEYS
        self._client = client
        self._maps = maps
        self._map = maps[0]
        self._next_handle = 0
        self._iterators: dict[int, _Iterator] = {}
        self._trackers: dict[int, tuple[int, Tracker]] = {}  # with the program's own handles
        self._handlers: dict[int, tuple[int, Callable[[bytes], bytes]]] = {
            0: (_VALUE, self._set),
            1: (_AFTER_NAME, self._delete),
            2: (_AFTER_NAME + 8, self._get),
            3: (_AFTER_NAME + 8, self._adjust),
            4: (_AFTER_NAME, self._start_iteration),
            5: (_BODY + 8, self._next),
            6: (_BODY + 8, self._end_iteration),
            7: (_AFTER_NAME + 16, self._track),
            8: (_BODY + 8, self._untrack),
            9: (_BODY + 8, self._select_map),
        }
        """Request id -> the minimum size of the request, and its handler, which returns the response."""

    def receive(self, message: bytes) -> bool:
        size, handle = self._handlers.get(request_id(message), (0, None))
        if handle is None or len(message) < size:
            self._client.report_invalid(message)
            self._client.respond(response(0, CsError.INVALID_PARAM))
        elif request_id(message) in _CHANGES and not _key(message).startswith(self._changeable):
            self._client.respond(response(request_id(message), CsError.ACCESS))
        else:
            self._client.respond(handle(message))
        return True

    def close(self) -> None:
        for _, tracker in self._trackers.values():
            self._map.keys.untrack(tracker)
        self._trackers.clear()
        self._iterators.clear()

    # -- single keys -----------------------------------------------------------------------------------------

    def _set(self, message: bytes) -> bytes:
        key = _key(message)
        size, kind = _SET.unpack_from(message, _AFTER_NAME)
        value = received(kind, message[_VALUE : _VALUE + size]) if size <= len(message) - _VALUE else None
        if value is None:
            return response(0, CsError.INVALID_PARAM)
        if not is_valid_name(key):
            return response(0, CsError.NAME_TOO_LONG)
        return response(0, self._map.set(key, value, self._client.name))

    def _delete(self, message: bytes) -> bytes:
        return response(1, self._map.delete(_key(message), self._client.name))

    def _get(self, message: bytes) -> bytes:
        self._map.refresh()
        value = self._map.keys.get(_key(message))
        (room,) = _HANDLE.unpack_from(message, _AFTER_NAME)
        if value is None:
            return response(2, CsError.NOT_EXIST, bytes(_SET.size))
        if 0 < room < len(value.data):
            return response(2, CsError.INVALID_PARAM, bytes(_SET.size))
        return response(2, body=_SET.pack(len(value.data), value.kind) + (value.data if room else b""))

    def _adjust(self, message: bytes) -> bytes:
        (step,) = _NUMBER.unpack_from(message, _AFTER_NAME)
        return response(3, self._map.adjust(_key(message), step, self._client.name))

    # -- iterators -------------------------------------------------------------------------------------------

    def _start_iteration(self, message: bytes) -> bytes:
        if len(self._iterators) >= MAX_ITERATORS:
            return response(4, CsError.NO_MEMORY, bytes(8))
        handle = self._new_handle()
        self._iterators[handle] = _Iterator(_key(message))
        return response(4, body=_HANDLE.pack(handle))

    def _next(self, message: bytes) -> bytes:
        self._map.refresh()
        keys, iterator = self._map.keys, self._iterators.get(_handle(message))
        key = keys.next_key(iterator.last, iterator.prefix) if iterator is not None else None
        value = keys.get(key) if key is not None else None
        if iterator is None or key is None or value is None:
            error = CsError.BAD_HANDLE if iterator is None else CsError.NO_SECTIONS
            return response(5, error, bytes(_NAME.size + _SET.size))
        iterator.last = key
        return response(5, body=_name(key) + _SET.pack(len(value.data), value.kind))

    def _end_iteration(self, message: bytes) -> bytes:
        known = self._iterators.pop(_handle(message), None) is not None
        return response(6, CsError.OK if known else CsError.BAD_HANDLE)

    # -- trackers --------------------------------------------------------------------------------------------

    def _track(self, message: bytes) -> bytes:
        flags, own_handle = _TRACK.unpack_from(message, _AFTER_NAME)
        if len(self._trackers) >= MAX_TRACKERS:
            return response(7, CsError.NO_MEMORY, bytes(8))
        if flags & ~(DELETE | MODIFY | ADD | PREFIX):
            return response(7, CsError.INVALID_PARAM, bytes(8))

        def notify(event: int, key: str, new: Value | None, old: Value | None) -> None:
            self._client.send_event(_notification(own_handle, event, key, new, old))

        self._map.refresh()
        tracker = Tracker(_key(message), flags, notify)
        error = self._map.track(tracker)
        if error is not CsError.OK:
            return response(7, error, bytes(8))
        handle = self._new_handle()
        self._trackers[handle] = own_handle, tracker
        return response(7, body=_HANDLE.pack(handle))

    def _untrack(self, message: bytes) -> bytes:
        own_handle, tracker = self._trackers.pop(_handle(message), (0, None))
        if tracker is None:
            return response(8, CsError.BAD_HANDLE, bytes(8))
        self._map.keys.untrack(tracker)
        return response(8, body=_HANDLE.pack(own_handle))

    # -- maps ------------------------------------------------------------------------------------------------

    def _select_map(self, message: bytes) -> bytes:
        (number,) = _NUMBER.unpack_from(message, _BODY)
        if self._iterators or self._trackers:
            return response(_SET_MAP, CsError.BUSY)
        if not 0 <= number < len(self._maps):
            return response(_SET_MAP, CsError.NOT_EXIST)
        self._map = self._maps[number]
        return response(_SET_MAP)

    def _new_handle(self) -> int:
        """Return an unused handle."""
        self._next_handle += 1
        return self._next_handle


def _key(message: bytes) -> str:
    """Return the key name that follows a request's header, or "" if there is none."""
    length, text = _NAME.unpack_from(message, _BODY)
    return text.partition(b"\0")[0].decode("latin-1") if length else ""


def _handle(message: bytes) -> int:
    handle: int = _HANDLE.unpack_from(message, _BODY)[0]
    return handle


def _name(key: str) -> bytes:
    return _NAME.pack(len(key), key.encode("latin-1"))


def _notification(handle: int, event: int, key: str, new: Value | None, old: Value | None) -> bytes:
    after, before = new or (0, b""), old or (0, b"")
    change = _CHANGE.pack(event, after[0], before[0], len(after[1]), len(before[1]))
    return response(_NOTIFY, body=_HANDLE.pack(handle) + _name(key) + change + after[1] + before[1])

"""Sends datagrams on one UDP socket without blocking.

If the kernel supports segmentation offload (GSO), several datagrams are sent in one system call. Such a batch is called
a *train*. If the socket buffer is full, datagrams wait in a bounded queue until the socket is writable again.

Urgent datagrams (pings, pongs, handshakes) have their own queue, which is sent first. A flood of data therefore cannot
delay the pings and make a path appear to be down.
"""

from __future__ import annotations

import errno
import socket
import struct
from collections import deque
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any, Protocol

from transport.io.sockopts import SOL_UDP, UDP_SEGMENT
from transport.link.events import Address
from transport.link.trains import is_one_call, split_trains

DATA_BYTES = 4 << 20  # bytes of waiting data per socket
URGENT_MAX = 256  # waiting urgent datagrams per socket
_MAX_TRIES = 8  # a send can report the errors of several earlier datagrams first
_EARLIER_ERRORS = frozenset(
    {errno.ECONNREFUSED, errno.EHOSTUNREACH, errno.ENETUNREACH, errno.EPROTO, errno.ENOPROTOOPT}
)
_SEGMENT = struct.Struct("=H")


class Sends(Protocol):
    """The two socket methods that OutQueue uses."""

    def sendto(self, data: bytes, address: Address, /) -> int: ...

    def sendmsg(
        self, buffers: Iterable[bytes], ancdata: Iterable[tuple[int, int, bytes]], flags: int, address: Address, /
    ) -> int: ...


@dataclass(slots=True)
class OutStats:
    """Send counters for one socket.

    datagrams, bytes: the totals passed to the kernel.
    trains:           system calls that sent several datagrams.
    waited:           datagrams that could not be sent immediately, including those that were then dropped.
    dropped:          datagrams dropped because the queue was full.
    failed:           datagrams rejected by the kernel, including for lack of memory (ENOBUFS). Those are not queued:
                      the socket stays writable after ENOBUFS, so retrying would cause a busy loop.
    """

    datagrams: int = 0
    bytes: int = 0
    trains: int = 0
    waited: int = 0
    dropped: int = 0
    failed: int = 0


class OutQueue:
    """Sends to many addresses over one socket.

    on_failed: called with (errno, address, datagram size) when the kernel rejects a datagram.
    """

    __slots__ = ("_data", "_data_bytes", "_on_failed", "_sock", "_urgent", "gso", "stats")

    def __init__(self, sock: Sends, gso: bool, on_failed: Callable[[int, Address, int], None]) -> None:
        self.gso = gso
        self.stats = OutStats()
        self._sock = sock
        self._on_failed = on_failed
        self._urgent: deque[tuple[Address, bytes]] = deque()
        self._data: deque[tuple[Address, bytes]] = deque()
        self._data_bytes = 0

    @property
    def waiting(self) -> bool:
        """True while datagrams wait for the socket to become writable."""
        return bool(self._urgent or self._data)

    def send_urgent(self, address: Address, data: bytes) -> None:
        """Send an urgent datagram immediately. If the socket buffer is full, queue it ahead of all normal data."""
        if self._urgent or not self._send_one(address, data):
            self.stats.waited += 1
            if len(self._urgent) < URGENT_MAX:
                self._urgent.append((address, data))
            else:
                self.stats.dropped += 1

    def send_data(self, address: Address, batch: list[bytes]) -> None:
        """Send datagrams in order, several per system call if possible. Queue the rest once the socket is full."""
        left = batch if self.waiting else self._send(address, batch)
        self.stats.waited += len(left)
        for data in left:
            if self._data_bytes + len(data) > DATA_BYTES:
                self.stats.dropped += 1
                continue
            self._data_bytes += len(data)
            self._data.append((address, data))

    def try_train(self, address: Address, train: bytes, segment: int) -> bool:
        """Try to send the concatenated datagrams in `train` with one system call. Return False if nothing was sent.

        segment: the size of each datagram except the last (see `cut_train`).
        """
        possible = self.gso and not self.waiting and is_one_call(train, segment)
        return possible and self._send_train(address, [train], segment)

    def on_writable(self) -> None:
        """Send waiting datagrams, urgent ones first, now that the socket has room again."""
        while self._urgent:
            if not self._send_one(*self._urgent[0]):
                return
            self._urgent.popleft()
        while self._data:
            if not self._send_one(*self._data[0]):
                return
            self._data_bytes -= len(self._data.popleft()[1])

    def _send(self, address: Address, batch: list[bytes]) -> list[bytes]:
        """Send the datagrams in `batch` until the socket buffer is full. Return those that were not sent."""
        if len(batch) == 1:
            return [] if self._send_one(address, batch[0]) else batch
        sent = 0
        for run in split_trains(batch) if self.gso else ([data] for data in batch):
            if len(run) > 1 and self._send_train(address, run, len(run[0])):
                sent += len(run)
                continue
            for data in run:
                if not self._send_one(address, data):
                    return batch[sent:]
                sent += 1
        return []

    def _send_train(self, address: Address, run: list[bytes], segment: int) -> bool:
        """Send the data in `run` with one system call (GSO), as datagrams of `segment` bytes.

        Return False if nothing was sent. The caller then sends the datagrams one by one, and any error is reported at
        that point.
        """
        control: list[tuple[int, int, Any]] = [(SOL_UDP, UDP_SEGMENT, _SEGMENT.pack(segment))]
        try:
            size = self._sock.sendmsg(run, control, socket.MSG_DONTWAIT, address)
        except OSError as error:
            if error.errno in (errno.EIO, errno.EOPNOTSUPP):  # the device has no checksum offload
                self.gso = False
            return False
        self.stats.trains += 1
        self.stats.datagrams += -(-size // segment)
        self.stats.bytes += size
        return True

    def _send_one(self, address: Address, data: bytes) -> bool:
        """Send one datagram. Return False if the socket buffer is full.

        After any other error, drop the datagram and return True. This is safe because Totem resends missing messages.
        """
        for attempt in range(1, _MAX_TRIES + 1):
            try:
                self.stats.bytes += self._sock.sendto(data, address)
            except OSError as error:
                if error.errno == errno.EAGAIN:
                    return False
                if attempt < _MAX_TRIES and error.errno in _EARLIER_ERRORS:
                    continue  # the error of an earlier datagram, which is now cleared
                self.stats.failed += 1
                if error.errno != errno.ECONNREFUSED:  # the error queue reports refusals
                    self._on_failed(error.errno or 0, address, len(data))
                return True
            self.stats.datagrams += 1
            return True
        return True

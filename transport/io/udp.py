"""Manages a node's UDP sockets, one for each link.

Whenever the process wakes up, all readable sockets are read before the core processes any datagram. This is necessary
because the token may overtake earlier messages that arrive on another socket.

The sockets are registered with a separate epoll object, and the event loop watches only that object. Some event loops,
such as libuv, stop watching a file descriptor once it reports an error. A UDP socket can report errors, but the epoll
descriptor never does.
"""

from __future__ import annotations

import asyncio
import errno
import select
import socket
import struct
from collections.abc import Callable
from dataclasses import dataclass
from typing import Literal

from transport.ids import MAX_LINKS, LinkId
from transport.io.outqueue import OutQueue
from transport.io.sockopts import (
    BUFFER_BYTES,
    SOL_UDP,
    UDP_GRO,
    SocketTrouble,
    format_source,
    make_trouble,
    open_socket,
    read_errors,
    set_gro,
    supports_gso,
)
from transport.link.events import Address
from transport.link.mtu import headers
from transport.link.trains import cut_train
from transport.security.sealed_trains import TrainJoiner

Datagram = tuple[LinkId, Address, bytes]
Cut = Literal["both", "in", "out"]

_BATCH_BYTES = 1 << 20  # bytes read in one wake-up before the core processes them
_BATCH_READS = 512
_ROUNDS = 5  # polls of all sockets per wake-up, to include datagrams that have since arrived on other links
_TROUBLES_MAX = 1024  # maximum number of pending reports
_RETRY = 1.0  # seconds between attempts to bind a missing address
_SEGMENT = struct.Struct("=i")
_CONTROL_BYTES = socket.CMSG_SPACE(_SEGMENT.size)


@dataclass(slots=True)
class UdpStats:
    """Counters for all sockets.

    reads:            receive calls that returned data.
    datagrams, bytes: the totals received.
    cut_in, cut_out:  incoming and outgoing datagrams that were dropped on purpose (see `UdpSockets.set_cuts`).
    unsent:           datagrams that were not sent because their link has no socket.
    """

    reads: int = 0
    datagrams: int = 0
    bytes: int = 0
    cut_in: int = 0
    cut_out: int = 0
    unsent: int = 0


@dataclass(slots=True)
class _Link:
    link: LinkId
    address: Address
    sock: socket.socket | None = None
    out: OutQueue | None = None
    gro: bool = False
    watched_for_room: bool = False


class UdpSockets:
    """Manages this node's UDP sockets, each bound to the node's address on one link.

    addresses:    link -> (numeric IP, port). Different links must differ in address or port.
    on_datagrams: called once per wake-up with all datagrams that were read. Those from the same socket are in order.
    on_error:     called when a datagram is refused or too large, or when a socket cannot be bound. Binding is retried
                  every second. The callback always runs from the event loop, never inside a call to this object.
    gso, gro:     False disables segmentation or receive offload, even if the kernel supports it.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        addresses: dict[LinkId, Address],
        on_datagrams: Callable[[list[Datagram]], None],
        on_error: Callable[[SocketTrouble], None],
        *,
        buffer_bytes: int = BUFFER_BYTES,
        gso: bool = True,
        gro: bool = True,
    ) -> None:
        self.stats = UdpStats()
        self._loop = loop
        self._on_datagrams = on_datagrams
        self._on_error = on_error
        self._buffer_bytes = buffer_bytes
        self._gso, self._gro = gso, gro
        self._links: dict[LinkId, _Link] = {}
        self._by_fd: dict[int, _Link] = {}
        self._unbound: dict[LinkId, str] = {}  # the reported reasons why links could not be bound, at any address
        self._cuts_in: set[tuple[str, LinkId]] = set()
        self._cuts_out: set[tuple[str, LinkId]] = set()
        self._buffer = bytearray(65536)
        self._view = memoryview(self._buffer)
        self._joiner = TrainJoiner(self._buffer)
        self._retry: asyncio.TimerHandle | None = None
        self._pending_troubles: list[SocketTrouble] = []  # reported in the next iteration of the loop
        self._closed = False
        self._epoll = select.epoll()
        loop.add_reader(self._epoll.fileno(), self._on_ready)
        self.reconfigure(addresses)

    # ---- opening and closing

    def reconfigure(self, addresses: dict[LinkId, Address]) -> None:
        """Open and close sockets to match `addresses`. Links with an unchanged address are not affected."""
        for link in [link for link in self._links if self._links[link].address != addresses.get(link)]:
            self._close(self._links.pop(link))
        for link, address in sorted(addresses.items()):
            if link not in self._links:
                self._links[link] = _Link(link, address)
        self._bind_all()

    def send_queues(self) -> dict[LinkId, OutQueue]:
        """Return the send queue of each bound link. Its `stats` are the link's send counters."""
        return {link: entry.out for link, entry in sorted(self._links.items()) if entry.out is not None}

    def set_merging(self, merging: bool) -> None:
        """Turn the kernel's merging of received datagrams (GRO) on or off, for all current and future sockets."""
        self._gro = merging
        for entry in self._links.values():
            if entry.sock is not None:
                entry.gro |= set_gro(entry.sock, merging)  # datagrams merged earlier may still be waiting

    def close(self) -> None:
        """Close all sockets. Waiting datagrams are lost."""
        if self._closed:
            return
        self._closed = True
        if self._retry is not None:
            self._retry.cancel()
        self._loop.remove_reader(self._epoll.fileno())
        for entry in self._links.values():
            self._close(entry)
        self._links.clear()
        self._epoll.close()

    def _bind_all(self) -> None:
        if self._retry is not None:
            self._retry.cancel()
        for entry in self._links.values():
            if entry.sock is None:
                self._open(entry)
        if not self._closed and any(e.sock is None for e in self._links.values()):
            self._retry = self._loop.call_later(_RETRY, self._bind_all)

    def _open(self, entry: _Link) -> None:
        try:
            sock = open_socket(entry.address, self._buffer_bytes)
        except OSError as error:
            reason = f"cannot use {entry.address[0]} port {entry.address[1]}: {(error.strerror or str(error)).lower()}"
            if reason != self._unbound.get(entry.link):
                self._unbound[entry.link] = reason
                self._report_soon(SocketTrouble(entry.link, "unbound", reason))
            return

        def failed(code: int, address: Address, size: int) -> None:
            trouble = make_trouble(entry.link, code, address, size + headers(address[0]) - 1, True)
            if trouble is not None:
                self._report_soon(trouble)

        entry.sock = sock
        entry.gro = self._gro and set_gro(sock, True)
        entry.out = OutQueue(sock, self._gso and supports_gso(sock), failed)
        self._by_fd[sock.fileno()] = entry
        self._epoll.register(sock.fileno(), select.EPOLLIN)
        if self._unbound.pop(entry.link, None) is not None:
            self._report_soon(SocketTrouble(entry.link, "bound", f"{entry.address[0]} is available again"))

    def _report_soon(self, trouble: SocketTrouble) -> None:
        if not self._pending_troubles:
            self._loop.call_soon(self._report_troubles)
        if len(self._pending_troubles) < _TROUBLES_MAX:
            self._pending_troubles.append(trouble)

    def _report_troubles(self) -> None:
        troubles, self._pending_troubles = self._pending_troubles, []
        for trouble in troubles if not self._closed else ():
            self._on_error(trouble)

    def _close(self, entry: _Link) -> None:
        if entry.sock is None:
            return
        self._epoll.unregister(entry.sock.fileno())
        del self._by_fd[entry.sock.fileno()]
        entry.sock.close()
        entry.sock = entry.out = None

    # ---- links cut by `clusterctl lab`

    def set_cuts(self, cuts: dict[tuple[str, LinkId], Cut]) -> None:
        """Block traffic for the given (IP, link) pairs, replacing any earlier blocks.

        cuts: (IP, link) -> the direction to block: "in", "out" or "both".
        """
        self._cuts_in = {key for key, way in cuts.items() if way in ("both", "in")}
        self._cuts_out = {key for key, way in cuts.items() if way in ("both", "out")}

    def _is_cut_out(self, link: LinkId, address: Address, count: int) -> bool:
        """Return True if `set_cuts` has blocked sending to `address`. If so, add `count` to the dropped datagrams."""
        if (address[0], link) not in self._cuts_out:
            return False
        self.stats.cut_out += count
        return True

    # ---- sending

    def send(self, link: LinkId, address: Address, run: list[bytes]) -> None:
        """Send datagrams in order, several per system call (GSO) if possible."""
        if self._cuts_out and self._is_cut_out(link, address, len(run)):
            return
        entry = self._links.get(link)
        if entry is None or entry.out is None:
            self.stats.unsent += len(run)
            return
        entry.out.send_data(address, run)
        if entry.out.waiting:
            self._watch_for_room(entry)

    def send_train(self, link: LinkId, address: Address, train: bytes, segment: int) -> None:
        """Send the datagrams that are concatenated in `train`. All but the last have `segment` bytes."""
        entry = self._links.get(link)
        if self._cuts_out or entry is None or entry.out is None or not entry.out.try_train(address, train, segment):
            self.send(link, address, cut_train(train, segment))

    def send_urgent(self, link: LinkId, address: Address, data: bytes) -> None:
        """Send a ping, pong, probe or handshake ahead of any queued data.

        Urgent datagrams have their own queue, so they are not dropped when the data queue is full.
        """
        if self._cuts_out and self._is_cut_out(link, address, 1):
            return
        entry = self._links.get(link)
        if entry is None or entry.out is None:
            self.stats.unsent += 1
            return
        entry.out.send_urgent(address, data)
        if entry.out.waiting:
            self._watch_for_room(entry)

    def send_probes(self, link: LinkId, address: Address, run: list[bytes]) -> None:
        """Send network measurement datagrams. A single datagram is sent as urgent; several are sent as normal data."""
        if len(run) == 1:
            self.send_urgent(link, address, run[0])
        else:
            self.send(link, address, run)

    def _watch_for_room(self, entry: _Link) -> None:
        """Poll the socket for writability if it has queued datagrams, and stop doing so once the queue is empty."""
        if entry.sock is None or entry.out is None or entry.watched_for_room == entry.out.waiting:
            return
        entry.watched_for_room = entry.out.waiting
        self._epoll.modify(entry.sock.fileno(), select.EPOLLIN | (select.EPOLLOUT if entry.watched_for_room else 0))

    # ---- receiving

    def _on_ready(self) -> None:
        """Read all ready sockets and pass their datagrams to `on_datagrams` in one batch.

        The first pass reads each socket only once, which usually empties it. Polling the sockets again is then cheaper
        than a second read that returns nothing.
        """
        batch: list[Datagram] = []
        budget = [_BATCH_BYTES, _BATCH_READS]
        for round_number in range(_ROUNDS):
            ready = self._epoll.poll(0, MAX_LINKS)
            if not ready:
                break
            for fd, what in ready:
                entry = self._by_fd.get(fd)
                if entry is None or entry.sock is None or entry.out is None:
                    continue  # closed by a callback in this round
                if what & select.EPOLLERR and not self._report_errors(entry, entry.sock):
                    continue
                if what & select.EPOLLOUT:
                    entry.out.on_writable()
                    self._watch_for_room(entry)
                if what & select.EPOLLIN:
                    self._drain(entry, entry.sock, batch, budget, once=not round_number)
            if (round_number and len(self._by_fd) == 1) or budget[0] <= 0 or budget[1] <= 0:
                break
        if batch:
            self.stats.datagrams += len(batch)
            self._on_datagrams(batch)

    def _report_errors(self, entry: _Link, sock: socket.socket) -> bool:
        """Report a socket's errors. Return False if a callback closed the socket."""
        for trouble in read_errors(sock, entry.link):
            self._on_error(trouble)
        if entry.sock is not sock:
            return False
        sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)  # clears an error that would keep waking the loop
        return True

    def _drain(self, entry: _Link, sock: socket.socket, batch: list[Datagram], budget: list[int], once: bool) -> None:
        link, view, cuts = entry.link, self._view, self._cuts_in
        control: list[tuple[int, int, bytes]] = []
        while budget[0] > 0 and budget[1] > 0:
            try:
                if entry.gro:
                    size, control, _, source = sock.recvmsg_into([self._buffer], _CONTROL_BYTES)
                else:
                    size, source = sock.recvfrom_into(self._buffer)
            except OSError as error:
                if error.errno in (errno.EAGAIN, errno.EBADF):
                    return
                budget[1] -= 1  # the error of an earlier send; the error queue has the details
                continue
            budget[0] -= size
            budget[1] -= 1
            self.stats.reads += 1
            self.stats.bytes += size
            address = source if len(source) == 2 else format_source(source)
            segment = _segment_size(control) if control else size
            if cuts and (address[0], link) in cuts:
                self.stats.cut_in += max(1, -(-size // max(1, segment)))
            elif segment >= size:
                batch.append((link, address, bytes(view[:size])))
            elif (train := self._joiner.join(size, segment)) is not None:
                batch.append((link, address, train))
                self.stats.datagrams += (size - 1) // segment  # the batch counts it once
            else:
                batch += [(link, address, bytes(view[at : min(at + segment, size)])) for at in range(0, size, segment)]
            if once:
                return


def _segment_size(control: list[tuple[int, int, bytes]]) -> int:
    """Return the size of the datagrams that the kernel merged into one read (GRO), or 65536 if it merged none."""
    for level, option, data in control:
        if level == SOL_UDP and option == UDP_GRO and len(data) >= _SEGMENT.size:
            size: int = _SEGMENT.unpack_from(data)[0]
            return size if size > 0 else 65536
    return 65536

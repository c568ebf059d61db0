"""Runs this node's network measurements and answers measurement requests from other nodes.

This is a core as described in transport/core.py. clusterd/netcheck/probing.py does the I/O, and passes in all datagrams
that begin with FIRST_BYTE.

Each network check signs its requests with a shared secret. The service answers at most MAX_LISTENERS checks at a time.
Apart from that, it keeps state only for the paths that this node measures. A datagram from an unknown sender is
rejected after a single lookup.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable

from transport.core import Entropy, earliest
from transport.errors import QueueFull, WireError
from transport.ids import LinkId
from transport.link.events import Address
from transport.probe.listener import Listener
from transport.probe.prober import SILENCE, ProbePath, Prober
from transport.probe.wire import COUNT, SIZE, Probe, Secret

MAX_LISTENERS = 64
"""The maximum number of secrets whose requests are answered at the same time. This is enough for all other nodes to
measure at once."""

Sent = tuple[LinkId, Address, list[bytes]]
"""Datagrams to send to one address. If there are several, they form a train (see transport/link/trains.py)."""


class ProbeService:
    """Manages all measurements of this node.

    done: called with each prober once its result is complete.
    """

    def __init__(self, entropy: Entropy, done: Callable[[Prober], None]) -> None:
        self._entropy = entropy
        self._done = done
        self._listeners: dict[bytes, Listener] = {}
        self._probers: dict[int, Prober] = {}
        self._ended: dict[int, tuple[Secret, float]] = {}  # run -> its secret, and until when answers may still arrive
        self._out: deque[Sent] = deque()

    @property
    def is_active(self) -> bool:
        """True while datagrams may arrive: a listener or a prober is active, or a prober has just finished."""
        return bool(self._listeners or self._probers or self._ended)

    def start_listener(self, secret: bytes, until: float) -> Listener:
        """Start answering requests that are signed with `secret`, and return the listener.

        until: the time at which to stop. Calling this method again with the same secret updates that time.

        Raises QueueFull if MAX_LISTENERS listeners are already active.
        """
        known = Secret(secret)
        listener = self._listeners.get(known.check_id)
        if listener is None:
            if len(self._listeners) >= MAX_LISTENERS:
                raise QueueFull(f"{MAX_LISTENERS} network checks are already in progress: try again in a minute")
            listener = self._listeners[known.check_id] = Listener(known, until)
        listener.until = until
        return listener

    def stop_listener(self, listener: Listener) -> None:
        """Stop answering this listener's requests. A second call has no effect."""
        self._listeners.pop(listener.secret.check_id, None)

    def start_probe(self, way: ProbePath, secret: bytes, seconds: float, now: float) -> Prober:
        """Start measuring a path."""
        run = int.from_bytes(self._entropy(4), "big")
        while run in self._probers:
            run = int.from_bytes(self._entropy(4), "big")
        prober = self._probers[run] = Prober(way, Secret(secret), run, seconds, now)
        return prober

    def cancel_probe(self, prober: Prober) -> None:
        """Cancel a measurement. A second call has no effect."""
        self._probers.pop(prober.run, None)

    def receive(self, link: LinkId, source: Address, data: bytes, now: float) -> bool:
        """Process a datagram that begins with FIRST_BYTE. Return False if no listener or prober expects it."""
        try:
            probe = Probe.decode(data)
        except WireError:
            return False
        if probe.kind in (COUNT, SIZE):
            listener = self._listeners.get(probe.check)
            if listener is None or not listener.secret.verify(data):
                return False
            answers = listener.answer_request(probe, len(data), link, source, now)
            if answers:
                self._out.append((link, source, answers))
            return True
        prober = self._probers.get(probe.run)
        if prober is None:  # the first answer of a train ends a measurement, while the others are still on their way
            return probe.run in self._ended and self._ended[probe.run][0].verify(data)
        if prober.secret.check_id != probe.check or not prober.secret.verify(data):
            return False
        prober.receive(probe, len(data), now)
        return True

    def on_refused(self, link: LinkId, address: Address, reason: str) -> None:
        """Handle a socket error on `link`: `address` cannot be reached. Port 0 matches any port."""
        for prober in self._probers.values():
            ip, port = prober.way.address
            if prober.way.link == link and address in ((ip, port), (ip, 0)):
                prober.refused(reason)

    def poll_transmit(self, now: float) -> Sent | None:
        """Return the next datagrams to send, or None."""
        return self._out.popleft() if self._out else None

    def next_timeout(self) -> float | None:
        probers, listeners = self._probers.values(), self._listeners.values()
        ends = (until for _, until in self._ended.values())
        return earliest(*(prober.due for prober in probers), *(listener.until for listener in listeners), *ends)

    def handle_timeout(self, now: float) -> None:
        """Send requests that are due, and remove finished measurements and expired listeners."""
        self._ended = {run: ended for run, ended in self._ended.items() if now < ended[1]}
        for prober in list(self._probers.values()):
            for run in prober.handle_timeout(now):
                self._out.append((prober.way.link, prober.way.address, run))
            if prober.done:
                self.cancel_probe(prober)
                self._ended[prober.run] = (prober.secret, now + SILENCE)
                self._done(prober)
        for listener in [each for each in self._listeners.values() if now >= each.until]:
            self.stop_listener(listener)

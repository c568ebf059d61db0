"""Discovers the outbound MTU of a path with increasingly large probes, and lowers it when large packets are lost.

As in RFC 8899, the peer acknowledges each probe. Sizes are IP packet sizes in bytes. The *safe* size is the minimum
that every path should carry, and `cap` is the configured maximum.

Invariants between calls:

    safe <= size <= max(safe, cap)      `size` is the MTU used for data; it rises only after a probe is acknowledged
    size < failed_size                  a size that is known to fail is never used

A lost probe counts only if a small ping sent at the same time or later was answered. This distinguishes an oversized
probe from a path that is down. If even packets of the safe size are lost, the path is marked `blocked`. A blocked path
carries data only if there is no better path to the peer.
"""

from __future__ import annotations

from dataclasses import dataclass

from transport.link.events import Address

SAFE_V4, SAFE_V6 = 1200, 1280
_HEADERS_V4, _HEADERS_V6 = 28, 48  # IP and UDP, without options
_MAX_MISSES = 3  # consecutive lost probes that prove that a size is too large
_MAX_SAFE_MISSES = 8  # the same for the safe size; more, because a path that loses many packets must not seem blocked
_CONFIRM_AFTER = 3  # large datagrams after which the size must be confirmed again
_SEARCH_INTERVAL = 60.0  # seconds between searches for a changed path MTU
_BLOCKED_INTERVAL = 1.0  # seconds between probes of the safe size while the path is blocked
_COMMON = (1500, 9000)  # sizes tried before bisecting


def headers(ip: str) -> int:
    """Return the size of the IP and UDP headers of a datagram sent to this address."""
    return _HEADERS_V6 if ":" in ip else _HEADERS_V4


def safe_size(ip: str) -> int:
    """Return the IP packet size that every path must carry: the IPv6 minimum, or a little less for IPv4."""
    return SAFE_V6 if ":" in ip else SAFE_V4


@dataclass(slots=True)
class _PendingProbe:
    """A probe that has been sent but not acknowledged yet."""

    id: int
    size: int
    sent_at: float


class PathMtu:
    """Searches for the MTU of one path.

    The owning Path calls `due_probes` whenever it sends a ping. It also reports which packets were sent, acknowledged
    or rejected as too large.

    cap: the largest IP packet size to try. A value below the minimum MTU (`safe_size`) is raised to that minimum.
    """

    __slots__ = (
        "_cap",
        "_confirm_probe",
        "_doubted",
        "_failed_size",
        "_large_datagrams",
        "_last_good",
        "_misses",
        "_plan",
        "_running",
        "_safe",
        "_search_again_at",
        "_search_probe",
        "_tries",
        "_unblock_at",
        "blocked",
        "header",
        "safe_payload",
        "size",
    )

    def __init__(self, address: Address, cap: int) -> None:
        self.header = headers(address[0])
        self._safe = safe_size(address[0])
        self.safe_payload = self._safe - self.header  # payloads up to this size pass everywhere and prove nothing
        self._cap = max(cap, self._safe)
        self.size = self._safe
        self._last_good = 0
        self._running = False
        self.blocked = False
        """True from the time when the safe size failed until a probe of that size is acknowledged."""
        self._unblock_at = 0.0  # when the safe size must be probed again, while the path is blocked
        self._reset()

    def _reset(self) -> None:
        self._failed_size = self._cap + 1
        self._plan: list[int] = []
        self._search_probe: _PendingProbe | None = None
        self._confirm_probe: _PendingProbe | None = None
        self._tries = 0
        self._misses = 0
        self._large_datagrams = 0
        self._doubted = True  # no probe has been acknowledged since the search began or data was lost
        self._search_again_at = 0.0

    @property
    def payload(self) -> int:
        """The largest UDP payload for data on this path."""
        return self.size - self.header

    # ---- path state

    def on_path_up(self) -> None:
        """Reset the MTU to the minimum and search upward, starting with the last size that worked."""
        self._restart_search([self._last_good, self._cap])

    def on_path_down(self) -> None:
        """Stop the MTU search and fall back to the minimum MTU."""
        self._running = False
        self._reset()
        self.size = self._safe

    def set_cap(self, cap: int) -> None:
        """Change the upper limit of the MTU. Lowering it takes effect at once; raising it starts a new search."""
        cap = max(cap, self._safe)
        if cap == self._cap:
            return
        self._cap = cap
        if self.size > cap:
            self.size = cap
        if self._running:
            self._search([cap])
        else:
            self._reset()

    def set_address(self, address: Address) -> None:
        """Switch to a new address and restart the search, because packets may now take another route."""
        self.header = headers(address[0])
        self._safe = safe_size(address[0])
        self.safe_payload = self._safe - self.header  # payloads up to this size pass everywhere and prove nothing
        self._cap = max(self._cap, self._safe)
        self._last_good = self.size
        self.blocked = False
        if self._running:
            self._restart_search([self._last_good, self._cap])
        else:
            self.on_path_down()

    def _restart_search(self, plan: list[int]) -> None:
        self.size = self._safe
        self._search(plan)

    def _search(self, plan: list[int]) -> None:
        self._reset()
        self._running = True
        self._plan = [*plan, *(size for size in _COMMON if size < self._cap)]

    # ---- probes to send

    def on_datagram_sent(self, payload: int) -> bool:
        """Count a sent datagram of `payload` bytes. Return True if it is time to verify the path MTU with a probe."""
        if payload <= self.safe_payload:
            return False
        self._large_datagrams += 1
        return self._large_datagrams == _CONFIRM_AFTER + 1

    def on_data_lost(self) -> None:
        """Schedule a probe to verify the current MTU, because messages had to be resent.

        The probe is sent even if the MTU is already at its minimum.
        """
        self._doubted = True
        self._large_datagrams = _CONFIRM_AFTER + 1

    def is_probing(self, now: float) -> bool:
        """Return True if a probe is in flight or due. In that case, no ping should be skipped."""
        if not self._running or self.blocked:
            return False
        return (
            self._search_probe is not None
            or self._confirm_probe is not None
            or self._needs_confirmation()
            or self._next_size(now) > 0
        )

    def _needs_confirmation(self) -> bool:
        wanted = self._misses > 0 or self._large_datagrams > _CONFIRM_AFTER
        if self.size > self._safe:
            return wanted
        return self._doubted and (wanted or self._tries > 0 or self._cap == self._safe)

    def _next_size(self, now: float) -> int:
        """Return the next size to try, or 0 if none is due. Start a new search every _SEARCH_INTERVAL seconds."""
        if not self._running:
            return 0
        while self._plan:
            size = self._plan[0]
            if self.size < size < self._failed_size:
                return size
            self._plan.pop(0)
        if self._failed_size - self.size > 1:
            return (self.size + self._failed_size) // 2
        if self._search_again_at == 0.0:  # the exact size is known; search again later, as paths change
            self._search_again_at = now + _SEARCH_INTERVAL
        if now < self._search_again_at:
            return 0
        self._search_again_at = 0.0
        self._large_datagrams = _CONFIRM_AFTER + 1  # confirm the current size too, even without data
        if self.size >= self._cap:
            return 0
        self._failed_size = self._cap + 1
        self._plan = [self._cap, self.size + 1]  # if one byte more fails, the path has not changed
        return self._cap

    def due_probes(self, now: float, wait: float, answered: float) -> list[int]:
        """Return the IP packet sizes to probe now.

        Unacknowledged probes are evaluated first, which may lower the MTU (`size`). The caller must call
        `on_probe_sent` for each probe that it sends.

        wait:     how many seconds to wait for an acknowledgement.
        answered: the send time of the most recent ping that was answered.
        """
        if not self._running:
            return []
        self._judge_missing_probes(now, wait, answered)
        if self.blocked:
            if now < self._unblock_at:
                return []
            self._unblock_at = now + _BLOCKED_INTERVAL
            return [self.size]
        sizes = []
        if self._confirm_probe is None and self._needs_confirmation():
            sizes.append(self.size)
        if self._search_probe is None and self._misses == 0 and (size := self._next_size(now)):
            sizes.append(size)
        return sizes

    def on_probe_sent(self, number: int, size: int, now: float) -> None:
        """Record that probe `number` with IP packet size `size` is being sent now."""
        if size > self.size:
            self._search_probe = _PendingProbe(number, size, now)
        else:
            self._confirm_probe = _PendingProbe(number, size, now)
            self._large_datagrams = 0

    # ---- results

    def on_probe_acked(self, number: int) -> None:
        """Record that probe `number` arrived intact at the other end."""
        if self._confirm_probe is not None and self._confirm_probe.id == number:
            self._confirm_probe = None
            self._misses = 0
            if self.blocked:
                self.blocked = False
                self._restart_search([self._last_good, self._cap])
            self._doubted = False
        elif self._search_probe is not None and self._search_probe.id == number:
            self.size = max(self.size, min(self._search_probe.size, self._cap))
            self._last_good = self.size
            self._search_probe = None
            self._tries = self._misses = 0
            self._doubted = False
            self._check()

    def _judge_missing_probes(self, now: float, wait: float, answered: float) -> None:
        """Count overdue probes as lost, and lower the MTU or the search limit after repeated losses.

        A probe does not count as lost if small pings are also going unanswered. It is repeated later instead.
        """
        asked = self._search_probe
        if asked is not None and now - asked.sent_at >= wait:
            if answered >= asked.sent_at:
                self._tries += 1
            if answered >= asked.sent_at or now - asked.sent_at >= 4 * wait:
                self._search_probe = None
            if self._tries >= _MAX_MISSES:
                self._failed_size = min(self._failed_size, asked.size)
                self._tries = 0
        confirm = self._confirm_probe
        if confirm is not None and now - confirm.sent_at >= wait:
            if answered >= confirm.sent_at:
                self._misses += 1
            if answered >= confirm.sent_at or now - confirm.sent_at >= 4 * wait:
                self._confirm_probe = None
            if confirm.size > self._safe:
                if self._misses >= _MAX_MISSES:
                    self._reduce_size(confirm.size - 1)
            elif self._misses >= _MAX_SAFE_MISSES:
                self.blocked = True
                self._search_probe = None

    def on_too_big(self, limit: int, sure: bool) -> None:
        """Handle a report that packets larger than `limit` bytes do not get through.

        sure: True if the report comes from the local kernel. False if it comes from an ICMP message, which may be
              forged and therefore only triggers a probe.
        """
        if not self._running or limit >= self._failed_size:
            return
        limit = max(limit, self._safe)
        if limit >= self.size:
            if sure:
                self._failed_size = min(self._failed_size, limit + 1)
                if self._search_probe is not None and self._search_probe.size > limit:
                    self._try_next(limit, self._search_probe.size)
                    self._search_probe, self._tries = None, 0
        elif sure:
            self._reduce_size(limit)
        else:
            self._misses = max(self._misses, 1)

    def _reduce_size(self, limit: int) -> None:
        """Fall back to the minimum MTU, then search upward again as far as `limit` bytes."""
        failed = self.size
        self._restart_search([])
        self._try_next(limit, failed)
        self._failed_size = min(self._failed_size, limit + 1)
        self._check()

    def _try_next(self, limit: int, failed: int) -> None:
        """Make `limit` the next size to probe, provided that it is at least two bytes smaller than `failed`.

        failed: the packet size that did not get through.
        """
        if limit < failed - 1:
            self._plan.insert(0, limit)

    def _check(self) -> None:
        limits = (self.size, self._failed_size, self._cap)
        assert self._safe <= self.size <= self._cap and self.size < self._failed_size, limits

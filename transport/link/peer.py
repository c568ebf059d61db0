"""Selects the paths that carry data to a peer, according to link_mode.

passive   Data uses the path with the highest priority; ties go to the lowest link number. After a failover, data
          returns to the preferred path once that path's hold-down time has passed.
active    Each datagram is sent on every path that is up.
rr        Datagrams are sent round-robin on the paths whose hold-down time has passed.

A path that carries only small packets is used only if there is no better path to the peer. In passive and rr mode, a
lossy path (quality.py) carries data only if all others are at least as lossy. Active mode uses lossy paths too, because
the extra copies do no harm.
"""

from __future__ import annotations

from transport.ids import LinkId, NodeId
from transport.link.events import Address
from transport.link.path import NEVER, Path
from transport.link.quality import Grade
from transport.link.stalls import StallWatch

Route = tuple[LinkId, Address, int]  # link, address, largest UDP payload of the path


class Peer:
    """Tracks the paths to one node and selects those that carry data. Call `select_paths` after every path change."""

    __slots__ = (
        "_all_routes",
        "_current",
        "_routes",
        "_turn",
        "mode",
        "node",
        "paths",
        "reselect_at",
        "selected",
        "watch",
    )

    def __init__(self, node: NodeId, mode: str) -> None:
        self.node = node
        self.mode = mode
        self.paths: dict[LinkId, Path] = {}
        self.selected: list[Path] = []  # the paths that carry data now
        self.reselect_at = NEVER  # when a hold-down ends and the selection may change
        self.watch = StallWatch(node)
        self._current: Path | None = None
        self._routes: list[Route] = []
        self._all_routes: list[Route] = []
        self._turn = 0

    @property
    def reachable(self) -> bool:
        return bool(self._all_routes)

    def select_paths(self, now: float) -> None:
        """Select the paths that carry data."""
        up = sorted((path for path in self.paths.values() if path.up), key=_rank)
        up = [path for path in up if not path.mtu.blocked] or up
        settled = [path for path in up if path.hold_down_until <= now]
        self.reselect_at = min((path.hold_down_until for path in up if path.hold_down_until > now), default=NEVER)
        best = min((path.quality.grade for path in settled or up), default=Grade.CLEAN)
        good, settled = ([path for path in paths if path.quality.grade <= best] for paths in (up, settled))
        if self.mode == "active":
            self.selected = up
        elif self.mode == "rr":
            self.selected = settled or good
        else:
            self.selected = self._select_passive(good, settled)
        self._all_routes = [(path.link, path.address, path.mtu.payload) for path in up]
        self._routes = [(path.link, path.address, path.mtu.payload) for path in self.selected]

    def _select_passive(self, up: list[Path], settled: list[Path]) -> list[Path]:
        current = self._current if self._current in up else None
        if current is None or (settled and _rank(settled[0]) < _rank(current)):
            current = next(iter(settled or up), None)
        self._current = current
        return [current] if current is not None else []

    def route(self, redundant: bool) -> list[Route]:
        """Return the routes for the next datagram, or [] if no path is up. The caller must not modify the list."""
        if redundant:
            return self._all_routes
        if self.mode == "rr" and len(self._routes) > 1:
            self._turn = (self._turn + 1) % len(self._routes)
            return [self._routes[self._turn]]
        return self._routes

    def max_payload(self) -> int:
        """Return the largest UDP payload that fits every selected path, or 0 if no path is selected."""
        return min((route[2] for route in self._routes), default=0)


def _rank(path: Path) -> tuple[int, int]:
    return path.timing.rank

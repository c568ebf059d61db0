"""Lays out a bar chart of this node's round trips: a group for each peer, with a bar for each link that is up."""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import NamedTuple

from clusterd.control.responses.status import Link
from clusterd.web.formats import milliseconds

LAN = 5.0
"""Milliseconds that a network of one site should not exceed."""
LEFT, RIGHT, TOP, BOTTOM = 34, 516, 10, 120
_MAX_LABELS = 8


class Bar(NamedTuple):
    x: float
    y: float
    width: float
    height: float
    active: bool
    title: str


class RoundTrips(NamedTuple):
    """The chart, in the coordinates of its SVG.

    ticks:  the height and the text of each mark on the vertical axis.
    labels: the position and the text of each mark on the horizontal axis.
    lan:    the height of the line at LAN.
    """

    bars: list[Bar]
    ticks: list[tuple[float, str]]
    labels: list[tuple[float, str]]
    lan: float
    slowest: str


def draw(links: Sequence[Link]) -> RoundTrips | None:
    """Return the chart, or None if no link has been measured."""
    peers: dict[str, list[tuple[Link, float]]] = {}
    for link in links:
        if link["state"] == "up" and link["latency_s"] is not None:
            peers.setdefault(link["name"], []).append((link, link["latency_s"]))
    if not peers:
        return None
    slowest = max(seconds for paths in peers.values() for _, seconds in paths)
    step = _choose_step(max(slowest * 1000, LAN) / 3)

    def height_of(value: float) -> float:
        return round(BOTTOM - (BOTTOM - TOP) * value / (3 * step), 1)

    room, bars, labels = (RIGHT - LEFT) / len(peers), [], []
    for number, (name, paths) in enumerate(peers.items()):
        middle, width = LEFT + room * (number + 0.5), min(22, 0.8 * room / len(paths))
        if number % math.ceil(len(peers) / _MAX_LABELS) == 0:
            labels.append((round(middle, 1), name[-9:]))
        for place, (link, seconds) in enumerate(paths):
            x, y = middle + width * (place - len(paths) / 2), min(height_of(seconds * 1000), BOTTOM - 1)
            title = f"{name}, link {link['link']}: {milliseconds(seconds)}"
            bars.append(Bar(round(x, 1), y, round(0.9 * width, 1), round(BOTTOM - y, 1), link["active"], title))
    ticks = [(height_of(step * mark), f"{step * mark:g}") for mark in range(4)]
    return RoundTrips(bars, ticks, labels, height_of(LAN), milliseconds(slowest))


def _choose_step(least: float) -> float:
    """Return the smallest round number that is at least `least`."""
    power = 10.0 ** math.floor(math.log10(least))
    return next(power * factor for factor in (1, 2, 5, 10) if power * factor >= least)

"""Lays out the picture of the cluster on the overview. The template draws it as SVG, so no script is needed.

The members stand on an ellipse. The other nodes stand beside them: from here, a split and a failure look the same.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence
from itertools import combinations
from typing import NamedTuple

from clusterd.control.responses.status import Node, Status
from clusterd.health.link_report import ReportedLink
from clusterd.text import is_asleep

MAX_NODES = 12
"""More nodes are shown as a grid."""
WIDTH, HEIGHT = 520, 370
_MARGIN_X, _MARGIN_Y = 62, 66  # from the edge of a side to the center of a node
_COLUMN, _ROWS = 112, 4  # for the nodes of the other side
_ARBITER = 64  # the height that it adds
_GAP = 5  # between the lines of one pair
_LONGEST = 13  # characters of a name

Reports = Mapping[int, Mapping[tuple[int, int], ReportedLink]]
"""Node -> (peer, link) -> that path."""


class Dot(NamedTuple):
    """A node or the arbiter. state: `good`, `bad` or `asleep`."""

    name: str
    x: int
    y: int
    state: str


class Line(NamedTuple):
    """The links between two machines that have one state: `active`, `standby` or `down`."""

    x1: int
    y1: int
    x2: int
    y2: int
    state: str
    title: str


class Side(NamedTuple):
    title: str
    x: int
    width: int
    state: str


class Topology(NamedTuple):
    height: int
    sides: list[Side]
    lines: list[Line]
    dots: list[Dot]
    arbiter: Dot | None


def lay_out(status: Status, reports: Reports) -> Topology:
    """Return the picture of a cluster with at most MAX_NODES nodes."""
    here = [node for node in status["nodes"] if node["online"] or node["local"]]
    away = [node for node in status["nodes"] if node not in here]
    width = WIDTH - _COLUMN * math.ceil(len(away) / _ROWS)
    quorate = status["quorum"]["quorate"]
    sides = [Side("Quorate" if quorate else "No quorum", 0, width, "good" if quorate else "bad")]
    if away:
        sides.append(Side("Sleeping" if all(map(is_asleep, away)) else "Unreachable", width + 8, WIDTH - width - 8, ""))
    members = dict(zip((node["id"] for node in here), _place_members(here, width), strict=True))
    lines = [line for a, b in combinations(members, 2) for line in _connect(a, b, members, reports)]
    arbiter, device = None, status["qdevice"]
    if device is not None and device["host"]:
        arbiter = Dot("arbiter", width // 2, HEIGHT + 24, "good" if device["casting"] else "bad")
        lines += [_connect_arbiter(node, members[node["id"]], arbiter) for node in here]
    dots = [*members.values(), *_place_others(away, width + 4)]
    return Topology(HEIGHT + (_ARBITER if arbiter else 0), sides, lines, dots, arbiter)


def _shorten(name: str) -> str:
    """The names of a cluster's hosts usually differ at their ends."""
    return name if len(name) <= _LONGEST else f"…{name[1 - _LONGEST :]}"


def _place_members(nodes: Sequence[Node], width: int) -> Iterator[Dot]:
    count = len(nodes)
    across = 0 if count == 1 else min(width / 2 - _MARGIN_X, 45 * count)
    for number, node in enumerate(nodes):
        angle = math.tau * (number - (count % 2 == 0) / 2) / count
        x, y = across * math.sin(angle), (count > 1) * (_MARGIN_Y - HEIGHT / 2) * math.cos(angle)
        yield Dot(_shorten(node["name"]), round(width / 2 + x), round(HEIGHT / 2 + y), "good")


def _place_others(nodes: Sequence[Node], left: int) -> Iterator[Dot]:
    for number, node in enumerate(nodes):
        column, row = divmod(number, _ROWS)
        rows = min(_ROWS, len(nodes) - column * _ROWS)
        x, y = left + _COLUMN * (column + 0.5), HEIGHT / 2 + 72 * (row - (rows - 1) / 2)
        yield Dot(_shorten(node["name"]), round(x), round(y), "asleep" if is_asleep(node) else "bad")


def _connect(a: int, b: int, dots: Mapping[int, Dot], reports: Reports) -> Iterator[Line]:
    """A link counts as down if either end says so."""
    rows = [row for me, peer in ((a, b), (b, a)) for row in reports.get(me, {}).values() if row.peer == peer]
    down = {row.link for row in rows if row.state != "up"}
    active = {row.link for row in rows if row.active} - down
    states = {"active": active, "standby": {row.link for row in rows} - active - down, "down": down}
    shown = [(state, links) for state, links in states.items() if links]
    one, other = dots[a], dots[b]
    angle = math.atan2(other.y - one.y, other.x - one.x)
    for number, (state, links) in enumerate(shown):
        aside = _GAP * (number - (len(shown) - 1) / 2)
        x, y = round(-aside * math.sin(angle)), round(aside * math.cos(angle))
        title = f"link {', '.join(map(str, sorted(links)))} between {one.name} and {other.name}: {state}"
        yield Line(one.x + x, one.y + y, other.x + x, other.y + y, state, title)


def _connect_arbiter(node: Node, dot: Dot, arbiter: Dot) -> Line:
    votes = "V" in (node["qdevice"] or "").split(",")
    title = f"{dot.name} {'has' if votes else 'does not have'} the arbiter's vote"
    return Line(dot.x, dot.y, arbiter.x, arbiter.y, "standby" if votes else "down", title)

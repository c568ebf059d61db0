"""Models the processor time of a node as a sum over the work in each turn of its event loop.

Real daemons record what each turn did and how long the thread computed (bench/scale/meter.py). From these rows, `fit`
derives a price for each kind of work, none below zero. `work_counters` counts the work of real and simulated nodes
alike. A simulated node then takes as long as `Costs.of` returns for its work (bench/scale/machine.py).
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Self

from clusterd.node.node import Node
from transport.totem.operational import Operational

KINDS = (
    "turn",  # of the loop: wake-up, reading, sending, setting the timer
    "datagram in",
    "datagram out",
    "KiB",  # received and sent
    "token",  # received by this node
    "token, per member",  # the same, multiplied by the members of its ring
    "multicast",  # frames received and sent
    "message",  # delivered
    "join, per member",  # of the membership protocol: it has a row for each configured node
    "clique, per pair of members",  # searched in the graph of reachability
    "handshake",
)
"""The kinds of work that have a price, in the order of every row."""
SIZE = len(KINDS)
MEMBERSHIP = (8, 9)
"""Positions of the kinds that cannot be measured in small rings."""
_SOONER = "share until all is sent"
_ROUNDS = 2000  # of the solver; it ends earlier when nothing changes


Seen = tuple[int, int, int, int, int, int]


def work_counters(node: Node) -> Seen:
    """Return a node's counters since its start, and the number of nodes.

    The counters are tokens, multicasts, messages, joins and cliques.
    """
    srp = node.endpoint.srp
    stats, membership = srp.stats, srp._membership
    frames = stats.mcasts_received + stats.mcasts_sent
    cliques = membership.views.searches
    return stats.tokens, frames, stats.delivered, stats.joins_received, cliques, len(membership.ctx.nodes)


def row(
    before: Seen,
    after: Seen,
    came: int,
    went: int,
    octets: int,
    handshakes: int,
) -> tuple[int, ...]:
    """Return one turn's work, a number for each of KINDS, with bytes instead of KiB.

    before, after: the results of `work_counters`.
    """
    tokens, frames, messages, joins, cliques = (now - then for now, then in zip(after[:5], before[:5], strict=True))
    members = after[5]
    return (
        *(1, came, went, octets, tokens, tokens * members, frames, messages),
        *(joins * members, cliques * members * members, handshakes),
    )


@dataclass(slots=True)
class Sums:
    """Accumulates everything that `fit` needs from any number of rows, so that daemons need not store each row.

    products:   of every two columns, and of every column with the time. Weighted, so that a turn with a thousand
                datagrams counts no more than one with a ping.
    answering:  seconds of the turns that answered a datagram.
    until_sent: the part of them from the first access to the node until everything was sent.
    """

    products: list[list[float]]
    turns: int = 0
    answering: float = 0.0
    until_sent: float = 0.0

    @classmethod
    def none(cls) -> Self:
        return cls([[0.0] * (SIZE + 1) for _ in range(SIZE)])

    def add(self, work: Sequence[int], seconds: float, until_sent: float = 0.0) -> None:
        values = [float(value) for value in work]
        values[3] /= 1024
        weight = 1.0 / (1.0 + values[1] + values[2] + values[7])
        values.append(seconds)
        for place, value in enumerate(values[:SIZE]):
            if value:
                line, share = self.products[place], weight * value
                for other, factor in enumerate(values):
                    line[other] += share * factor
        self.turns += 1
        if until_sent:
            self.answering += seconds
            self.until_sent += until_sent

    def join(self, other: Sums) -> None:
        for line, theirs in zip(self.products, other.products, strict=True):
            for place, value in enumerate(theirs):
                line[place] += value
        self.turns += other.turns
        self.answering += other.answering
        self.until_sent += other.until_sent


@dataclass(frozen=True, slots=True)
class Costs:
    """The derived costs.

    prices: seconds for one of each of KINDS.
    sooner: the share of a turn after which everything is sent. The rest is for timers, subscribers and the loop.
    """

    prices: tuple[float, ...]
    sooner: float = 1.0

    def of(self, work: Sequence[int]) -> float:
        """Return the seconds of processor time for this work."""
        prices = self.prices
        total = prices[3] * work[3] / 1024
        for place, amount in enumerate(work):
            if amount and place != 3:
                total += prices[place] * amount
        return total

    @property
    def send(self) -> float:
        """The seconds for sending one datagram."""
        return self.prices[2]

    def with_membership(self, join: float, clique: float) -> Costs:
        """Return these costs with other prices for the kinds of MEMBERSHIP."""
        prices = list(self.prices)
        for place, price in zip(MEMBERSHIP, (join, clique), strict=True):
            prices[place] = price
        return Costs(tuple(prices), self.sooner)

    def scaled(self, factor: float) -> Costs:
        """Return the costs of code that needs `factor` times as long for everything."""
        return Costs(tuple(price * factor for price in self.prices), self.sooner)

    def to_row(self) -> dict[str, float]:
        """Return microseconds by kind, and the share, for the results file. `from_row` is the inverse."""
        return {kind: price * 1e6 for kind, price in zip(KINDS, self.prices, strict=True)} | {_SOONER: self.sooner}

    @classmethod
    def from_row(cls, row: Mapping[str, float]) -> Self:
        """Return the costs from a results line. Raises KeyError if a price is missing."""
        return cls(tuple(row[kind] / 1e6 for kind in KINDS), row[_SOONER])


SLOW_MACHINE = Costs((409e-6, 0.0, 90e-6, 0.0, 0.0, 0.0, 0.0, 3e-6, 1.3e-3 / 64, 9e-3 / 64**2, 625e-6), 0.68)
"""Pure Python on a Xeon at 2.0 GHz. Joins and searches have the prices of a slow hour, three times the usual ones."""


def fit(parts: Iterable[Sums]) -> Costs:
    """Compute the prices by least squares, with no price below zero.

    Each price in turn is set to its optimum until nothing changes. A kind that never occurred costs nothing. Raises
    ValueError if there are no rows.
    """
    whole = Sums.none()
    for part in parts:
        whole.join(part)
    if not whole.turns:
        raise ValueError("nothing was measured")
    prices = [0.0] * SIZE
    for _ in range(_ROUNDS):
        moved = 0.0
        for place, line in enumerate(whole.products):
            if not line[place]:
                continue
            rest = line[SIZE] - sum(line[other] * prices[other] for other in range(SIZE) if other != place)
            best = max(0.0, rest / line[place])
            moved = max(moved, abs(best - prices[place]))
            prices[place] = best
        if moved < 1e-12:
            break
    return Costs(tuple(prices), whole.until_sent / whole.answering if whole.answering else 1.0)


def rotation(node: Node) -> float | None:
    """Return the node's own estimate of how many seconds the token takes for a rotation without holds.

    Return None if the node is not in a ring.
    """
    phase = node.endpoint.srp._membership.phase
    return phase._rotation if isinstance(phase, Operational) else None

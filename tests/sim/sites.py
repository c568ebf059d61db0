"""Draws the sites of a run: where the machines are, and which of them have another idea of that."""

from __future__ import annotations

from dataclasses import dataclass, replace
from random import Random

from clusterd.config.schema import ClusterConfig
from tests.sim.actions import SITE, Action
from tests.sim.aspects import aspect
from transport.ids import NodeId

SHARE = 0.3  # of the runs with three to nine nodes
NAMES = "ABC"


@dataclass(frozen=True, slots=True)
class Sites:
    """The sites of a run. Spare machines are at site A, and are added without a site.

    places:     a letter for each node. With a small letter, the node is at that site, but the file does not say so.
    round_trip: seconds that are added between two sites.
    mistaken:   nodes that use random sites, whatever the configuration says.
    """

    places: str = ""
    round_trip: float = 0.0
    mistaken: tuple[NodeId, ...] = ()

    def _letter(self, node: NodeId) -> str:
        return self.places[node - 1] if 0 < node <= len(self.places) else "a"

    def line(self, node: NodeId) -> str:
        """Return the line with the node's site in the initial configuration, if any."""
        return f"    site: {self._letter(node)}\n" if self._letter(node).isupper() else ""

    def delay(self, one: NodeId, other: NodeId) -> float:
        """Return the seconds that the distance adds to a datagram between two machines."""
        return 0.0 if self._letter(one).upper() == self._letter(other).upper() else self.round_trip / 2

    def as_seen(self, config: ClusterConfig) -> ClusterConfig:
        """Return the configuration with the sites that its node uses."""
        me, transport = config.me, config.transport
        if me not in self.mistaken:
            return config
        nodes = {n: replace(one, site=aspect(me, f"site of {n}").choice(NAMES)) for n, one in transport.nodes.items()}
        return replace(config, transport=replace(transport, nodes=nodes))

    def renumber(self, number: dict[NodeId, NodeId]) -> Sites:
        """Return the sites of the nodes that have a new number, in the same order."""
        places = "".join(letter for node, letter in enumerate(self.places, 1) if node in number)
        mistaken = tuple(number[node] for node in self.mistaken if node in number)
        return Sites(places, self.round_trip, mistaken)

    def __str__(self) -> str:
        text = f", mistaken about them: {' '.join(map(str, self.mistaken))}" if self.mistaken else ""
        return f"; sites {self.places}, {self.round_trip * 1000:g} ms apart{text}" if self.places else ""


NO_SITES = Sites()


def draw(random: Random, nodes: tuple[NodeId, ...]) -> Sites:
    """Return the sites of a run; in most runs there are none."""
    if not 3 <= len(nodes) <= 9 or random.random() >= SHARE:
        return NO_SITES
    names = NAMES[: random.choice((2, 2, 3))]
    in_turn = random.random() < 0.5
    letters = [names[at % len(names)] if in_turn else random.choice(names) for at in range(len(nodes))]
    places = "".join(letter.lower() if random.random() < 0.08 else letter for letter in letters)
    mistaken = tuple(node for node in nodes if random.random() < 0.2)
    if random.random() < 0.25:  # unused draws, which keep the round trips of the stored seeds
        random.choice(nodes)
    return Sites(places, random.choice((0.0, 0.002, 0.008)), mistaken)


def draw_changes(random: Random, sites: Sites, first: float, last: float) -> tuple[Action, ...]:
    """Return up to three changes of a node's site between the times `first` and `last`."""
    count = random.randint(0, 3) if sites.places else 0
    return tuple(Action(SITE, random.uniform(first, last - 1.5)) for _ in range(count))

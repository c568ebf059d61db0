"""Two nodes and an arbiter after each failure and each pair of failures, as in the table of docs/reference/quorum.md.

Programs write through both nodes meanwhile. No acknowledged write is lost, and the nodes are never quorate apart.
"""

from __future__ import annotations

import re
import time
from collections.abc import Iterator
from itertools import product

import pytest

from tests.harness.arbitrated import able_nodes, check_safety, create_cluster, set_up_arbiter, wait_complete
from tests.harness.corosync_peers import start_arbiter
from tests.harness.hosts import NamespaceHost, hosts
from tests.harness.processes import ROOT

pytestmark = [
    pytest.mark.full,
    pytest.mark.timeout(300),
    pytest.mark.needs("root"),
]
POWER = {"node 1": 0, "node 2": 1, "arbiter": 2}
"""Failure -> the host that loses power."""
LINES = {
    "link 1-2": {(0, 1), (1, 0)},
    "link 1-arbiter": {(0, 2), (2, 0)},
    "link 2-arbiter": {(1, 2), (2, 1)},
    "link 1-2, to node 2": {(0, 1)},
    "link 1-2, to node 1": {(1, 0)},
    "both links to the arbiter": {(0, 2), (2, 0), (1, 2), (2, 1)},
}
"""Failure -> the directions in which packets are lost, from host to host."""
ONE_WAY = ("link 1-2, to node 2", "link 1-2, to node 1")
VARIANTS = {**dict.fromkeys(ONE_WAY, "link 1-2"), "both links to the arbiter": "arbiter"}
"""Failure -> the one in the table with the same outcome."""
NAMES = {"none": [], "1": [1], "2": [2], "both": [1, 2]}


def table() -> dict[tuple[str, ...], list[int]]:
    """Return the table of the documentation: failures -> the nodes that can write."""
    text = (ROOT / "docs/reference/quorum.md").read_text()
    lines = re.findall(r"^\| (.+?) \|$", text[text.index("| first, and then |") :].partition("\n\n")[0], re.MULTILINE)
    (_, _, *columns), *rows = [[cell.strip() for cell in line.split("|")] for line in lines]
    found = {}
    for first, alone, *cells in rows:
        found[(first,)] = NAMES[alone]
        found |= {(first, then): NAMES[cell] for then, cell in zip(columns, cells, strict=True) if cell}
    return found


EXPECTED = table()
CASES = [
    case
    for failures in EXPECTED
    for case in product(*([one, *(name for name in VARIANTS if VARIANTS[name] == one)] for one in failures))
]


def test_the_table_has_every_pair_of_failures() -> None:
    failures = {*POWER, *LINES}.difference(VARIANTS)
    assert set(EXPECTED) == {(a,) for a in failures} | {(a, b) for a in failures for b in failures if a != b}


class Site:
    """Two nodes and an arbiter."""

    def __init__(self, made: list[NamespaceHost]) -> None:
        self.hosts, self.nodes, self.arbiter = made, made[:2], made[2]
        self._lost: set[tuple[int, int]] = set()
        start_arbiter(self.arbiter)
        create_cluster("pair", self.nodes)
        set_up_arbiter(self.nodes[0], self.arbiter)
        wait_complete(self.nodes)

    def fail(self, failure: str) -> None:
        if failure in POWER:
            self.hosts[POWER[failure]].power_off()
        else:
            self._lose(self._lost | LINES[failure])

    def _lose(self, lost: set[tuple[int, int]]) -> None:
        self._lost = lost
        for number, host in enumerate(self.hosts):
            if host.pid:
                host.ignore(*(self.hosts[source] for source, to in sorted(lost) if to == number))

    def repair(self) -> None:
        self._lose(set())
        if not self.arbiter.pid:
            self.arbiter.restart()
            start_arbiter(self.arbiter)
        for node in self.nodes:
            if not node.pid:
                node.power_on()
        wait_complete(self.nodes)

    def check(self, *expected: list[int]) -> list[int]:
        """Wait until the nodes that can write are as expected, and have not changed for two seconds. Return them.

        expected: the possible results.
        """
        began = since = time.monotonic()
        last: list[int] | None = None
        while time.monotonic() < since + 2.0:
            found = able_nodes(self.nodes)
            if found != last or found not in expected:
                since, last = time.monotonic(), found
                assert since < began + 20, (found, expected)
            time.sleep(0.1)
        return last or []


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    with hosts(tmp_path_factory.mktemp("failures"), ["hp1", "hp2", "pi"]) as made:
        yield Site(made)


def exchange_nodes(failure: str) -> str:
    """Return the same failure with the nodes' numbers exchanged."""
    if failure.startswith("link 1-2"):
        return failure
    return failure.translate({ord("1"): "2", ord("2"): "1"})


def expected_after(happened: tuple[str, ...], exchanged: bool) -> list[int]:
    """Return the nodes that can write. exchanged: node 2 has continued after the nodes lost each other in one way."""
    failures = tuple(VARIANTS.get(one, one) for one in happened)
    if not exchanged:
        return EXPECTED[failures]
    return [3 - node for node in EXPECTED[tuple(map(exchange_nodes, failures))]][::-1]


@pytest.mark.parametrize("failures", CASES, ids=" + ".join)
def test_the_nodes_in_the_table_continue(site: Site, failures: tuple[str, ...]) -> None:
    site.repair()
    with check_safety(site.nodes, site.repair):
        exchanged = False
        for count, failure in enumerate(failures, 1):
            site.fail(failure)
            if failure in ONE_WAY and count == 1:  # either node may continue
                exchanged = site.check([1], [2]) == [2]
            else:
                site.check(expected_after(failures[:count], exchanged))


@pytest.mark.parametrize("deaf", [1, 2] * 3)
def test_a_node_that_receives_nothing_does_not_stop_the_other(site: Site, deaf: int) -> None:
    """Each case is repeated, because it depends on the moment whether TCP still sends that node's next message."""
    site.repair()
    with check_safety(site.nodes, site.repair):
        site.nodes[deaf - 1].ignore_all()
        site.check([3 - deaf])

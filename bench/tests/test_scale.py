"""The simulation for `python -m bench scale`: fitted costs, simulated hardware, reproducible runs."""

from __future__ import annotations

from random import Random

import pytest

from bench.scale import gathering
from bench.scale.costs import KINDS, SIZE, SLOW_MACHINE, Costs, Sums, fit
from bench.scale.lan import Cable, Processors, Wire
from bench.scale.trial import Setup, form, run
from tests.sim.clock import Clock
from tests.sim.network import address_of
from transport.totem.joins import Join

PRICES = Costs((100e-6, 25e-6, 20e-6, 1e-6, 50e-6, 1e-6, 40e-6, 2e-6, 3e-6, 1e-6, 200e-6))


def test_the_fit_recovers_the_prices() -> None:
    """If every turn took exactly its cost, the fit recovers the price of each kind of work."""
    random, sums = Random(1), Sums.none()
    for _ in range(500):
        work = (1, *(random.randrange(5) for _ in range(SIZE - 1)))
        sums.add(work, PRICES.of(work))
    assert fit([sums]).prices == pytest.approx(PRICES.prices, rel=0.01, abs=1e-7)


def test_what_never_happened_costs_nothing() -> None:
    sums = Sums.none()
    sums.add((1, *(0,) * (SIZE - 1)), 0.001)
    assert fit([sums]).prices == pytest.approx((0.001, *(0.0,) * (SIZE - 1)))


def test_no_price_is_below_zero() -> None:
    """No price is negative, even if turns with more datagrams took less time by chance."""
    sums = Sums.none()
    sums.add((1, 1, *(0,) * (SIZE - 2)), 0.002)
    sums.add((1, 9, *(0,) * (SIZE - 2)), 0.001)
    assert min(fit([sums]).prices) == 0.0


def test_nothing_measured() -> None:
    with pytest.raises(ValueError, match="nothing was measured"):
        fit([])


def test_costs_are_told_and_read() -> None:
    told = PRICES.to_row()
    assert list(told)[: len(KINDS)] == list(KINDS)
    assert Costs.from_row(told).prices == pytest.approx(PRICES.prices)


def test_copies_leave_a_port_one_after_the_other() -> None:
    """With IP, UDP and Ethernet headers, 1,234 bytes become 1,300. At 1 Gbit/s, each copy therefore occupies the ports
    of sender and receiver for 10.4 us."""
    clock, arrived = Clock(), list[float]()
    wire = Wire(clock, Random(1), Cable(50e-6, 50e-6, 1e9), lambda *_: None)

    def arrive(*_: object) -> bool:
        arrived.append(clock.now)
        return True

    for node in (2, 3):
        wire.plug(node, (0,), arrive)
    for node in (2, 3):
        wire.send(1, 0, address_of(node, 0), bytes(1234), 0.0)
    clock.run(1.0)
    assert arrived == pytest.approx([60.4e-6, 70.8e-6])
    assert wire.octets[1] == 2 * (1234 + 28)


def test_later_datagrams_of_others_may_arrive_first() -> None:
    """A node that sends many copies in one turn does not delay datagrams that others send meanwhile."""
    clock, arrived = Clock(), list[tuple[int, float]]()
    wire = Wire(clock, Random(1), Cable(50e-6, 50e-6, 1e9), lambda *_: None)
    wire.plug(
        3,
        (0,),
        lambda _link, source, _data: arrived.append((1 if source == address_of(1, 0) else 2, clock.now)) is None,
    )
    wire.send(1, 0, address_of(3, 0), bytes(1234), 0.008)
    wire.send(2, 0, address_of(3, 0), bytes(1234), 0.001)
    clock.run(1.0)
    assert [source for source, _ in arrived] == [2, 1]
    assert [at for _, at in arrived] == pytest.approx([0.0010604, 0.0080604])


def test_a_process_waits_for_a_free_core() -> None:
    """If two processes share one core, the first one keeps the core until it has no more work."""
    clock, done = Clock(), list[tuple[str, float]]()
    cores = Processors(clock, 1)
    for name in "ab":
        left = [1.0, 2.0]

        def work(name: str = name, left: list[float] = left) -> float | None:
            if not left:
                return None
            done.append((name, clock.now))
            return left.pop()

        cores.want(work)
    clock.run(10.0)
    assert done == [("a", 0.0), ("a", 2.0), ("b", 3.0), ("b", 5.0)]


@pytest.mark.slow
def test_a_seed_determines_the_run() -> None:
    """The same seed gives exactly the same figures, and another seed gives different ones."""
    setup = Setup(3, PRICES, idle=0.1, load=0.2, flood=0.0)
    found = run(setup)
    assert found == run(setup)
    assert found.last != run(Setup(3, PRICES, seed=2, idle=0.1, load=0.2, flood=0.0)).last
    assert len(found.last) == 20
    assert 0.5 < found.killed < 1.0  # seconds; at least the token timeout minus a hold, see docs/reference/timing.md


@pytest.mark.full
def test_a_ring_holds_under_load_however_slow_its_hardware() -> None:
    """A ring survives load on slow hardware, where a datagram takes 1 ms to send: the window shrinks so that the token
    is not lost."""
    prices = list(PRICES.prices)
    prices[KINDS.index("datagram out")] = 1e-3
    found = run(Setup(9, Costs(tuple(prices)), idle=0, load=0, flood=0.5, changes=False))
    assert found.messages_per_s > 0
    assert not found.rings


def test_no_measured_join_is_outdated() -> None:
    """No measured join is outdated, because outdated joins are ignored and therefore cost less."""
    ids, votes = range(1, 9), dict.fromkeys(range(1, 9), 1)
    views = gathering._views(Random(1), ids)
    assert all(views.merge(Join.decode(gathering._join(turn, ids), 0.0), votes, 0.0) for turn in range(9))


@pytest.mark.full
def test_64_nodes_that_start_together_form_a_ring_on_slow_machines() -> None:
    """The joins of 64 nodes must not keep them so busy that paths go down."""
    assert form(Setup(64, SLOW_MACHINE)) <= 5.0

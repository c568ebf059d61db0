"""Tests that a seed determines the whole run: the same trace, byte for byte, in any process."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Callable
from itertools import count
from pathlib import Path
from unittest import mock

import pytest

from cfs.replication.ring_session import RingSession
from tests.sim.cases import FIRST
from tests.sim.clock import Clock
from tests.sim.plan import Plan, draw
from tests.sim.run import run_seed

ROOT = Path(__file__).resolve().parents[2]
# Writes every datagram and every line of a run, not only the fingerprint.
WRITE = """
import sys
from tests.sim import run
from tests.sim.trace import Trace

class Whole(Trace):
    def datagram(self, data):
        out.write(len(data).to_bytes(2, "big") + data)
        super().datagram(data)

    def line(self, now, node, text):
        out.write(f"{now!r} {node} {text}\\n".encode())
        super().line(now, node, text)

run.Trace = Whole
with open(sys.argv[1], "wb") as out:
    run.run_seed(int(sys.argv[2]), int(sys.argv[3]), frozenset(map(int, sys.argv[4:])))
"""
CASES: dict[str, tuple[int, Callable[[Plan], bool]]] = {
    "alone": (1, lambda plan: True),
    "five nodes, a device, an administrator and strangers": (5, lambda plan: all(all_at_once(plan))),
}


@pytest.mark.full
@pytest.mark.parametrize("seed", [101, 108])
def test_the_shortcuts_of_a_steady_store_change_nothing(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """A run sends the same datagrams if every input of the store causes all checks and polls all services."""
    with mock.patch.object(RingSession, "update_writes", autospec=True, side_effect=RingSession.update_writes) as short:
        usual = run_seed(seed, 3)
    monkeypatch.setattr(RingSession, "is_steady", lambda _: False)
    assert short.call_count > 100 and usual.failure is None
    assert run_seed(seed, 3).fingerprint == usual.fingerprint


def all_at_once(plan: Plan) -> tuple[bool, ...]:
    attacked = any(fault.kind in ("replay", "copy", "flood") for fault in plan.faults)
    return plan.settings.quorum.device, bool(plan.actions), attacked


@pytest.mark.full
@pytest.mark.parametrize("case", CASES)
def test_a_seed_gives_the_same_trace_in_any_process(case: str, tmp_path: Path) -> None:
    """Every datagram and every line is the same, whatever the hash seed and the watched nodes."""
    nodes, fits = CASES[case]
    seed = next(seed for seed in count(FIRST) if fits(draw(seed, nodes)[0]))
    whole, printed = [], []
    for hash_seed, watched in (("1", ()), ("2", ("1", "2"))):
        file = tmp_path / hash_seed
        done = subprocess.run(
            [sys.executable, "-c", WRITE, str(file), str(seed), str(nodes), *watched],
            cwd=ROOT,
            env={**os.environ, "PYTHONHASHSEED": hash_seed},
            capture_output=True,
            text=True,
            check=True,
        )
        whole.append(file.read_bytes())
        printed.append(done.stdout)
    assert len(whole[0]) > (100_000 if nodes > 1 else 1000)
    place = next((at for at, (one, other) in enumerate(zip(*whole, strict=False)) if one != other), -1)
    assert whole[0] == whole[1], f"seed {seed:06x}: the traces differ from byte {place} on"
    assert not printed[0] and printed[1]


def test_simultaneous_actions_run_in_the_order_of_their_calls() -> None:
    """Simultaneous actions run in the order in which they were scheduled."""
    clock = Clock()
    done: list[int] = []
    for number in range(10):
        clock.at(1.0, done.append, number)
    clock.at(0.5, lambda: clock.at(0.2, done.append, 99))  # in the past, so it runs now
    clock.run(2.0)
    assert done == [99, *range(10)]
    assert clock.now == 2.0

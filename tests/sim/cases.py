"""Selects the runs: first stored plans and seeds that have failed before, then new seeds."""

from __future__ import annotations

import secrets
from dataclasses import dataclass
from pathlib import Path

from tests.sim.plan import Plan, draw
from tests.sim.sources import ROOT
from tests.sim.stored_plan import load, stored_plans

SEEDS = Path(__file__).with_name("seeds.txt")
FIRST = 0x1000  # used where any fixed seed will do


@dataclass(frozen=True, slots=True)
class Case:
    """A simulator run to execute.

    file:  a stored plan, instead of the seed.
    nodes: cluster size, instead of the seed's own.
    """

    seed: int = 0
    nodes: int | None = None
    file: Path | None = None

    @property
    def name(self) -> str:
        return f"{self.seed:06x}" if self.file is None else self.file.stem

    @property
    def title(self) -> str:
        """The title of the report, or "" if the seed is enough."""
        return "" if self.file is None else self.file.stem

    @property
    def option(self) -> str:
        """The command-line options that reproduce the run."""
        if self.file is not None:
            return f"--plan {self.file.relative_to(ROOT) if self.file.is_relative_to(ROOT) else self.file}"
        return (f"--nodes {self.nodes} " if self.nodes else "") + f"--seed {self.name}"

    def plan(self) -> Plan:
        """Return the plan. Raises NoPlan and OSError if the file is invalid."""
        return draw(self.seed, self.nodes)[0] if self.file is None else load(self.file).plan

    def __str__(self) -> str:
        return f"seed {self.name}" if self.file is None else f"plan {self.name}"


def seed_of(text: str) -> int:
    """Parse a seed in hexadecimal, with or without 0x. Raises ValueError."""
    value = int(text, 16)
    if value < 0:
        raise ValueError(f"{text}: a seed cannot be negative")
    return value


def known_cases() -> list[Case]:
    """Return everything that has ever failed: the stored plans, then the seeds in seeds.txt (`SEED  what it found`)."""
    lines = (line.split("#")[0].split() for line in SEEDS.read_text().splitlines())
    seeds = [Case(seed_of(words[0])) for words in lines if words]
    return [*(Case(file=file) for file in stored_plans()), *seeds]


def first_seed() -> int:
    """Return a random seed from which to count upwards. The caller prints it, so that the runs can be repeated."""
    return secrets.randbits(28) << 12

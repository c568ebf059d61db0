"""Runs stories without pytest, in a plain process, to find out if they break a promise.

    python -m tests.sim.stories.play [NAME ...] [--exhaustive] [--seed S] [--trace IDS]      default: all

run_story(NAME) returns the first broken promise, or None. Names are those of the test functions.
"""

from __future__ import annotations

import argparse
import importlib
import inspect
import os
import sys
from pathlib import Path

from tests.sim.cases import seed_of
from tests.sim.history import Violation
from tests.sim.stories.story import Story, Teller
from tests.sim.trace import Print
from transport.ids import NodeId


def stories() -> dict[str, Teller]:
    """Return all stories by name, in the order of files and lines."""
    found: dict[str, Teller] = {}
    for path in sorted(Path(__file__).parent.glob("test_*.py")):
        module = importlib.import_module(f"tests.sim.stories.{path.stem}")
        found |= {name: function for name, function in vars(module).items() if _is_story(name, function)}
    return found


def _is_story(name: str, function: object) -> bool:
    return name.startswith("test_") and callable(function) and [*inspect.signature(function).parameters] == ["story"]


def run_story(name: str, watched: frozenset[NodeId] = frozenset(), echo: Print = print) -> Violation | None:
    """Run a story to its end or to the first broken promise. Raises KeyError for an unknown name."""
    return Story(name, watched, echo).run(stories()[name])


def cpu_seconds() -> float:
    """Return the CPU time of this process and of all finished branches."""
    used = os.times()
    return used.user + used.system + used.children_user + used.children_system


def main(arguments: list[str]) -> int:
    parser = argparse.ArgumentParser(
        prog="python -m tests.sim.stories.play", description="Run stories of the simulator."
    )
    parser.add_argument("names", nargs="*", help="stories to run (default: all)")
    parser.add_argument("--trace", default="", help="ids of nodes whose log to show, such as 1,3")
    parser.add_argument("--exhaustive", action="store_true", help="try every step of enumerated stories, not a sample")
    parser.add_argument("--seed", type=seed_of, default=0, help="chooses the pairs of failing steps, in hexadecimal")
    parsed = parser.parse_args(arguments)
    known = stories()
    if missing := [name for name in parsed.names if name not in known]:
        parser.error(f"no such story: {', '.join(missing)}; available: {', '.join(known)}")
    watched = frozenset(int(part) for part in parsed.trace.split(",") if part)
    failed = 0
    for name in parsed.names or known:
        started = cpu_seconds()
        story = Story(name, watched, exhaustive=parsed.exhaustive, seed=parsed.seed)
        broken = story.run(known[name])
        failed += broken is not None
        tried = ", ".join(map(str, story.fork.counts))
        seconds = cpu_seconds() - started
        print(
            f"{'ok' if broken is None else 'FAILED':7}{seconds:6.2f} s  {name}{': ' * bool(tried)}{tried}", flush=True
        )
        if broken is not None:
            print(f"       at {broken.at:.3f} s: {broken}", flush=True)
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))

"""Runs a whole story: creates its cluster, executes it, and returns the first broken promise."""

from __future__ import annotations

import gc
import inspect
import linecache
import traceback
from collections.abc import Callable
from dataclasses import replace
from typing import Any

from quorum.options import QuorumOptions
from tests.sim.arbiter.setup import DEFAULT, ArbiterSetup
from tests.sim.history import Violation
from tests.sim.sites import NO_SITES, Sites
from tests.sim.stories.branches import Fork
from tests.sim.stories.language import StoryCluster
from tests.sim.stories.stage import Stage, plan_of
from tests.sim.trace import Print
from transport.ids import NodeId


class Story:
    """The argument of a story. Call it once to create the cluster.

    exhaustive: run the long form, in which every step fails instead of a sample.
    seed:       chooses the pairs of steps that fail together.
    """

    def __init__(
        self,
        name: str,
        watched: frozenset[NodeId] = frozenset(),
        echo: Print = print,
        exhaustive: bool = False,
        seed: int = 0,
    ) -> None:
        self.name = name
        self.exhaustive = exhaustive
        self.play: StoryCluster | None = None
        self.fork = Fork(exhaustive, seed)
        self._watched = watched
        self._echo = echo

    def __call__(
        self,
        nodes: int,
        *,
        votes: dict[NodeId, int] | None = None,
        links: int = 1,
        administered: tuple[str, ...] = (),
        confirm: int = 0,
        quiet: float = 0.0,
        arbiter: ArbiterSetup = DEFAULT,
        guests: int = 0,
        sites: Sites = NO_SITES,
        token: float | None = None,
        **quorum: Any,
    ) -> StoryCluster:
        """Create a cluster of `nodes` machines, all stopped.

        votes:        of nodes that do not have one vote.
        administered: the operator's actions in the story ("set-expected", "remove", ...), for the checkers.
        confirm:      see Plan.
        quiet:        see Plan.
        arbiter:      casts the votes of the quorum device, if there is one.
        guests:       the number of protected guests (tests/sim/guests/load.py).
        token:        totem.token in seconds, instead of the default.
        quorum:       further fields of QuorumOptions.
        """
        assert self.play is None, "one story, one cluster"
        all_votes = {node: (votes or {}).get(node, 1) for node in range(1, nodes + 1)}
        plan = plan_of(self.name, all_votes, QuorumOptions(votes=all_votes, **quorum), links, administered, confirm)
        plan = replace(plan, quiet=quiet, settings=replace(plan.settings, arbiter=arbiter), sites=sites)
        plan = replace(plan, guests=guests, settings=replace(plan.settings, token=token or plan.settings.token))
        self.play = StoryCluster(Stage(plan, self._watched, self._echo), self.fork)
        self.play.stage.workload.stop()
        return self.play

    def finish(self) -> None:
        """Finish the story."""
        if self.play is not None:
            self.play.finish()

    def run(self, teller: Teller, **parameters: object) -> Violation | None:
        """Run the story, and return the first broken promise, or None. In a copy (branches.py) this does not return."""
        collecting = gc.isenabled()
        gc.disable()  # a run keeps nearly all its objects until the end, so garbage collection finds nothing
        try:
            broken = self._run(teller, parameters)
        finally:
            if collecting:
                gc.enable()
        if self.fork.is_copy:
            self.fork.finish_story(broken)
        return broken

    def _run(self, teller: Teller, parameters: dict[str, object]) -> Violation | None:
        try:
            teller(self, **parameters)
            self.finish()
        except Violation as violation:
            return violation
        except Exception as error:  # no input may make a node raise, so this is a failure
            at = self.play.stage.clock.now if self.play is not None else 0.0
            if isinstance(error, AssertionError) and (line := _line_of(error, teller)):
                found = f" ({' '.join(str(error).split())})" if str(error) else ""  # pytest adds the values
                return Violation(at, "story", f"assertion failed: {line}{found}; {self.play}")
            return Violation(at, "no exception", "".join(traceback.format_exception(error)).rstrip())
        return None


Teller = Callable[..., None]


def _line_of(error: AssertionError, teller: Teller) -> str:
    """Return the failed assertion, if it is in the story itself."""
    last = traceback.extract_tb(error.__traceback__)[-1]
    if last.filename != inspect.getsourcefile(teller):
        return ""
    return linecache.getline(last.filename, last.lineno or 0).strip()

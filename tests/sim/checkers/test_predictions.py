"""Tests the checker of predictions with handwritten experiments."""

from __future__ import annotations

import pytest

from clusterd.node.tolerance import ARBITER, Obstacle, Tolerance
from tests.sim.checkers.predictions import Experiment, check
from tests.sim.history import Violation

ONLY_TWO = Tolerance(nodes=(2,), arbiter=True)
ANY_TWO = Tolerance(nodes=(1, 2, 3, 4, 5), count=2)
UNKNOWN = Tolerance(arbiter=True, obstacle=Obstacle.ARBITER_UNKNOWN)


@pytest.mark.parametrize(
    "experiment",
    [
        Experiment(1.0, {1: ONLY_TWO}, (2,), went_on=True),
        Experiment(1.0, {1: ONLY_TWO}, (1,), went_on=False),
        Experiment(1.0, {1: ONLY_TWO}, (1,), went_on=True, helped=True),
        Experiment(1.0, {1: UNKNOWN}, (1,), went_on=True),
        Experiment(1.0, {1: ANY_TWO}, (1, 2, 3), went_on=False),
    ],
)
def test_true_predictions_are_accepted(experiment: Experiment) -> None:
    check(experiment)


@pytest.mark.parametrize(
    ("experiment", "text"),
    [
        (Experiment(1.0, {1: ONLY_TWO}, (2,), went_on=False), "writes stopped"),
        (Experiment(1.0, {1: ONLY_TWO}, (ARBITER,), went_on=False), "writes stopped"),
        (Experiment(1.0, {1: ANY_TWO}, (1, 2), went_on=False), "writes stopped"),
        (Experiment(1.0, {1: ANY_TWO, 2: ONLY_TWO}, (3,), went_on=True), "node 2 said that node 3 may not fail"),
    ],
)
def test_false_predictions_are_rejected(experiment: Experiment, text: str) -> None:
    with pytest.raises(Violation, match=text):
        check(experiment)

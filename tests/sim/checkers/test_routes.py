"""Tests the checker of the token's route with handwritten routes."""

from __future__ import annotations

import pytest

from tests.sim.checkers import routes
from tests.sim.history import Violation

SITES = {1: "A", 2: "B", 3: "A", 4: "B"}


@pytest.mark.parametrize("route", [(1, 3, 2, 4), (1, 2, 4, 3)])
def test_a_good_route_is_accepted(route: tuple[int, ...]) -> None:
    routes.check(0.0, route, SITES)


@pytest.mark.parametrize("route", [(1, 2, 3, 4), (1, 5, 3, 2, 4)])
def test_a_bad_route_is_rejected(route: tuple[int, ...]) -> None:
    with pytest.raises(Violation):
        routes.check(0.0, route, SITES)

"""Tests the checker of the token's route with handwritten routes."""

from __future__ import annotations

import pytest

from tests.sim.checkers import routes
from tests.sim.history import Violation

SITES = {1: "A", 2: "B", 3: "A", 4: "B"}


@pytest.mark.parametrize(("route", "former"), [((1, 3, 2, 4), ()), ((1, 2, 4, 3), (5,)), ((1, 2, 3, 4), (2,))])
def test_a_good_route_is_accepted(route: tuple[int, ...], former: tuple[int, ...]) -> None:
    routes.check(0.0, route, SITES, former)


@pytest.mark.parametrize(("route", "former"), [((1, 2, 3, 4), ()), ((1, 5, 3, 2, 4), ()), ((1, 3, 2, 4), (2,))])
def test_a_bad_route_is_rejected(route: tuple[int, ...], former: tuple[int, ...]) -> None:
    with pytest.raises(Violation):
        routes.check(0.0, route, SITES, former)

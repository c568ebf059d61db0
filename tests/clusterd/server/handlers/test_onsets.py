"""Tests of the codes and times of problems."""

from __future__ import annotations

import re
from functools import partial
from pathlib import Path

import pytest

from clusterd.control.codes import OTHER_PROBLEM
from clusterd.control.responses.status import Problem
from clusterd.health import problems
from clusterd.health.problems import NodeReport
from clusterd.server.handlers.onsets import Onsets
from clusterd.server.handlers.status import NodeViews
from tests.clusterd.memory import MemoryCluster
from tests.clusterd.server.handlers.views import views_of

ROOT = Path(__file__).parents[4]


def problem(text: str, since: float = 0.0) -> Problem:
    return problems.warning("links", None, text, None, code="link_down", since=since)


def times(onsets: Onsets, now: float, *found: Problem) -> list[float]:
    return [one["since"] for one in onsets.date(found, now)]


def test_the_documentation_lists_every_code():
    sources = [path.read_text() for package in ("clusterd", "guests") for path in (ROOT / package).rglob("*.py")]
    used = {code for text in sources for code in re.findall(r'\bcode="([a-z_]+)"', text)}
    listed = re.findall(r"^\| `(\w+)` \|", (ROOT / "docs/reference/problem-codes.md").read_text(), re.MULTILINE)
    assert sorted(listed) == sorted({*used, OTHER_PROBLEM})


def test_a_problem_keeps_its_time_until_it_ends():
    onsets = Onsets()
    assert times(onsets, 10.0, problem("a")) == [10.0]
    assert times(onsets, 20.0, problem("a"), problem("b"), problem("c", since=5.0)) == [10.0, 20.0, 5.0]
    assert times(onsets, 30.0, problem("a")) == [10.0]
    assert times(onsets, 40.0, problem("a, in other words")) == [10.0]
    assert times(onsets, 50.0) == []
    assert times(onsets, 60.0, problem("a")) == [60.0]


@pytest.mark.parametrize(
    "other, expected",
    [(999.0, 999.0), (1001.0, 1000.0), (50.0, 50.0), (500.0, 1000.0)],
    ids=["noticed first", "noticed later", "before the start", "across a split"],
)
def test_time_of_another_member(other: float, expected: float):
    onsets = Onsets()
    times(onsets, 1000.0, problem("a"))
    onsets.adopt([{"link_down/": other}], started=100.0)
    assert times(onsets, 1002.0, problem("a")) == [expected]


@pytest.mark.parametrize("since", [float("nan"), 1e300, "x"])
def test_report_without_usable_time(since: float):
    sent = NodeReport(problems=({**problem("a"), "since": since},))
    report = NodeReport.decode(sent.encode())
    assert [one["since"] for one in Onsets().date(report.problems, 7.0)] == [7.0]


def test_all_members_show_when_a_node_went_offline():
    """Nobody asks until later, and one daemon's list starts only then, as after a restart."""
    memory = MemoryCluster(3)
    memory.run(3.0)
    views = {1: views_of(memory, memory.hosts[1].node)}

    def seconds(count: int) -> None:
        for _ in range(count):
            memory.run(1.0)
            for node, view in views.items():
                own, report = memory.hosts[node].node, view.problems.update().encode()
                memory.run_action(node, partial(own.set_value, problems.KEY, report, memory.now))

    memory.kill(3)
    crashed = views[1].unix_time(memory.now)
    seconds(20)
    views[2] = NodeViews(
        memory.hosts[2].node,
        "0.1.0",
        started=memory.now,
        now=lambda: memory.now,
        wall=lambda: memory.now + 1e9,
        loop=dict,
    )
    seconds(1)
    (first,), (second,) = (view.status()["problems"] for view in views.values())
    assert first["code"] == second["code"] == "node_offline"
    assert crashed < first["since"] == second["since"] <= crashed + 2

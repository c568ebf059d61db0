"""Draws small line charts of the last five minutes. Pages embed them as SVG, so no script is needed."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from cfs.node_status.metrics import NODE_KEY, RETENTION, NodeSample
from clusterd.client import AsyncClient
from clusterd.web.formats import percent

WIDTH, HEIGHT = 150, 24


class Chart(NamedTuple):
    """A line chart.

    points: the coordinates for an SVG polyline.
    text:   a summary for screen readers.
    """

    points: str
    text: str


def draw(name: str, samples: Sequence[tuple[float, float]]) -> Chart | None:
    """Return a line chart of values between 0 and 1, or None if there are fewer than two samples.

    samples: pairs of Unix time and value, oldest first.
    """
    if len(samples) < 2:
        return None
    end, values = samples[-1][0], [min(max(value, 0.0), 1.0) for _, value in samples]
    places = [WIDTH * (1 - min((end - moment) / RETENTION, 1.0)) for moment, _ in samples]
    points = " ".join(
        f"{place:.0f},{1 + (HEIGHT - 2) * (1 - value):.1f}" for place, value in zip(places, values, strict=True)
    )
    low, high = percent(min(values)), percent(max(values))
    return Chart(points, f"{name} in the last five minutes: {low} to {high}")


async def read_charts(cluster: AsyncClient, node: str) -> dict[str, Chart | None]:
    """Return the charts of a node's processor and memory use."""
    lines = (await cluster.metrics(f"{NODE_KEY}{node}", history=True))["metrics"]
    found = [(line["time"], NodeSample.parse(line["text"])) for line in lines if line["key"] == f"{NODE_KEY}{node}"]
    samples = [(moment, sample) for moment, sample in found if sample is not None]
    return {
        "cpu": draw("CPU", [(moment, one.cpu) for moment, one in samples]),
        "memory": draw("Memory", [(moment, one.memory_used / (one.memory or 1)) for moment, one in samples]),
    }

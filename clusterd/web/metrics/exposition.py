"""Writes metrics in Prometheus' text format, version 0.0.4.

Source: prometheus.io/docs/instrumenting/exposition_formats, "Text format details".
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Literal

CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"
_IN_HELP = str.maketrans({"\\": r"\\", "\n": r"\n"})
_IN_LABEL = str.maketrans({"\\": r"\\", "\n": r"\n", '"': r"\""})


class Metric:
    """One metric with its samples, one for each combination of labels.

    kind: "gauge" or "counter". A counter only increases, unless its source restarts.
    text: the metric's one-line help text.
    """

    def __init__(self, name: str, kind: Literal["gauge", "counter"], text: str) -> None:
        self.name = name
        self._lines = [f"# HELP {name} {text.translate(_IN_HELP)}", f"# TYPE {name} {kind}"]

    def add(self, value: float | None, **labels: object) -> None:
        """Add a sample with these labels. Add nothing if the value is None, because no number can mean "unknown"."""
        if value is not None:
            pairs = ",".join(f'{name}="{str(text).translate(_IN_LABEL)}"' for name, text in labels.items())
            sample = f"{self.name}{{{pairs}}}" if pairs else self.name
            self._lines.append(f"{sample} {+value}")  # + turns True into 1

    def __str__(self) -> str:
        """Return the metric's lines, or nothing if it has no samples."""
        return "\n".join(self._lines) + "\n" if len(self._lines) > 2 else ""


def gauge(name: str, text: str, value: float | None = None) -> Metric:
    """Return a metric that can increase and decrease, with a first sample unless `value` is None."""
    made = Metric(name, "gauge", text)
    made.add(value)
    return made


def counter(name: str, text: str, value: float | None = None) -> Metric:
    """Return a metric that only increases, with a first sample unless `value` is None."""
    made = Metric(name, "counter", text)
    made.add(value)
    return made


def write_metrics(metrics: Iterable[Metric]) -> bytes:
    return "".join(map(str, metrics)).encode("utf-8", "replace")

"""Generates artificial results for every suite, to test the HTML page and to view it during development.

    .venv/bin/python -m bench.tests.sample FILE && .venv/bin/python -m bench.html FILE

The figures come from a seeded random generator, not from measurements.
"""

from __future__ import annotations

import json
import random
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from hdrh.histogram import HdrHistogram

Line = dict[str, Any]

_MEDIANS = {"clusterd": 190e3, "corosync": 463e3, "floor": 80e3}  # ns


def lines(seed: int = 1, samples: int = 3000) -> list[Line]:
    """Return the lines that a quick run would write."""
    rng = random.Random(seed)
    made = [*_facts(), *_latency(rng, samples), *_rates(rng), *_faults(rng), *_jitter(rng, samples), *_scale(rng)]
    made += [*_mount(rng, samples), *_idle(rng), *_budgets()]
    return [{"time": 1.75e9 + number, **line} for number, line in enumerate(made)]


def write(path: Path, made: list[Line]) -> None:
    path.write_text("".join(json.dumps(line) + "\n" for line in made), encoding="utf-8")


def distribution(rng: random.Random, median: float, count: int, tail: float = 0.02) -> Line:
    """Return latencies around a median in nanoseconds, some of them much higher."""
    histogram = HdrHistogram(1000, 60_000_000_000, 3)
    for _ in range(count):
        late = rng.paretovariate(1.3) if rng.random() < tail else 1.0
        histogram.record_value(int(min(5e10, median * rng.lognormvariate(0.0, 0.18) * late)))
    shares = {"p50": 50.0, "p99": 99.0, "p999": 99.9, "most": 100.0}
    figures = {name: histogram.get_value_at_percentile(share) / 1e3 for name, share in shares.items()}
    return {"unit": "us", **figures, "count": count, "histogram": histogram.encode().decode()}


def _facts() -> Iterator[Line]:
    machine = {"cpu": "Invented CPU at 2.3 GHz", "cores": 2, "memory_mib": 7941, "kernel": "6.1.0", "load_1m": 0.21}
    yield {"suite": "facts", "case": "run", "commit": "0123456789ab", "full": False, "settings": []}
    yield {"suite": "notes", "case": "store", "text": "etcd: on disk at two of three members."}
    yield {"suite": "facts", "case": "suite done", "of": "latency", "seconds": 93.2}
    yield {"suite": "facts", "case": "machine", **machine, "python": "3.11.7", "disk": "ext4", "root": True}


def _latency(rng: random.Random, samples: int) -> Iterator[Line]:
    for case, factor in (("64 B, one at a time", 1.0), ("64 B, one every 20 ms", 1.5)):
        for turn in (1, 2, 3):
            for subject, median in _MEDIANS.items():
                for measure, more in (("in the sender", 1.0), ("in the last of three", 1.7)):
                    if subject != "floor" or measure == "in the sender":
                        found = distribution(rng, median * factor * more, samples)
                        about = {"suite": "latency", "case": case, "subject": subject, "measure": measure}
                        yield {**about, "round": turn, **found}
        ratio = {"ratio": {"median": 0.41, "least": 0.38, "most": 0.46}, "peer": "corosync"}
        for of in ("p50", "p99"):
            yield {"suite": "latency", "case": case, "measure": "in the sender", "of": of, **ratio}


def _rates(rng: random.Random) -> Iterator[Line]:
    peers = {"64 B": (63e3, 42.6e3), "1600 B": (52e3, 25e3), "8000 B": (18e3, 7.7e3), "200 kB": (900, 243)}
    for case, (ours, theirs) in peers.items():
        ratio = {"median": ours / theirs, "least": ours / theirs * 0.97, "most": ours / theirs * 1.03}
        yield {"suite": "throughput", "case": case, "measure": "delivered", "ratio": ratio, "peer": "corosync"}
    for turn in (1, 2, 3):
        for case, rates in peers.items():
            for subject, rate in zip(("clusterd", "corosync"), rates, strict=True):
                value = rate * rng.uniform(0.95, 1.05)
                yield _figure("throughput", case, subject, "delivered", "messages/s", turn, value)
        for subject, value in (("clusterd", 61e3), ("floor", 210e3)):
            value *= rng.uniform(0.95, 1.05)
            yield _figure("pps", "64 B datagrams", subject, "received by one node", "packets/s", turn, value)
        for case, ours, etcd in (("1 client", 980, 448), ("64 clients", 5200, 1726)):
            for subject, value in (("clusterd", ours), ("etcd", etcd)):
                value *= rng.uniform(0.9, 1.1)
                yield _figure("store", case, subject, "1 kB, synced", "writes/s", turn, value)


def _faults(rng: random.Random) -> Iterator[Line]:
    faults = {
        "killed": (0.65, 7.7),
        "stopped (SIGSTOP)": (0.66, 7.8),
        "cable pulled": (0.66, 7.6),
        "left": (0.02, 0.06),
    }
    for case, (ours, theirs) in faults.items():
        ratio = {"median": ours / theirs, "least": ours / theirs * 0.9, "most": ours / theirs * 1.1}
        about = {"suite": "failover", "case": f"{case}, 3 nodes", "measure": "new verdict"}
        yield {**about, "ratio": ratio, "peer": "corosync"}
    for turn in range(1, 8):
        for case, times in faults.items():
            for subject, value in zip(("clusterd", "corosync"), times, strict=True):
                value *= 1e3 * rng.uniform(0.92, 1.08)
                yield _figure("failover", f"{case}, 3 nodes", subject, "new verdict", "ms", turn, value)
        for case, ours, theirs in (("link 0 cut", 0.41, 1.5), ("path MTU drops to 1200", 0.6, 33.0)):
            for subject, value in (("clusterd", ours), ("corosync", theirs)):
                value *= 1e3 * rng.uniform(0.9, 1.1)
                yield _figure("links", case, subject, "pause in deliveries", "ms", turn, value)
        for subject, value in (("clusterd", 770.0), ("corosync", 780.0), ("etcd", 310.0)):
            yield _figure("distance", "ABCDE, 300 ms", subject, "a write", "ms", turn, value * rng.uniform(0.9, 1.1))
        for case, ours, theirs in (("a node loses power", 1.2, 10.3), ("the nodes lose each other", 0.8, 7.1)):
            for subject, value in (("clusterd", ours), ("corosync", theirs)):
                yield _figure("arbiter", case, subject, "interruption", "s", turn, value * rng.uniform(0.9, 1.1))


def _jitter(rng: random.Random, samples: int) -> Iterator[Line]:
    for case, worst in (("3 CPU hogs, real-time on", 1.2), ("3 CPU hogs, real-time off", 9.0)):
        series = [[second, worst * rng.lognormvariate(0, 0.4)] for second in range(120)]
        about = {"suite": "jitter", "case": case, "subject": "clusterd"}
        yield {**about, "measure": "longest in each second", "unit": "ms", "series": series}
        yield {**about, "measure": "in each daemon", **distribution(rng, worst * 3e5, samples)}


def _scale(rng: random.Random) -> Iterator[Line]:
    measures = {"token rotation": ("ms", 0.12, 1.0), "detection": ("ms", 620.0, 0.05), "CPU of a node": ("%", 1.0, 0.8)}
    for measure, (unit, base, power) in measures.items():
        for nodes in (3, 5, 9, 16, 32):
            value = base * nodes**power * rng.uniform(0.95, 1.05)
            yield {**_figure("scale", f"{nodes} nodes", "clusterd", measure, unit, 1, value), "nodes": nodes}
    for nodes in (3, 5, 9, 16, 32):
        found = distribution(rng, 150e3 * nodes**0.9, 500)
        yield {"suite": "scale", "case": f"{nodes} nodes", "subject": "clusterd", "measure": "delivery", **found}


def _mount(rng: random.Random, samples: int) -> Iterator[Line]:
    """Yield results of the suite `mount`. The recorded results of pmxcfs have no histogram."""
    about = {"suite": "mount", "case": "create 1 kB", "measure": ""}
    for turn in (1, 2, 3):
        yield {**about, "subject": "clusterd", "round": turn, **distribution(rng, 1.5e6, samples // 10)}
        yield {**about, "subject": "pmxcfs", "round": turn, "unit": "us", "p50": 1660.0}
        yield _figure(
            "mount", "overwrite, 100 B, 1 thread", "clusterd", "rate", "writes/s", turn, rng.uniform(400, 500)
        )
    yield {**about, "of": "p50", "ratio": {"median": 0.9, "least": 0.85, "most": 1.0}, "peer": "pmxcfs"}


def _idle(rng: random.Random) -> Iterator[Line]:
    for turn in (1, 2, 3):
        for measure, unit, value in (("CPU", "%", 0.9), ("memory", "MiB", 58.0), ("written", "bytes", 0.0)):
            yield _figure("idle", "3 nodes", "clusterd", measure, unit, turn, value * rng.uniform(0.98, 1.02))


def _budgets() -> Iterator[Line]:
    rows: tuple[tuple[str, str, Any, Any, str, tuple[float, ...], str, bool | None], ...] = (
        ("64 B, one at a time, p50", "us", 190, 463, "corosync", (0.41, 0.38, 0.46), "≤ 0.5x", True),
        ("64 B, one at a time, p99", "us", 520, 932, "corosync", (0.56, 0.49, 0.71), "≤ 0.5x", False),
        ("throughput 1600 B", "messages/s", 52e3, 25e3, "corosync", (2.08, 2.01, 2.2), "≥ 2x", True),
        ("p99.9 with 3 CPU hogs beside, real-time on", "ms", 1.9, None, "", (), "< 5 ms", True),
        ("durable 1 kB writes, 64 clients", "", None, None, "etcd", (), "≥ 3x", None),
    )
    for case, unit, ours, peer, name, ratio, budget, met in rows:
        line: Line = {"suite": "budgets", "case": case, "unit": unit, "ours": ours, "peer": peer, "peer_name": name}
        line |= {"budget": budget, "met": met, "ratio": dict(zip(("median", "least", "most"), ratio, strict=False))}
        yield line | ({"why": "etcd is not installed: `make bench-peers`"} if met is None else {})


def _figure(suite: str, case: str, subject: str, measure: str, unit: str, turn: int, value: float) -> Line:
    about = {"suite": suite, "case": case, "subject": subject, "measure": measure, "unit": unit}
    return {**about, "round": turn, "value": value}


if __name__ == "__main__":
    write(Path(sys.argv[1]), lines())

"""The resource usage of this host, from /proc (clusterd/server/handlers/host_metrics.py)."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from cfs.node_status.metrics import NodeSample
from clusterd.server.handlers import host_metrics
from clusterd.server.handlers.host_metrics import LEFT_TO_OTHERS, HostMetrics, Ticks, read_ticks, read_traffic, sample
from tests.transport.io.test_repeat import TimerLoop
from transport.core import SilentLog
from transport.errors import QueueFull

STAT = "cpu  100 0 100 700 100 0 0 0 50 0\ncpu0 1 2 3\nintr 5\n"
MEMINFO = (
    "MemTotal: 1000 kB\nMemFree: 100 kB\nMemAvailable: 600 kB\nSwapTotal: 200 kB\nSwapFree: 150 kB\nHugePages: 0\n"
)
NET = """Inter-|   Receive    |  Transmit
 face |bytes    packets |bytes
    lo: 9 0 0 0 0 0 0 0 9 0 0 0 0 0 0 0
  eth0:1000 1 0 0 0 0 0 0 2000 1 0 0 0 0 0 0
  tap0: 7 0 0 0 0 0 0 0 7 0 0 0 0 0 0 0
"""


@pytest.fixture
def machine(tmp_path: Path) -> Callable[..., tuple[NodeSample, Ticks]]:
    """Make a /proc and a /sys/class/net with one network card."""
    (tmp_path / "net").mkdir()
    (tmp_path / "cards/eth0/device").mkdir(parents=True)
    for name, text in (("stat", STAT), ("meminfo", MEMINFO), ("net/dev", NET)):
        (tmp_path / name).write_text(text)
    return lambda before: sample(before, tmp_path, tmp_path / "cards")


def test_a_sample_covers_the_time_since_the_previous_one(machine: Callable[..., tuple[NodeSample, Ticks]]) -> None:
    """Waiting for a disk counts as idle, and reclaimable memory as free."""
    made, ticks = machine(Ticks(600, 600, 0))
    assert ticks == Ticks(1000, 700, 100)
    assert (made.cpu, made.iowait) == (0.5, 0.25)
    assert (made.memory, made.memory_used, made.swap, made.swap_used) == (1024000, 409600, 204800, 51200)
    assert (made.received, made.sent) == (1000, 2000)
    assert 0 < made.root_used <= made.root


def test_a_metric_is_parsed_as_it_was_written() -> None:
    """Additional columns of later Proxmox VE versions are accepted, and other text is not."""
    made, _ = sample(read_ticks(STAT.encode()))
    for text in (made.format(), made.format() + ":5:6:U"):
        read = NodeSample.parse(text)
        assert read is not None and read.format() == made.format()
    assert NodeSample.parse("1:2:3") is NodeSample.parse("a:b") is NodeSample.parse(":".join(["inf"] * 15)) is None


def test_a_host_without_network_cards_has_no_traffic() -> None:
    """The traffic of bridges and guests does not count."""
    assert read_traffic(NET.encode(), lambda name: False) == (0, 0)


def start(metrics: HostMetrics, clock: TimerLoop, log: SilentLog) -> None:
    metrics.start(log)
    clock.tasks.every(10.0, metrics.report)


def test_metrics_are_reported_unless_another_program_reports_them() -> None:
    """The daemon resumes its reports when the other program has sent none for a minute."""
    clock, said = TimerLoop(), list[str]()
    running = HostMetrics(clock, lambda: "n1", lambda key, data: said.append(key))  # type: ignore[arg-type]
    start(running, clock, SilentLog())
    clock.run(1035.0)
    assert said == ["rrd/pve2-node/n1"] * 3
    running.on_value_set("rrd/pve2.3-vm/100")
    running.on_value_set("kv/x")
    clock.run(1045.0)
    assert len(said) == 4
    running.on_value_set("rrd/pve-node-9.0/n1")
    clock.run(1045.0 + LEFT_TO_OTHERS)
    assert len(said) == 4
    clock.run(1056.0 + LEFT_TO_OTHERS)
    assert len(said) == 5


def test_reports_continue_after_a_refused_one() -> None:
    """A report may be refused because other programs have used up the space for status values."""
    clock, tries = TimerLoop(), list[str]()

    def full(key: str, data: bytes) -> None:
        tries.append(key)
        raise QueueFull("full")

    start(HostMetrics(clock, lambda: "n1", full), clock, SilentLog())  # type: ignore[arg-type]
    clock.run(1025.0)
    assert len(tries) == 2


def test_without_proc_there_is_one_warning_and_no_report(monkeypatch: pytest.MonkeyPatch) -> None:
    """Without /proc, the daemon logs one warning and keeps running."""
    lines: list[str] = []

    class Log(SilentLog):
        def warning(self, event: str, **fields: Any) -> None:
            lines.append(event)

    def hidden(before: Ticks) -> None:
        raise FileNotFoundError("/proc/stat")

    monkeypatch.setattr(host_metrics, "sample", hidden)
    clock = TimerLoop()
    start(HostMetrics(clock, lambda: "n1", lambda key, data: None), clock, Log())  # type: ignore[arg-type]
    clock.run(2000.0)
    assert len(lines) == 1 and "/proc/stat" in lines[0]

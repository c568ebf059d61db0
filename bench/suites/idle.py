"""Measures the cost of idle daemons, mounts and web services: CPU, memory, wake-ups, disk writes."""

from __future__ import annotations

import time
from contextlib import ExitStack
from typing import NamedTuple

from bench import contest, idle_floor, web_services
from bench import place as places
from bench.arguments import Options
from bench.cluster import Cluster
from bench.clusterd import Clusterd
from bench.contest import Figures
from bench.mount import mounts
from bench.report import Report
from bench.subjects import RINGS
from bench.summary import OURS
from bench.usage import Usage
from tests.harness.processes import DIE_WITH_US

CASE, MOUNT, WEB = "3 nodes", "clusterd-mount", "clusterd-web"
SAME_TOKEN = "3 nodes, token of 3.65 s"
_SETTLE = 8.0  # seconds before the measurement: path MTU search, checkpoints, the log entry about the start


class _Measured(NamedTuple):
    """The processes of one program on one node."""

    case: str
    subject: str
    node: int
    pids: list[int]


def run(options: Options, report: Report) -> None:
    """Run the suite. Each node counts as a round."""
    found = Figures(report, "idle")
    report.expect(1)
    with ExitStack() as stack:
        rings = stack.enter_context(contest.rings(options, 3, False, contest.participants(options, RINGS)))
        measured = [_Measured(CASE, ring.name, node, ring.processes(node)) for ring in rings for node in ring.ids]
        assert isinstance(rings[0], Clusterd)
        measured += [one._replace(case=SAME_TOKEN) for one in measured if one.subject != OURS]
        measured += [
            *_start_with_same_token(stack, options),
            *_start_floor(stack),
            *_start_services(stack, rings[0].cluster, report),
        ]
        with report.doing(f"nothing, for {options.minutes:g} min"):
            time.sleep(_SETTLE)
            began = time.monotonic()
            before = [Usage.of(one.pids) for one in measured]
            time.sleep(options.minutes * 60)
            span = time.monotonic() - began
            after = [Usage.of(one.pids) for one in measured]
    for (case, subject, node, _), was, now in zip(measured, before, after, strict=True):
        found.value(case, subject, "CPU", "%", node, (now.cpu - was.cpu) / span * 100)
        found.value(case, subject, "memory", "MiB", node, now.rss / 1024)
        found.value(case, subject, "wake-ups", "wake-ups/s", node, (now.switches - was.switches) / span)
        found.value(case, subject, "written", "bytes", node, now.written - was.written)
    found.print_table(
        f"Idle for {options.minutes:g} min, each process",
        "CPU: of one core. Memory: resident. Wake-ups: voluntary context switches of all threads. Written: "
        "/proc/PID/io, to the disk. Floor: a Python process that only sends and receives the same datagrams.",
    )


def _start_with_same_token(stack: ExitStack, options: Options) -> list[_Measured]:
    """Start daemons that wait for a dead node as long as corosync does by default, which is six times as long."""
    place, settings = stack.enter_context(places.make(3)), (*options.settings, "totem.token=3650")
    ring = stack.enter_context(Clusterd(place, options.directory, False, settings, options.code))
    return [_Measured(SAME_TOKEN, OURS, node, ring.processes(node)) for node in ring.ids]


def _start_floor(stack: ExitStack) -> list[_Measured]:
    place = stack.enter_context(places.make(3))
    commands = [[*DIE_WITH_US, *place.command(node)] for node in place.ids]
    addresses = [[place.address(link, node) for link in range(place.links)] for node in place.ids]
    pids = stack.enter_context(idle_floor.running(commands, addresses))
    return [_Measured(CASE, "floor", node, [pid]) for node, pid in zip(place.ids, pids, strict=True)]


def _start_services(stack: ExitStack, cluster: Cluster, report: Report) -> list[_Measured]:
    web = stack.enter_context(web_services.running(cluster))
    measured = [_Measured(WEB, OURS, node, [pid]) for node, pid in web.items()]
    if reason := mounts.missing():
        report.line(f"{MOUNT}: not measured: {reason}")
        return measured
    mounted = stack.enter_context(mounts.Mounts(cluster))
    return [*measured, *(_Measured(MOUNT, OURS, node, [mounted.pid(node)]) for node in cluster.ids)]

"""Checks the daemon's process, quorum, version, priority and memory."""

from __future__ import annotations

import contextlib
import os
import subprocess
from pathlib import Path

from clusterd.admin.doctor.node_facts import NodeFacts
from clusterd.admin.doctor.result import Result, ok, problem, skipped, warning
from clusterd.host import owner
from clusterd.text import printable


def running(facts: NodeFacts) -> Result:
    """Check that the daemon answers. If it does not, report the last line of its log."""
    status = facts.status
    if status is None:
        last = _last_log_line(facts)
        log = f"; last log line: {last}" if last else ""
        if facts.lab or facts.damage_hint:
            advice = facts.query_hint
        elif facts.is_hung:
            advice = "The daemon may be hung. To restart it: clusterctl stop && clusterctl start"
        elif facts.no_cluster:
            advice = "Create or join a cluster first: see configuration"
        elif facts.file_text is not None and facts.config is None:
            advice = "Correct the configuration first, as shown below. Then: clusterctl start"
        else:
            advice = "clusterctl start"
        return problem(f"{facts.query_error}{log}", advice)
    node = status["node"]
    return ok(f"{printable(node['name'])} runs clusterd {node['version']}, pid {node['pid']}")


def _last_log_line(facts: NodeFacts) -> str:
    """Return the last line of the daemon's log, or "" if it cannot be read."""
    from clusterd.admin.processes.service import has_systemd

    if facts.lab:
        lines = _read_tail(facts.options.config.with_name("clusterd.log"))
    elif has_systemd():
        lines = _read_journal()
    else:
        lines = _read_tail(facts.options.state / "clusterd.log")
    return printable(lines[-1]) if lines else ""


def _read_journal() -> list[str]:
    command = ["journalctl", "--unit", "clusterd", "--lines", "1", "--output", "cat", "--no-pager", "--quiet"]
    try:
        return subprocess.run(command, capture_output=True, text=True, timeout=5, check=False).stdout.splitlines()
    except (OSError, subprocess.TimeoutExpired):
        return []


def _read_tail(log: Path) -> list[str]:
    try:
        with owner.rights_of_owner(log.parent), log.open("rb") as file:
            file.seek(max(0, os.fstat(file.fileno()).st_size - 4096))
            return file.read().decode(errors="replace").splitlines()
    except OSError:
        return []


def quorum(facts: NodeFacts) -> Result:
    """Check that the node is quorate. If it is not, the problems that the daemon reports explain why."""
    status = facts.status
    if status is None:
        return skipped("no daemon")
    if not status["quorum"]["quorate"]:
        return problem(f"not quorate: {status['quorum']['reason']}", "clusterctl explain quorum")
    return ok(f"{status['quorum']['reason']}; files are {status['store']['state']}")


def versions(facts: NodeFacts) -> Result:
    """Check that all online nodes have reported their clusterd version.

    Version mismatches are not checked here, because the daemon reports them as problems.
    """
    from clusterd.health.clock_report import read_reports

    if facts.status is None:
        return skipped("no daemon")
    if facts.clock_reports is None:
        return skipped(facts.query_error)
    online = [node["name"] for node in facts.status["nodes"] if node["online"]]
    unknown = [
        name
        for name in online
        if name != facts.status["node"]["name"]
        and read_reports((line["time"], line["text"]) for line in facts.clock_reports.get(name, [])) is None
    ]
    if unknown:
        text = f"no version reported yet by {printable(', '.join(unknown))}"
        return skipped(text, "Try again in 30 seconds")
    return ok(f"{facts.status['node']['version']}" + (f" on all {len(online)} online nodes" if len(online) > 1 else ""))


def realtime(facts: NodeFacts) -> Result:
    """Check that the daemon has real-time priority, so that it responds in time on a busy host."""
    if facts.pid is None:
        return skipped("no daemon" if facts.status is None else "the daemon's process is not visible on this host")
    if facts.config is not None and not facts.config.realtime:
        return ok("real-time priority is disabled by system.sched_rr")
    if os.sched_getscheduler(facts.pid) & ~os.SCHED_RESET_ON_FORK in (os.SCHED_RR, os.SCHED_FIFO):
        return ok("the daemon has real-time priority")
    advice = _grant(facts, "CAP_SYS_NICE")
    return warning(
        "no real-time priority: under load, the node may respond too late and be excluded from the cluster", advice
    )


def memory(facts: NodeFacts) -> Result:
    """Check that the daemon's memory is locked, so that it never waits for swapped-out pages."""
    if facts.pid is None:
        return skipped("no daemon" if facts.status is None else "the daemon's process is not visible on this host")
    try:
        lines = Path(f"/proc/{facts.pid}/status").read_text().splitlines()
    except OSError as error:
        return skipped(str(error.strerror))
    sizes = {line.split()[0]: int(line.split()[1]) for line in lines if line.startswith(("VmLck:", "VmRSS:"))}
    locked = min(sizes.get("VmLck:", 0), sizes.get("VmRSS:", 0))  # VmLck includes pages that were never used
    if locked:
        return ok(f"{locked // 1024} MiB locked")
    return warning("not locked: if the daemon is swapped out, it may respond too late", _grant(facts, "CAP_IPC_LOCK"))


def _grant(facts: NodeFacts, capability: str) -> str:
    """Return advice on how to give the running daemon a missing Linux capability."""
    if facts.lab:
        return "A lab has this permission only if root creates it"
    with contextlib.suppress(OSError):
        if "/clusterd.service" in Path(f"/proc/{facts.pid}/cgroup").read_text():
            return f"Grant {capability} to the unit (for a container, on its host). Then: clusterctl node restart"
    return f"As root: kill {facts.pid}, then clusterctl start. In a container, its host must grant {capability}"

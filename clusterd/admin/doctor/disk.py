"""Checks the state directory's disk, and reports files that were quarantined recently."""

from __future__ import annotations

import os
import time

from clusterd.admin.doctor.node_facts import NodeFacts
from clusterd.admin.doctor.result import Result, ok, problem, skipped, warning
from clusterd.client.errors import Failed
from clusterd.health.problems import disk_hint, disk_problem
from clusterd.host import disk_probe
from clusterd.text import format_size, printable

_SYNCS = 20
_GOOD = 0.010  # longest acceptable fsync, in seconds
_RECENT = 7 * 86400.0  # maximum age in seconds of the quarantined files to report
_OVERDUE = 2 * 86400.0  # age in seconds of the last read of the store, which should be daily
_DEEP = "clusterctl doctor --deep"


def store(facts: NodeFacts) -> Result:
    """Report the result of the daemon's last verification of its store on disk."""
    if facts.status is None:
        return skipped("no daemon")
    found = facts.status["store"]
    if found["state"] == "damaged":
        seen = facts.query("recovery") or {}
        loss = f": {printable(seen['loss'])}" if seen.get("loss") else ""
        return problem(f"damaged{loss}", "See the quorum check; then check the disk and the memory of this host")
    if facts.verify_error:
        return problem(facts.verify_error, "")
    if (last := found["verified"]) is None:
        return skipped("not read back from disk yet", _DEEP)
    when = time.strftime("%Y-%m-%d %H:%M", time.localtime(last["time"]))
    if last["damage"] is not None:
        text = f"damaged on {when}, {'but' if last['repaired'] else 'and not'} repaired: {printable(last['damage'])}"
        return (warning if last["repaired"] else problem)(text, "Check the disk and the memory of this host")
    if abs(time.time() - last["time"]) > _OVERDUE:
        return warning(f"last read back from disk on {when}", _DEEP)
    return ok(f"read back from disk on {when}: no damage")


def capacity(facts: NodeFacts) -> Result | None:
    """Report how full the tree is. The daemon reports a shortage as a problem."""
    if facts.status is None:
        return None
    found = facts.status["store"]
    size = f"{format_size(found['bytes'])} of {format_size(found['max_bytes'])}"
    return ok(f"the files use {size}, and {found['entries']:,} of {found['max_entries']:,} entries")


def speed(facts: NodeFacts) -> Result:
    """Measure the fsync time of small writes, because every write to the cluster's files waits for an fsync."""
    state = facts.options.state
    if not os.access(state, os.F_OK):
        return skipped(f"{state} does not exist or is not accessible")
    if not os.access(state, os.W_OK):
        return skipped(f"only root and the daemon's user may write to {state}")
    if facts.status is not None and facts.status["store"]["state"] == "disk_error":
        return problem(f"the daemon cannot write to {state}", disk_hint(facts.status["node"]["name"]))
    try:
        durations = disk_probe.time_writes(state, _SYNCS)
    except Failed as error:
        return problem(error.message, "Check this disk: the daemon cannot write to it either")
    typical, worst = sorted(durations)[_SYNCS // 2], max(durations)
    text = f"an fsync takes {typical * 1000:.1f} ms (longest: {worst * 1000:.1f} ms)"
    if typical < _GOOD:
        return ok(text)
    advice = (
        f"Every write waits for an fsync: move {state} to an SSD without other load (use a mount, not a symbolic link)"
    )
    return warning(f"{text}; it should take less than {_GOOD * 1000:.0f} ms", advice)


def space(facts: NodeFacts) -> Result:
    """Check the free space, because a node with a full disk cannot write."""
    state = facts.options.state
    try:
        found = os.statvfs(state)
    except OSError as error:
        return skipped(f"{state}: {error.strerror}")
    free = found.f_bavail * found.f_frsize
    found_problem = disk_problem(0, "this node", free, str(state))
    return found_problem or ok(f"{format_size(free)} free in {state}")


def quarantine(facts: NodeFacts) -> Result:
    """Report data that was quarantined in the last week, because the users who wrote it may not have noticed.

    Data that was quarantined on purpose, for example before a join, is not reported.
    """
    if facts.status is None:
        return skipped("no daemon")
    if (found := facts.query("discarded")) is None:
        return skipped(facts.query_error)
    since = time.time() - _RECENT
    lost = [one for one in found["discarded"] if one["time"] > since and not one["planned"]]
    if not lost:
        return ok("no writes were quarantined in the last 7 days")
    when = time.strftime("%Y-%m-%d %H:%M", time.localtime(lost[-1]["time"]))
    what = "a damaged store was" if all(one["kind"] == "damaged" for one in lost) else "writes were"
    return warning(f"{what} quarantined on this node on {when}", f"clusterctl fs discarded {lost[-1]['id']}")

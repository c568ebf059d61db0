"""Builds the warning that a node's host needs a reboot, with advice that suits the state of the cluster."""

from __future__ import annotations

from typing import TYPE_CHECKING

from clusterd.control.hints import after_quorum
from clusterd.health.problems import warning
from clusterd.text import is_asleep, join_names

if TYPE_CHECKING:
    from clusterd.control.responses.status import Problem, Status


def reboot_problem(node: int, name: str, reason: str) -> Problem:
    """Return the warning as the node publishes it. reason: see clusterd/host/pending_reboot.py."""
    fix = f"Run `clusterctl node maintenance {name} on`, shut down any guest that cannot migrate, reboot {name}"
    fix += f", and run `clusterctl node maintenance {name} off`"
    return warning("reboot", node, f"{name} needs a reboot: {reason}", fix, code="reboot_needed")


def adapt_reboot_fix(problem: Problem, status: Status) -> Problem:
    """Return a problem with a fix that says what the reboot would cost now. Other problems are returned unchanged."""
    if problem["code"] != "reboot_needed" or problem["node"] in status["may_fail"]["nodes"]:
        return problem

    names = {node["id"]: node["name"] for node in status["nodes"]}
    name = names.get(problem["node"] or 0, "the node")
    offline = [node["name"] for node in status["nodes"] if not node["online"] and not is_asleep(node)]
    fix = problem["fix"] or ""

    if not status["quorum"]["quorate"]:
        fix = after_quorum(fix, status)
    elif len(names) == 1:
        fix = f"Reboot {name}. This shuts down its guests, and those with `onboot: 1` start again"
    elif offline:
        fix = f"First bring back {join_names(offline)}, because the cluster cannot spare {name} now. Then: {fix}"
    else:
        cost = f"The cluster accepts no changes while {name} is down"
        fix = f"{cost}. If it has HA guests, first run `clusterctl ha pause`. {fix}"
    return {**problem, "fix": fix}

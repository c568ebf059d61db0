"""Recovers a cluster that has permanently lost its majority, or whose stores are damaged.

An operator must confirm the situation first. The daemon refuses to recover if the revision or the members have changed
in the meantime. If the daemon cannot start because of damaged files, these are repaired instead.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, NamedTuple, Protocol

from clusterd.admin.cluster.recover_text import describe_damage, describe_result, describe_situation, find_obstacle
from clusterd.admin.node.node_guests import describe_running
from clusterd.client import Client, Conflict, Failed, NoDaemon
from clusterd.health.problems import gives_way
from clusterd.health.quorum_hint import regain_quorum
from transport.link.reasons import PathCode

if TYPE_CHECKING:
    from clusterd.admin.processes.stopped_node import Repair, StoppedNode
    from clusterd.admin.shared.report import Report
    from clusterd.control.responses.recovery import Recovered, Recovery
    from clusterd.state.damage import Damage

CONFIRMED = 0
"""The value of --yes that confirms a loss in damaged files. Without a daemon there is no revision."""


class Operator(Protocol):
    """The person or script that decides on a recovery. The questions raise a ClientError to cancel."""

    def note(self, text: str) -> None:
        """Show the facts that the next question is about."""

    def confirm_plan(self, plan: Recovery) -> int:
        """Return the revision for which the operator confirms the recovery."""

    def confirm_loss(self) -> None:
        """Ask whether to repair damaged files, although some of their state is lost."""


class Outcome(NamedTuple):
    """The end of a recovery.

    result: the plan if nothing was changed, the completed steps, or the repair of a node without a daemon.
    status: the exit status; 1 if steps remain.
    """

    result: Recovery | Recovered | Repair
    summary: str
    status: int = 0


def recover(
    connect: Callable[[], Client],
    find_node: Callable[[], StoppedNode | None],
    operator: Operator,
    *,
    dry_run: bool,
    report: Report,
) -> Outcome:
    """Make this node's files authoritative and remove the missing nodes, or repair the files of a stopped daemon.

    connect:   returns a client of the node. It may raise NoDaemon.
    find_node: returns the node whose files are checked if the daemon does not answer, or None if they are unknown.
    Raises Failed if this node cannot run the recovery now, and Conflict if another revision has been confirmed.
    """
    try:
        with connect() as client:
            client.quorum()
    except NoDaemon:
        node = find_node()
        if node is None or not (found := node.find_damage()):
            raise
        return _repair(node, found, operator, dry_run, report)
    with connect() as client:
        return _recover_cluster(client, operator, dry_run)


def _recover_cluster(client: Client, operator: Operator, dry_run: bool) -> Outcome:
    if gives_way(status := client.status()):
        text = "this node has stepped down because of a disk problem, so there is nothing to recover from here"
        raise Failed(text, f"nothing was changed; {regain_quorum(status)}")
    plan = client.recovery()
    missing = {one["id"] for one in plan["missing"]}
    running = [describe_running(client, node) for node in status["nodes"] if node["id"] in missing]
    stopped = {path["peer"] for path in client.links()["links"] if path["reason_code"] == PathCode.REFUSED}
    situation = "\n".join(describe_situation(plan, dry_run, status["nodes"], running, stopped))
    if dry_run or not plan["needed"]:
        return Outcome(plan, situation)
    operator.note(situation)
    if obstacle := find_obstacle(plan):
        raise Failed(obstacle, "nothing was changed", plan["node_id"])
    if (revision := operator.confirm_plan(plan)) != plan["revision"]:
        text = f"the files are at revision {plan['revision']}, not {revision}"
        hint = "nothing was changed; check again with --dry-run"
        raise Conflict(text, hint, plan["node_id"], current_revision=plan["revision"])
    result = client.recover(plan)
    return Outcome(result, "\n".join(describe_result(result)), 1 if result["remaining"] else 0)


def _repair(node: StoppedNode, found: list[Damage], operator: Operator, dry_run: bool, report: Report) -> Outcome:
    """Repair the damaged files and start the daemon. Ask for confirmation first if the repair loses data."""
    from clusterd.admin.processes.stopped_node import check_repairable

    has_loss, lines = any(one.loss for one in found), [describe_damage(one) for one in found]
    if not dry_run:
        check_repairable(found)
        if has_loss:
            operator.note("\n".join(lines))
            operator.confirm_loss()
        missing = "Some state may be missing, as listed above." if has_loss else "Nothing is missing."
        lines = [f"{missing} Check the cluster: clusterctl status"]
    elif all(one.content is not None for one in found):
        lines.append("To repair this and start clusterd, run: clusterctl recover" + f" --yes {CONFIRMED}" * has_loss)
    return Outcome(node.repair(found, dry_run=dry_run, report=report), "\n".join(lines))

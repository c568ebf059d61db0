"""Recovers a cluster that has permanently lost its majority, or whose stores are damaged.

`plan_recovery` returns the situation, which an operator must confirm before `recover_cluster` runs. The daemon refuses
to recover if the revision or the members have changed in the meantime.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from clusterd.client import Client, Conflict, Failed
from clusterd.health.problems import gives_way
from clusterd.health.quorum_hint import regain_quorum
from clusterd.text import join_names

if TYPE_CHECKING:
    from clusterd.control.responses.recovery import Recovered, Recovery


def plan_recovery(client: Client) -> Recovery:
    """Return the remaining nodes and the writes that may be lost. Raises Failed if this node has left the ring."""
    if gives_way(status := client.status()):
        text = "this node has left the others because of its disk, so there is nothing to recover from here"
        raise Failed(text, f"nothing was changed; {regain_quorum(status)}")
    return client.recovery()


def find_obstacle(plan: Recovery) -> str:
    """Return the reason why this node cannot run the recovery now, or ""."""
    if alive := [missing["name"] for missing in plan["missing"] if missing["answers"]]:
        verb, pronoun = ("responds", "it") if len(alive) == 1 else ("respond", "them")
        names = join_names(alive, limit=len(alive))
        return f"{names} still {verb} on the network: switch {pronoun} off, or reconnect {pronoun}"
    return plan["refused"] or ""


def check_possible(plan: Recovery) -> None:
    """Raise Failed if this node cannot run the recovery now."""
    if obstacle := find_obstacle(plan):
        raise Failed(obstacle, "nothing was changed", plan["node_id"])


def recover_cluster(client: Client, plan: Recovery, revision: int) -> Recovered:
    """Make this node's files authoritative, and remove the missing nodes.

    revision: the revision that the operator has confirmed. Raises Conflict if it differs from the plan's revision.
    """
    check_possible(plan)
    if revision != plan["revision"]:
        text = f"the files are at revision {plan['revision']}, not {revision}"
        hint = "nothing was changed; check again with --dry-run"
        raise Conflict(text, hint, plan["node_id"], current_revision=plan["revision"])
    return client.recover(plan)

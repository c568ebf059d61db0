"""Formats the results of the guests' workflows as text, for both the command line and the web interface."""

from __future__ import annotations

from typing import TYPE_CHECKING

from clusterd.text import format_ids

if TYPE_CHECKING:
    from guests.admin.affinity import RuleRow
    from guests.admin.drain import Drained
    from guests.admin.ha import HaAdded
    from guests.admin.recovery import RecoveryRisks


def describe_start(command: str) -> str:
    """Suggest the command line that starts a guest."""
    return f"To start it, run: {command}"


def describe_recovery(risks: RecoveryRisks, start_command: str) -> str:
    """Describe how a guest starts on the node that has recovered it."""
    if risks.is_ha_guest:
        return "It is an HA guest, so it starts automatically."
    return describe_start(start_command)


def describe_remaining(result: Drained) -> str:
    """Name the guests that stay on a drained node. Return "" if all have migrated."""
    remaining = [guest["id"] for guest in result["guests"] if guest["error"]]
    if not remaining:
        return ""
    return f"{len(remaining)} of {len(result['guests'])} guests are still on {result['node']}: {format_ids(remaining)}"


def describe_ha(result: HaAdded, owner: str) -> list[str]:
    """Describe what happens to an HA guest without quorum, and if its node `owner` fails."""
    delay = f"{result['restart_after_s']:g} s"
    nodes = " or ".join(result["nodes"])
    fenced = f"If its node has no quorum for {result['grace_period_s']} s (the grace period), the VM is powered off."
    if result["automatic"]:
        return [fenced, f"If {owner} fails while the VM is running, {nodes} restarts the VM after {delay}."]
    return [
        fenced,
        f"If {owner} fails, the VM is not restarted automatically. To start it from its replica on {nodes},",
        f"wait {delay}, then run: clusterctl guest recover {result['id']} --from {owner}",
    ]


def describe_rule(row: RuleRow) -> str:
    """Describe where a guest may run, such as `only on hp1, hp2; apart from 101`."""
    sites = [f"site {site}" for site in row["sites"]]
    parts = {
        "only on": ", ".join([*row["nodes"], *sites]),
        "together with": format_ids(row["together"], ""),
        "apart from": format_ids(row["apart"], ""),
    }
    clauses = [f"{words} {listed}" for words, listed in parts.items() if listed]
    return "; ".join(clauses) or "anywhere"

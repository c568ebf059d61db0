"""Begins and ends the maintenance of a node.

The state is the file `maintenance_path`. Every transaction that gives a node a guest requires that file to be absent.
So it is written before the guests are listed, and removed before they return.
"""

from __future__ import annotations

from contextlib import nullcontext

from typing_extensions import TypedDict

from clusterd.admin.node import node_guests
from clusterd.admin.node.node_guests import GuestOutcome, describe_ways_out
from clusterd.admin.shared.node_lookup import find_node
from clusterd.admin.shared.report import Recorder, Report
from clusterd.client import Client
from clusterd.paths import maintenance_path, node_folder
from clusterd.text import label_list

_TEXT = b"This node receives no guests until `clusterctl node maintenance NAME off`.\n"


class Maintenance(TypedDict):
    """A node after its maintenance has begun or ended, and the outcome for each guest that had to move.

    changed: what was changed, or would be; empty if nothing was left to do.
    """

    node: str
    maintenance: bool
    guests: list[GuestOutcome]
    changed: list[str]
    dry_run: bool
    steps: list[str]
    warnings: list[str]


def set_maintenance(client: Client, wanted: str, *, on: bool, dry_run: bool, report: Report) -> Maintenance:
    """Begin a node's maintenance and move its guests away, or end it and bring them back.

    The state is changed even if a guest cannot move. Calling this again continues with the remaining guests.
    Raises NotFound, NoQuorum, and Conflict if another command is moving this node's guests.
    """
    node, steps = find_node(client, wanted), Recorder(report)
    name, path, changed = node["name"], maintenance_path(node["name"]), []
    state = "in maintenance" if on else "out of maintenance"
    with nullcontext() if dry_run else node_guests.lock(client, node, "maintenance"):
        if bool(client.files([path], linearizable=True)["files"]) == on:
            steps(f"{name} is already {state}")
        else:
            if on and not dry_run:
                client.mkdir(node_folder(name), parents=True)
                client.put(path, _TEXT)
            elif not dry_run:
                client.remove(path)
            changed.append(f"{name} {'would be' if dry_run else 'is now'} {state}")
            steps(changed[0])
        if on:
            if dependent := node_guests.find_dependent(client, name):
                steps.warn(f"while {name} is in maintenance, HA has no failover node for {label_list('VM', dependent)}")
            guests = node_guests.move_away(client, name, steps, stop=False, dry_run=dry_run)
        else:
            guests = node_guests.bring_back(client, name, steps, dry_run=dry_run)
    changed += [f"guest {one['id']}: {one['action']}" for one in guests if one["action"] != "stays"]
    return {
        "node": name,
        "maintenance": on,
        "guests": guests,
        "changed": changed,
        "dry_run": dry_run,
        "steps": steps.steps,
        "warnings": steps.warnings,
    }


def describe_remaining(result: Maintenance) -> str:
    """Name the guests that keep the command from being complete, and the next step. Return "" if there are none."""
    name, failed = result["node"], [one for one in result["guests"] if one["error"]]
    if not result["maintenance"] and failed:
        guests = label_list("VM", [one["id"] for one in failed])
        return f"{guests} cannot return to {name} ({describe_ways_out(failed)}; then run the command again)"
    if running := [one for one in failed if one["running"]]:
        text = (
            f"{label_list('guest', [one['id'] for one in running])} cannot be migrated, "
            f"and may still be running on {name}"
        )
        return f"{text} ({describe_ways_out(running)}; then run the command again)"
    return ""

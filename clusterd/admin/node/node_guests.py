"""Moves a node's guests away and brings them back, through the package that manages guests, if one is installed."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any, Literal

from typing_extensions import TypedDict

from clusterd.admin.shared.report import Report
from clusterd.client import Client, ClientError, Failed, NotFound
from clusterd.host import extensions
from clusterd.paths import HA_GUESTS, STORAGES, moving_lease
from clusterd.text import label_list

if TYPE_CHECKING:
    from clusterd.client.lease import Lease
    from clusterd.control.responses.status import Node

_MAX_NAMED = 3


class GuestOutcome(TypedDict):
    """The outcome for one guest or, after a dry run, the expected outcome.

    node:    its node afterwards.
    running: False if it is known to be off.
    error:   why it has not moved or started, like the `error` of `--json`; None if it has.
    """

    id: int
    node: str
    action: Literal["moved", "stopped", "started", "stays"]
    running: bool
    error: dict[str, Any] | None


def move_away(client: Client, node: str, report: Report, *, stop: bool, dry_run: bool) -> list[GuestOutcome]:
    """Move all guests away from a node, and record where they belong. Return the outcome for each of them.

    stop: True to shut down the guests that cannot move. `bring_back` then starts them again.
    Raises NoQuorum, but no error that concerns a single guest.
    """
    found: list[GuestOutcome] = []
    for manager in extensions.load_all("guests").values() if _list_guests(client, node) else ():
        found += manager.move_away(client, node, report, stop=stop, dry_run=dry_run)
    for vmid in sorted(_list_guests(client, node) - {one["id"] for one in found}):
        error = Failed("clusterd does not manage it", "migrate it with the program that runs it")
        report.warn(f"guest {vmid}: {error.message}")
        found.append({"id": vmid, "node": node, "action": "stays", "running": True, "error": error.as_dict()})
    return found


def bring_back(client: Client, node: str, report: Report, *, dry_run: bool) -> list[GuestOutcome]:
    """Undo `move_away`, and return the outcome for each guest that was away or stopped.

    A guest with an error is tried again by the next call. Raises NoQuorum.
    """
    managers = extensions.load_all("guests").values()
    return [one for manager in managers for one in manager.bring_back(client, node, report, dry_run=dry_run)]


def find_protected(client: Client) -> dict[int, str]:
    """Return guest ID -> the name of its node for all protected guests, with all acknowledged changes.

    This also works on a node without the package that manages guests. Raises NoQuorum.
    """
    client.files([STORAGES], linearizable=True)
    try:
        marks = {entry["path"] for entry in client.ls(HA_GUESTS)["entries"] if entry["size"]}
    except NotFound:
        return {}
    return {vmid: node for vmid, node in _read_owners(client).items() if f"{HA_GUESTS}/{vmid}" in marks}


def find_dependent(client: Client, node: str) -> list[int]:
    """Return the protected guests that could run on only one node if this node were off."""
    return [vmid for manager in extensions.load_all("guests").values() for vmid in manager.find_dependent(client, node)]


def describe_running(client: Client, node: Node) -> str:
    """Say for how long an absent node may still run its guests; "" if it has none. Needs no quorum."""
    name, limits = node["name"], dict[int, float]()
    try:
        guests = _list_known_guests(client, name)
        for manager in extensions.load_all("guests").values() if guests else ():
            limits |= manager.read_longest_runs(client, node["id"])
    except ClientError:  # the files cannot be read
        return f"if {name} is only disconnected, it may still run guests"
    parts = []
    if protected := sorted(guests & limits.keys()):
        seconds = max(limits[vmid] for vmid in protected)
        parts.append(f"{label_list('VM', protected)} (HA) for up to {seconds:.0f} s without a majority")
    if others := sorted(guests - limits.keys()):
        parts.append(f"{label_list('guest', others)} without any time limit")
    return f"if {name} is only disconnected, it may still run {', and '.join(parts)}" if parts else ""


def lock(client: Client, node: Node, command: str) -> Lease:
    """Return the lease that keeps two commands from moving a node's guests in opposite directions.

    Entering it raises Conflict if another command holds it.
    """
    return client.lease(moving_lease(node["id"]), text=f"clusterctl node {command} {node['name']}", wait=0)


def describe_ways_out(guests: list[GuestOutcome]) -> str:
    """Return the next step for the first few guests with an error."""
    errors = [(one["id"], error) for one in guests if (error := one["error"])][:_MAX_NAMED]
    return "; ".join(f"guest {vmid}: {error['hint'] or error['message']}" for vmid, error in errors)


def _list_guests(client: Client, node: str) -> set[int]:
    """Return the numbers of a node's virtual machines and containers, with all acknowledged changes."""
    client.files([STORAGES], linearizable=True)
    return _list_known_guests(client, node)


def _list_known_guests(client: Client, node: str) -> set[int]:
    return {vmid for vmid, owner in _read_owners(client).items() if owner == node}


def _read_owners(client: Client) -> dict[int, str]:
    listed = json.loads(client.special(".vmlist")["text"]).get("ids", {})
    return {int(vmid): guest["node"] for vmid, guest in listed.items()}

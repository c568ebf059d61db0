"""Holds what sleep.py and wake.py share.

Both move guests and change the configuration. Powering off and the return of the votes are decided by the node itself
(clusterd/node/sleep.py), so both also complete if the command is interrupted.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, TypedDict

from clusterd.admin.node import node_guests
from clusterd.admin.shared.active_config import load_active_config
from clusterd.admin.shared.report import Recorder
from clusterd.client import Client, NotFound
from clusterd.host import wake_on_lan
from clusterd.paths import node_config_path

if TYPE_CHECKING:
    from clusterd.config.schema import ClusterConfig
    from clusterd.control.responses.status import Node

INTERVAL = 0.1  # seconds between two looks at a node
SETTLING = 10.0  # seconds in which a node that has just started gets quorum, and publishes its values


class SleepResult(TypedDict):
    """The result of `node sleep` or `node wake`.

    guests:  what has happened to each guest of the node.
    changed: what was changed, or would be; empty if nothing was left to do.
    """

    id: int
    name: str
    dry_run: bool
    guests: list[node_guests.GuestOutcome]
    changed: list[str]
    steps: list[str]
    warnings: list[str]


def others_under_way(client: Client, node: Node) -> bool:
    """Return True if another node is falling asleep or waking up. Its changes would collide with this node's."""
    sleeping = read_config(client).sleeping
    return any(member != node["id"] and member in sleeping for member in client.quorum()["members"])


def configured_macs(client: Client, name: str) -> list[str]:
    """Return the addresses in the line `wakeonlan:` of a node's file, which Proxmox VE uses too."""
    try:
        text = client.cat(node_config_path(name))["data"].decode(errors="replace")
    except NotFound:
        return []
    return wake_on_lan.find_macs(" ".join(re.findall(r"^wakeonlan:(.*)", text, re.MULTILINE)))


def read_config(client: Client) -> ClusterConfig:
    return load_active_config(client, client.quorum()["node_id"])


def read_value(client: Client, key: str, name: str) -> bytes:
    try:
        return client.value(key, name)["data"]
    except NotFound:
        return b""


def describe_delay(client: Client, node: Node) -> str:
    problems = client.status()["problems"]
    return next((one["text"] for one in problems if (one["code"], one["node"]) == ("sleep_unfinished", node["id"])), "")


def describe_result(
    node: Node, recorder: Recorder, dry_run: bool, guests: list[node_guests.GuestOutcome], changed: str
) -> SleepResult:
    return {
        "id": node["id"],
        "name": node["name"],
        "dry_run": dry_run,
        "guests": guests,
        "changed": [changed] if changed else [],
        "steps": recorder.steps,
        "warnings": recorder.warnings,
    }

"""Renders the state of the arbiter, for `arbiter status`."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

from rich.console import Group, RenderableType
from rich.table import Table
from rich.text import Text

from clusterd.cli.render import BAD, GOOD, facts, new_table
from clusterd.health.device_summary import (
    cannot_write,
    describe_disk,
    describe_votes,
    missing_vote,
    needed_holders,
    setup_command,
)
from clusterd.text import join_names

if TYPE_CHECKING:
    from clusterd.control.responses.device import QuorumDevice
    from clusterd.control.responses.status import Status

_ARBITERS = {"corosync": " (corosync-qnetd, which keeps no record of the newest writes)"}


def render(answer: Status, device: QuorumDevice) -> RenderableType:
    """Return the state of the arbiter, and a table of the nodes that it votes for.

    answer: this node's response to `status`.
    """
    if device["state"] == "off" and device["casting"]:
        return Text("corosync-qdevice casts the votes, which count only for programs written for corosync")
    if device["state"] == "off":
        return Text("no arbiter is configured, so nobody casts the votes of the quorum device", BAD)
    holders, disk = needed_holders(answer, device), describe_disk(device)
    return Group(
        facts(
            ("Arbiter", f"{device['host']}, port {device['port']}{_ARBITERS.get(device['arbiter'] or '', '')}"),
            ("Connection", _connection(device)),
            *([("Fix", setup_command(device))] if device["state"] == "refused" else []),
            ("Vote", _vote(answer, device)),
            ("Votes", describe_votes(answer, device)),
            *([("Disk", Text(disk, BAD if cannot_write(device) else ""))] if disk else []),
            ("Algorithm", f"{device['algorithm']}, tie-breaker {device['tie_breaker']}"),
            *([("Newest writes", f"only on {join_names(holders)}")] if holders else []),
        ),
        Text(""),
        _node_table(answer),
    )


def _connection(device: QuorumDevice) -> Text:
    connected = device["state"] == "connected"
    text = Text(device["state"], GOOD if connected else BAD)
    text.append(f" since {time.strftime('%b %d %H:%M:%S', time.localtime(device['since']))}", "default")
    if connected and device["round_trip_s"]:
        text.append(f", round trip {device['round_trip_s'] * 1000:.1f} ms", "default")
    elif device["reason"]:
        text.append(f": {device['reason']}", "default")
    return text


def _vote(answer: Status, device: QuorumDevice) -> Text:
    if device["casting"]:
        return Text("for this partition", GOOD)
    reason = missing_vote(answer, device)
    return Text("not for this partition", BAD).append(f": {reason}" if reason else "", "default")


def _node_table(answer: Status) -> Table:
    table = new_table(("Nodeid", "right"), ("Name", "left"), ("Arbiter", "left"))
    for node in answer["nodes"]:
        flags = (node["qdevice"] or "").split(",")
        text = Text("votes for it", GOOD) if "V" in flags else Text("does not vote for it" if node["online"] else "-")
        table.add_row(str(node["id"]), node["name"], text)
    return table

"""Shuts the whole cluster down, and follows the shutdown until this host powers off.

The daemons carry it out (clusterd/node/shutdown.py), so it continues if this workflow is interrupted.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import closing
from typing import TYPE_CHECKING, TypedDict

from clusterd.admin.shared.report import Recorder, Report
from clusterd.client import Client, ClientError, OutcomeUnknown
from clusterd.host import power
from clusterd.text import is_asleep, join_names

if TYPE_CHECKING:
    from clusterd.control.responses.status import Node

_SILENT = 10.0  # seconds; during a shutdown, the daemon reports every second


class Host(TypedDict):
    """A node's host after a shutdown. off: True if it powers off, or is asleep. reason: why it does not."""

    id: int
    name: str
    off: bool
    reason: str | None


class ShutDown(TypedDict):
    """A shutdown that is complete or, after a dry run, its expected result."""

    nodes: list[Host]
    dry_run: bool
    steps: list[str]
    warnings: list[str]


def shut_down(
    client: Client, seconds: float, confirm: Callable[[str], None], *, dry_run: bool, report: Report
) -> ShutDown:
    """Stop all guests and then all hosts that can be reached, within `seconds`. This needs no quorum.

    confirm: called with a question before anything is changed. It must raise ClientError unless the user agrees.
    Raises OutcomeUnknown if this node's daemon stops reporting before the end.
    """
    status, steps = client.status(), Recorder(report)
    able = {value["node"] for value in client.values(power.KEY)["values"]}
    if programs := status["cluster"]["fencing"]:
        steps.warn(f"{join_names(programs)} will lose quorum when the hosts power off, and may fence them")
    if dry_run:
        stopped = {node["id"] for node in status["nodes"] if node["online"] or node["gives_way"]}
    else:
        confirm(f"Stop all guests, and power off all hosts of {status['cluster']['name']}?")
        stopped = _follow(client, seconds, steps)
    nodes = [_describe(node, node["id"] in stopped, node["name"] in able) for node in status["nodes"]]
    if off := [one["name"] for one in nodes if one["off"] and one["id"] in stopped]:
        steps(f"{'would power' if dry_run else 'powering'} off: {', '.join(off)}")
    for one in nodes:
        steps.warn(one["reason"] and f"{one['name']} {one['reason']}")
    return {"nodes": nodes, "dry_run": dry_run, "steps": steps.steps, "warnings": steps.warnings}


def _follow(client: Client, seconds: float, report: Report) -> set[int]:
    """Begin the shutdown, and wait until this node powers off. Return the ids of the nodes that do so too."""
    with closing(client.watch_shutdown(_SILENT)) as states:
        next(states)  # without guests, the daemon may be gone a moment after the request
        left = client.shut_down(seconds)["left_s"]
        report(f"the shutdown has begun, and ends within {left:.0f} s even if this command is interrupted")
        try:
            last = next(state for state in states if state["stage"] == "off")
        except ClientError as error:
            text = f"lost contact with this node's daemon during the shutdown: {error.message}"
            raise OutcomeUnknown(
                text, "the other nodes continue; run the command again, or power this host off"
            ) from None
    report("writes have stopped, and the guests are off" + " or did not shut down in time" * last["late"])
    return {node["id"] for node in last["nodes"] if node["stage"] in ("closed", "off")}


def _describe(node: Node, has_stopped: bool, is_able: bool) -> Host:
    reason = None
    if has_stopped and not is_able:
        reason = "stops only clusterd, because clusterd-power.socket is not active there"
    elif not has_stopped and node["online"]:
        reason = "has not confirmed the shutdown"
    elif not has_stopped and not is_asleep(node):
        reason = "could not be reached"
    return {"id": node["id"], "name": node["name"], "off": reason is None, "reason": reason}

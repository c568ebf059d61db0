"""Describes the arbiter's state and its effect on the cluster, for `clusterctl status`."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

from clusterd.health.may_fail import describe_tolerance
from clusterd.health.problems import error, warning
from clusterd.text import join_names
from quorum.device.types import DEFAULT_PORT
from transport.witness import EXPLANATIONS, Reason

if TYPE_CHECKING:
    from clusterd.control.responses.device import QuorumDevice, WitnessInfo
    from clusterd.control.responses.status import Node, Problem, Status

REPORT_DELAY = 3.0
"""Seconds without a connection after which it is reported."""
CHECK = "arbiter"
"""The name of the problems, and of the check of `clusterctl doctor`."""
_MAX_CAUSE = 200
_REASONS = {reason.name.lower(): f"it {text}" for reason, text in EXPLANATIONS.items()}


def summarize(status: Status) -> str:
    """Return a quorum summary that accounts for the arbiter, or "" if the plain vote count should be shown instead."""
    device, quorum = status["qdevice"], status["quorum"]
    if device is None or not device["host"] or not device["votes"] or not quorum["members"]:
        return ""
    here = f"{len(quorum['members'])} of {len(status['nodes'])} nodes"
    if not quorum["quorate"]:
        reason = missing_vote(status, device)
        return f"Not quorate: {here}, and no vote from the arbiter: {reason}." if reason else ""
    if not status["store"]["writable"]:
        return ""
    if not device["casting"]:
        return f"Quorate: {here}, without the arbiter. {describe_tolerance(status, after_list=True)}"
    if not status["may_fail"]["nodes"] and status["may_fail"]["arbiter"]:  # it votes, but is of no use
        return f"Quorate: {here}. {describe_tolerance(status, after_list=True)}"
    return f"Quorate: {here} and the arbiter. {describe_tolerance(status, after_list=True, with_arbiter=True)}"


def nodes_without_arbiter(status: Status) -> list[Node]:
    """Return the online nodes that get the arbiter's vote only through other members, not directly."""
    return [node for node in status["nodes"] if node["online"] and "NV" in (node["qdevice"] or "").split(",")]


def missing_vote(status: Status, device: QuorumDevice) -> str:
    """Return why the arbiter does not vote for this part of the cluster, or "" if it does."""
    if device["state"] != "connected":
        return device["reason"] or "it is not responding"
    witness = device["witness"]
    if device["casting"] or witness is None:
        return ""
    if witness["reason"] == "no_holder":
        return _missing_writes(status, witness)
    soon = f" (for {witness['wait_s']:.0f} s)" if witness["wait_s"] >= 1 else ""
    return _REASONS.get(witness["reason"] or "", "") + soon


def _missing_writes(status: Status, witness: WitnessInfo) -> str:
    if failed := _holders_with_failed_disks(status, witness):
        return f"the newest writes are only on {join_names(failed)}, which cannot write to its disk"
    here = set(status["quorum"]["members"])
    away = _names(status, [node for node in witness["holders"] if node not in here])
    if away:
        return (
            f"the newest writes are on {join_names(away, ' or ')}, "
            f"which {'is' if len(away) == 1 else 'are'} not in this partition"
        )
    lost = join_names(_names(status, witness["holders"]), " or ") if witness["holders"] else "another node"
    return f"the newest writes were on {lost}, whose store is damaged or missing"


def _holders_with_failed_disks(status: Status, witness: WitnessInfo) -> list[str]:
    """Return the names of the running nodes that have the newest writes, but left the ring after a disk failure."""
    holders = [node for node in status["nodes"] if node["id"] in witness["holders"]]
    return [node["name"] for node in holders if node["gives_way"] == "disk_failed"]


def needed_holders(status: Status, device: QuorumDevice) -> list[str]:
    """Return the names of the nodes that the cluster needs because only they have the newest writes.

    Return [] if a majority is online, because a majority has all writes, whatever the arbiter has recorded.
    """
    votes = sum(node["votes"] for node in status["nodes"])
    here = sum(node["votes"] for node in status["nodes"] if node["online"])
    if device["witness"] is None or 2 * here > votes:
        return []
    return _names(status, device["witness"]["holders"])


def describe_votes(status: Status, device: QuorumDevice) -> str:
    """Return the quorum device's number of votes as text. If that number is 0, append the reason."""
    if device["votes"]:
        return str(device["votes"])
    if sum(node["votes"] for node in status["nodes"]) % 2:
        return "0: the arbiter has no vote, because the nodes have an odd number of votes"
    return "0: the arbiter gets its vote a few seconds after the nodes have changed"


def _names(status: Status, nodes: Sequence[int]) -> list[str]:
    names = {node["id"]: node["name"] for node in status["nodes"]}
    return [names.get(node, f"node {node}") for node in nodes]


def witness_problem(status: Status, repair_hint: str | None = None) -> Problem | None:
    """Return a problem if this partition lacks the newest writes, or the arbiter cannot tell who has them.

    repair_hint: the fix to suggest if the newest writes were in a member's damaged store.
    """
    device = status["qdevice"]
    witness = None if device is None else device["witness"]
    if device is None or witness is None or status["store"]["writable"]:
        return None
    if witness["reason"] == "no_record":
        fix = "start the other nodes; if they are permanently lost, run: clusterctl recover"
        text = f"the arbiter {EXPLANATIONS[Reason.NO_RECORD]}"
        return error(CHECK, None, text, fix, code="arbiter_record_missing")
    if witness["reason"] != "no_holder":
        return None
    text = missing_vote(status, device)
    fix = "start that node; if it is permanently lost, run: clusterctl recover"
    if set(witness["holders"]) <= set(status["quorum"]["members"]):
        fix = repair_hint or "if those writes are lost, run: clusterctl recover"
    elif failed := _holders_with_failed_disks(status, witness):
        fix = f"repair that disk; if it is permanently lost, stop {join_names(failed)}, then run: clusterctl recover"
    return error(CHECK, None, text, fix, code="newest_writes_missing")


def connection_problem(
    device: QuorumDevice | None, me: int, name_of: Callable[[int], str], now: float
) -> Problem | None:
    """Return a problem if this node has no connection to its arbiter.

    now: the current Unix time.
    """
    if device is None or device["state"] in ("connected", "off") or now - device["since"] < REPORT_DELAY:
        return None
    cause = f"no connection to the arbiter {device['host']}: {device['reason'] or 'no answer'}"[:_MAX_CAUSE]
    text = f"{name_of(me)} has {cause}"
    if device["state"] == "refused":
        return {**warning(CHECK, me, text, setup_command(device), code="arbiter_refuses"), "cause": cause}
    fix = (
        "start clusterd-qnetd (or corosync-qnetd) on the arbiter, "
        f"or repair the network to its TCP port {device['port']}"
    )
    return {**warning(CHECK, me, text, fix, code="arbiter_unreachable"), "cause": cause}


def cannot_write(device: QuorumDevice) -> bool:
    """Return True if the arbiter reports that it cannot write to its disk."""
    return device["witness"] is not None and device["witness"]["can_write"] is False


def disk_problem(device: QuorumDevice | None) -> Problem | None:
    """Return the problem if the arbiter cannot write to its disk."""
    if device is None or not cannot_write(device):
        return None
    text = "the arbiter cannot write to its disk, so it cannot vote for a partition with only half of the nodes"
    return warning(CHECK, None, text, f"on {device['host']}: clusterd-qnetd status", code="arbiter_cannot_write")


def describe_disk(device: QuorumDevice) -> str:
    """Describe whether the arbiter's disk works, and whether the arbiter has a record of this cluster.

    Return "" if the arbiter has not answered or does not keep records.
    """
    witness = device["witness"]
    if witness is None:
        return ""
    if witness["has_record"] is None:
        return "unknown: the arbiter has not reported it"
    state = {True: "works", False: "cannot be written", None: "not probed yet"}[witness["can_write"]]
    return f"{state}; has {'a' if witness['has_record'] else 'no'} record of this cluster"


def heuristics_problem(me: int, name_of: Callable[[int], str], refusal: str | None = None) -> Problem:
    """Return the problem of a node whose heuristics have failed. refusal: why they were not run, if so."""
    if refusal:
        text = f"the heuristics of {name_of(me)} count as failed: {refusal}"
        return warning(CHECK, me, text, f"on {name_of(me)}: clusterctl arbiter allow", code="heuristics_not_allowed")
    text = f"{name_of(me)} failed its last heuristics run, so the arbiter prefers other nodes if the cluster splits"
    return warning(
        CHECK, me, text, f"on {name_of(me)}: journalctl -u clusterd --grep heuristics", code="heuristics_failed"
    )


def setup_command(device: QuorumDevice) -> str:
    """Return the command that sets up the configured arbiter again."""
    port = f" --port {device['port']}" if device["port"] != DEFAULT_PORT else ""
    return f"clusterctl arbiter setup {device['host']}{port}"


def join_connection_problems(found: Sequence[Problem], name_of: Callable[[int], str]) -> list[Problem]:
    """Return the problems, with arbiter connection failures merged into one problem if they have the same cause."""
    groups: dict[tuple[str, str, str | None], list[Problem]] = {}
    for one in found:
        if "cause" in one:
            groups.setdefault((one["code"], one["cause"], one["fix"]), []).append(one)
    several = {key: group for key, group in groups.items() if len(group) > 1}
    joined: list[Problem] = []
    for (_, cause, _), group in several.items():
        names = join_names([name_of(one["node"] or 0) for one in group])
        joined.append({**min(group, key=lambda one: one["since"]), "node": None, "text": f"{names} have {cause}"})
    return [one for one in found if not any(one in group for group in several.values())] + joined

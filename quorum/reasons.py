"""Describes a verdict in one sentence for an administrator, and as votequorum's flags.

The flags and their order are those of corosync-quorumtool.
"""

from __future__ import annotations

from collections.abc import Callable

from quorum.electorate import Electorate, Rule
from quorum.events import Verdict
from quorum.lease import VerdictLease
from transport.ids import NodeId, RingId

_NAMED = 8  # names listed before "and N more"

NOT_IN_A_RING = "this node is not in a ring yet"
LEFT = "this node has left the cluster"
GIVING_WAY = "this node has stepped down, because its disk has failed"
SHUTTING_DOWN = "the cluster is shutting down"
EXTERNAL_VOTE = "the vote of corosync-qdevice is needed, which counts only for programs written for corosync"


def flags(electorate: Electorate, quorate: bool) -> tuple[str, ...]:
    """Return the names of votequorum's flags that are set. Flags for options reflect this node's own options."""
    options = electorate.options
    flags_set = (
        (options.two_node, "2Node"),
        (quorate, "Quorate"),
        (options.waits_for_all, "WaitForAll"),
        (electorate.last_man_standing, "LastManStanding"),
        (bool(options.auto_tie_breaker), "AutoTieBreaker"),
        (options.allow_downscale, "AllowDownscale"),
        (electorate.device.registered, "Qdevice"),
        (options.forced, "Forced"),
    )
    return tuple(word for is_set, word in flags_set if is_set)


def votes_reason(electorate: Electorate, device_due: bool, name_of: Callable[[NodeId], str]) -> str:
    """Return a sentence that explains the quorum verdict in terms of the votes present and needed.

    device_due: True if the quorum device has not voted in this ring yet.
    """
    present, expected = electorate.total, electorate.most_expected
    if electorate.options.forced:
        return "local mode: only this node's vote counts"
    if electorate.rule is Rule.ABSTAINING:
        return abstention(electorate)
    if electorate.rule is Rule.WAITING:
        sentence = f"waiting for all nodes: {present} of {electorate.own.expected} votes present"
    elif electorate.rule is Rule.TIE:
        sentence = (
            f"{present} of {electorate.own.expected} votes present; the tie is broken by {name_of(electorate.breaker)}"
        )
    else:
        two = " (two_node)" if electorate.options.two_node and electorate.quorum == 1 else ""
        sentence = f"{present} of {expected} votes, {electorate.quorum} needed{two}"
    if electorate.rule is Rule.MASTER:
        return f"{sentence}, but the quorum device has chosen this partition"
    if device_due and not electorate.quorate:
        return f"{sentence}; the quorum device has not voted in this ring yet"
    return sentence


def abstention(electorate: Electorate) -> str:
    """Return why this node has given up its quorum."""
    return SHUTTING_DOWN if electorate.is_shutting_down else GIVING_WAY


def refusal_reason(verdict: Verdict) -> str:
    """Return the message for a write that is refused because of this quorum verdict.

    If the node is not quorate even though enough votes are present, the message also states how many are needed.
    """
    if verdict.quorate or verdict.total < verdict.quorum or verdict.gives_way:
        return verdict.reason
    return f"{verdict.reason}; {verdict.total} of {verdict.expected} votes, {verdict.quorum} needed"


def lease_reason(lease: VerdictLease, ring_id: RingId, name_of: Callable[[NodeId], str], now: float) -> str:
    """Return a sentence explaining that the quorum lease has expired or has not been confirmed yet."""
    nodes, age = lease.silent_members(now)
    names = ", ".join(name_of(node) for node in nodes[:_NAMED])
    if len(nodes) > _NAMED:
        names += f" and {len(nodes) - _NAMED} more"
    if age is None:
        return f"not confirmed yet: nothing received from {names} in ring {ring_id}"
    return f"lease expired: nothing received from {names} for {age:.1f} s"

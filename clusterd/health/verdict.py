"""Summarizes the quorum: whether the cluster has it, which failures it can survive, or which nodes it still needs."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from clusterd.health.device_summary import nodes_without_arbiter, summarize
from clusterd.health.may_fail import describe_sites, describe_tolerance
from clusterd.health.problems import gives_way
from clusterd.health.sleep import describe_sleepers
from clusterd.text import join_names, number_word
from quorum.options import QuorumOptions
from quorum.reasons import GIVING_WAY
from quorum.what_if import ClusterState, QuorumForecast

if TYPE_CHECKING:
    from clusterd.control.responses.status import Status

_MAX_SIMULATED = 5
"""Maximum cluster size for simulating the return of nodes in the event loop, which takes milliseconds."""


def cluster_state(status: Status, options: QuorumOptions) -> ClusterState:
    """Convert a node's status to the input for predicting the effect of failures. The node must be in a ring."""
    quorum, votes = status["quorum"], status["quorum"]["votes"]
    # Members that are no longer in the nodelist have no votes.
    listed = {node["id"]: node["votes"] for node in status["nodes"] if node["online"]}
    present = listed or {quorum["members"][0]: 1}
    device = options.device and votes["total"] > sum(present.values())
    cut_off = frozenset(node["id"] for node in nodes_without_arbiter(status)) if device else frozenset()
    return ClusterState(present, votes["expected"], votes["quorum"], quorum["quorate"], device, cut_off)


class VerdictSummary:
    """Builds the quorum summary that `clusterctl status` shows.

    Part of the summary lists the nodes that must rejoin to restore quorum. That part is cached until the votes or the
    quorum options change.
    """

    def __init__(self) -> None:
        self._known: tuple[object, str] = (None, "")

    def text(self, status: Status, options: QuorumOptions) -> str:
        """Return the quorum summary for a node's status.

        options: the quorum options of the active configuration.
        """
        parts = self._describe_quorum(status, options), describe_sites(status), describe_sleepers(status)
        return " ".join(filter(None, parts))

    def _describe_quorum(self, status: Status, options: QuorumOptions) -> str:
        quorum, cluster, store = status["quorum"], status["cluster"], status["store"]
        if removed := cluster["removed"]:
            return f"{removed['by']} removed this node from the cluster, which continues without it."
        if "Forced" in quorum["flags"]:
            return "Local mode: this node works on its own and ignores the other nodes."
        if cluster["standalone"]:
            return "This host is not in a cluster."
        if gives_way(status):
            return f"Not quorate: {GIVING_WAY}."
        if with_arbiter := summarize(status):
            return with_arbiter
        votes = quorum["votes"]
        counts = f"{votes['total']} of {votes['expected']} votes, {votes['quorum']} needed."
        if not quorum["quorate"] and votes["total"] >= votes["quorum"]:  # for example, because the lease has expired
            counts = f"{quorum['reason']}."
        elif quorum["quorate"] and not store["writable"]:
            counts += " But files are read-only."
        outlook = self._outlook(status, options) if quorum["members"] else ""
        return f"{'Quorate' if quorum['quorate'] else 'Not quorate'}: {counts} {outlook}".rstrip()

    def _outlook(self, status: Status, options: QuorumOptions) -> str:
        if status["quorum"]["quorate"]:
            return "There is no other node." if len(options.votes) == 1 else describe_tolerance(status)
        standing = cluster_state(status, options)
        names = {node["id"]: node["name"] for node in status["nodes"]}
        key = (standing, options, tuple(names.items()))
        if self._known[0] != key:
            self._known = key, _describe_return(standing, options, lambda node: names.get(node, f"node {node}"))
        return self._known[1]


def _describe_return(standing: ClusterState, options: QuorumOptions, name_of: Callable[[int], str]) -> str:
    absent = sorted(node for node, votes in options.votes.items() if votes and node not in standing.votes)
    needed = _needed(standing, options, name_of)
    if not needed:
        return ""
    some = "" if needed == len(absent) else f"{number_word(needed).capitalize()} of "
    return f"{some}{join_names([name_of(node) for node in absent])} must return."


def _needed(standing: ClusterState, options: QuorumOptions, name_of: Callable[[int], str]) -> int:
    """Return the minimum number of absent nodes that must rejoin to restore quorum.

    Return 0 if the number is unknown, or if their return would not restore quorum.
    """
    if not _is_plain(options):
        small = len(options.votes) <= _MAX_SIMULATED
        return QuorumForecast(options, standing, name_of).nodes_needed_to_return() if small else 0
    total = sum(standing.votes.values())
    returning = sorted((votes for node, votes in options.votes.items() if node not in standing.votes), reverse=True)
    for count, votes in enumerate(returning, 1):
        total += votes
        if total >= standing.quorum:
            return count
    return 0


def _is_plain(options: QuorumOptions) -> bool:
    """Return True if quorum depends only on a fixed number of votes, so that no simulation is needed."""
    special = (options.two_node, options.waits_for_all, options.last_man_standing, options.auto_tie_breaker)
    return not (any(special) or options.tracks_expected or options.device or options.forced)

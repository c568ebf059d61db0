"""Explains which failures of a site, or of one or two nodes, the cluster would survive (quorum/what_if.py)."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import combinations, combinations_with_replacement
from typing import TYPE_CHECKING, TypedDict

from clusterd.admin.shared.active_config import load_active_config
from clusterd.client import Client, Failed
from clusterd.health.device_summary import missing_vote
from clusterd.health.may_fail import describe_obstacle, describe_sites, describe_tolerance, online_sites
from clusterd.health.verdict import cluster_state
from clusterd.text import is_asleep, is_missing, join_names, number_word, plural, printable
from quorum.options import QuorumOptions
from quorum.what_if import Outcome, QuorumForecast, VoterKind

if TYPE_CHECKING:
    from clusterd.control.responses.status import Status

_MAX_LISTED = 5
"""Clusters of up to this size get a row for each node and pair. In larger clusters, equivalent nodes share a row."""
_MAX_ROWS = 15
ARBITER = 0
"""Stands for the arbiter among the nodes that may fail."""
_LOST = "permanently lost, run: clusterctl recover"
_REMOVED = "To use this host again, run `clusterctl leave`, then `clusterctl join`"


class Half(TypedDict):
    """One half of a split. breaker: the node that breaks the tie. if_chosen: True if the device's vote suffices."""

    nodes: list[int]
    votes: int
    quorate: bool
    breaker: int | None
    if_chosen: bool


class Split(TypedDict):
    """The effect of a network split into two halves."""

    parts: list[Half]
    device_decides: bool


def explain_quorum(client: Client) -> QuorumReport:
    """Predict the effect of failures on quorum. Raises Failed if the node is in no ring yet."""
    status = client.status()
    if not status["quorum"]["members"]:
        raise Failed(f"{status['node']['name']} has not joined a ring yet", "try again in a few seconds")
    local = "Forced" in status["quorum"]["flags"]
    options = QuorumOptions(forced=True) if local else load_active_config(client, status["node"]["id"]).quorum
    return QuorumReport(status, options)


class QuorumReport:
    """Reports how node failures would affect quorum, as JSON data and as text.

    status: one node's reply to the `status` request.
    """

    def __init__(self, status: Status, options: QuorumOptions) -> None:
        self.status, self.verdict, self.options = status, status["quorum"], options
        self.names = {node["id"]: printable(node["name"]) for node in status["nodes"]}
        self.outlook = QuorumForecast(options, cluster_state(status, options), self.name)
        self.may_fail, self.in_turn = self.outlook.tolerated_failures(), self.outlook.tolerated_failures_in_turn()
        self.obstacle = printable(describe_obstacle(status)) if self.verdict["quorate"] else ""
        """The reason why the daemon tolerates fewer failures than the votes do; "" if it does not."""
        if self.obstacle:
            self.may_fail = self.in_turn = min(self.may_fail, status["tolerance"]["count"])
        self.offline = [node["id"] for node in status["nodes"] if is_missing(node)]
        self.removed = status["cluster"]["removed"]
        anywhere = [node["id"] for node in status["nodes"] if node["online"] and not node["site"]]
        sites = online_sites(status) if describe_sites(status) else {}
        self.sites = {name: sorted(nodes + anywhere) for name, nodes in sites.items()}
        """The members that may be lost with each site; empty if there is no prediction for sites."""

    # -- as data ---------------------------------------------------------------------------------------------

    def answer(self) -> dict[str, object]:
        """Return the answer for `--json`. Without quorum, `quorate_without` is null and `pairs` is empty."""
        members, quorate = self.outlook.members, self.verdict["quorate"]
        nodes = [
            {
                **{key: node[key] for key in ("id", "name", "votes", "online")},
                "quorate_without": self.survives([node["id"]]) if quorate and node["online"] else None,
            }
            for node in self.status["nodes"]
        ]
        pairs = [{"nodes": list(pair), "quorate_without": self.survives(pair)} for pair in combinations(members, 2)]
        return {
            "time": self.verdict["time"],
            "quorate": quorate,
            "reason": self.verdict["reason"],
            "votes": self.verdict["votes"],
            "may_fail": self.may_fail,
            "may_fail_in_turn": self.in_turn,
            "must_return": 0 if self.removed else self.outlook.nodes_needed_to_return(),
            "removed": self.removed,
            "nodes": nodes,
            "arbiter": {"quorate_without": self.survives([ARBITER])} if quorate and self.has_arbiter else None,
            "pairs": pairs if quorate else [],
            "sites": [
                {"name": name, "nodes": lost, "quorate_without": self.survives(lost)}
                for name, lost in self.sites.items()
            ],
            "split": self._split(),
            "options": self.describe_options(),
            "notes": self.notes(),
        }

    @property
    def has_arbiter(self) -> bool:
        """True if an arbiter votes for the members."""
        return self.outlook.standing.device and bool(self.options.device_address)

    @property
    def _needs_only_arbiter(self) -> bool:
        """True if the arbiter is unreachable, and its vote would make the current members quorate."""
        device = self.status["qdevice"]
        if device is None or device["state"] == "connected" or not self.options.device_address:
            return False
        return self.outlook.after_membership(self.outlook.members, device=True).quorate

    def survives(self, lost: Sequence[int]) -> bool:
        """Return True if the cluster keeps working after losing these nodes. `lost` may include ARBITER."""
        if site := next((name for name, nodes in self.sites.items() if nodes == sorted(lost)), None):
            return site in self.status["may_fail"]["sites"]
        if not set(self.outlook.members) - set(lost) or not self.after_loss(lost).quorate:
            return False
        if not self.obstacle:
            return True
        if len(lost) > 1:
            return len(lost) <= self.status["tolerance"]["count"]
        may_fail = self.status["may_fail"]
        return bool(may_fail["arbiter"]) if lost[0] == ARBITER else lost[0] in may_fail["nodes"]

    def after_loss(self, lost: Sequence[int]) -> Outcome:
        if ARBITER not in lost:
            return self.outlook.after_loss(lost)
        return self.outlook.after_membership([n for n in self.outlook.members if n not in lost], device=False)

    def _split(self) -> Split | None:
        """Return the effect of a split into two halves, or None for a single member or without quorum."""
        if len(self.outlook.members) < 2 or not self.verdict["quorate"]:
            return None
        device = self.outlook.standing.device
        parts: list[Half] = []
        for part in self.outlook.halves():
            then = self.outlook.after_membership(part, device=False)
            chosen = device and not then.quorate and self.outlook.after_membership(part, device=True).quorate
            parts.append(
                {
                    "nodes": list(part),
                    "votes": then.votes,
                    "quorate": then.quorate,
                    "breaker": then.breaker or None,
                    "if_chosen": chosen,
                }
            )
        return {"parts": parts, "device_decides": any(part["if_chosen"] for part in parts)}

    # -- as text ---------------------------------------------------------------------------------------------

    def summary(self) -> list[str]:
        """Describe how many nodes can fail now, and how many could fail if all were online."""
        if self.removed:
            by = printable(self.removed["by"])
            return [f"{by} removed this node from the cluster, which continues without it.", _REMOVED]
        if not self.verdict["quorate"]:
            needed = self.outlook.nodes_needed_to_return()
            if not needed or not self.offline:  # quorum was lost for another reason, such as an expired lease
                return []
            names = self._names(self.offline)
            if needed < len(self.offline):
                equal = len({self.outlook.options.votes[node] for node in self.offline}) == 1
                names = f"{'' if equal else 'at least '}{number_word(needed)} of {names}"
            if self._needs_only_arbiter:
                return [f"To regain quorum, {names} or the arbiter must return.", f"If all of them are {_LOST}"]
            return [f"To regain quorum, {names} must return.", f"If the missing nodes are {_LOST}"]
        if len(self.outlook.members) == 1:
            or_arbiter = " or the arbiter" if self.has_arbiter and not self.survives([ARBITER]) else ""
            return [f"This is the only online node. If it{or_arbiter} fails, quorum is lost."]
        if self.obstacle:
            return [printable(describe_tolerance(self.status))]
        lines = ["Quorum would be lost if any node failed."]
        if any(self.survives([node]) for node in self.outlook.members):
            lines = [f"Quorum would survive the loss of {_any(self.may_fail)}."]
        if self.has_arbiter:
            survives = self.survives([ARBITER])
            lines.append(f"{'It would also' if survives else 'It would not'} survive the loss of the arbiter.")
        if self.in_turn > self.may_fail:
            window = f"{self.options.last_man_standing_window:g} s"
            lines.append(
                f"If nodes fail at least {window} apart, it would survive the loss of {number_word(self.in_turn)}."
            )
        if self.offline:
            total = self.outlook.complete().tolerated_failures()
            are = "is" if len(self.offline) == 1 else "are"
            lines.append(
                f"{self._names(self.offline)} {are} offline; with all nodes online, {number_word(total)} could fail."
            )
        return lines

    def site_rows(self) -> list[tuple[str, list[int]]]:
        """Return the failures of sites in the form of `rows`, except one that would leave no member."""
        rows = [(f"site {printable(name)}", lost) for name, lost in self.sites.items()]
        return [row for row in rows if len(row[1]) < len(self.outlook.members)][:_MAX_ROWS]

    def sites_text(self) -> str:
        """Return the sentences about which site may fail, or "" if there is no prediction for sites."""
        counts_on_arbiter = self.has_arbiter and any(map(self.survives, self.sites.values()))
        return (
            printable(describe_sites(self.status)) + " This assumes that the arbiter is elsewhere." * counts_on_arbiter
        )

    def rows(self) -> list[tuple[str, list[int]]]:
        """Return the failure scenarios to display, each as (description, failed nodes).

        In large clusters, equivalent scenarios are merged into one row.
        """
        members = self.outlook.members
        if self.obstacle and len(members) > _MAX_LISTED:  # nodes with equal votes are not equivalent then
            return [(self.name(node), [node]) for node in members][:_MAX_ROWS]
        if len(members) <= _MAX_LISTED:
            voters = [*members, *([ARBITER] if self.has_arbiter else [])]
            pairs = [list(pair) for pair in combinations(voters, 2) if set(members) - set(pair)]
            lost = [[voter] for voter in voters if set(members) - {voter}] + pairs
            return [(" and ".join(map(self.name, one)), one) for one in lost]
        kinds: dict[VoterKind, list[int]] = {}
        for node in members:
            kinds.setdefault(self.outlook.kind(node), []).append(node)
        order = sorted(kinds, reverse=True)
        rows = [(self._describe(kinds, one), kinds[one][:1]) for one in order]
        for one, other in combinations_with_replacement(order, 2):
            if one != other:
                rows.append((self._describe(kinds, one, other), [kinds[one][0], kinds[other][0]]))
            elif len(kinds[one]) > 1:
                rows.append((self._describe(kinds, one, one), kinds[one][:2]))
        if self.has_arbiter:
            rows.insert(0, (self.name(ARBITER), [ARBITER]))
        return rows[:_MAX_ROWS]

    def _describe(self, kinds: dict[VoterKind, list[int]], one: VoterKind, other: VoterKind | None = None) -> str:
        """Return a label for one or two failed members, such as `any node`, `n1 and another` or `two with 3 votes`."""
        if len(kinds) == 1:
            return "any node" if other is None else "any two"
        if other == one:
            return f"two with {plural(one[0], 'vote')}" if self._votes_differ else "any two others"
        if other is not None:
            is_any = len(kinds[other]) > 1 and not self._votes_differ
            return f"{self._describe(kinds, one)} and {'another' if is_any else self._describe(kinds, other)}"
        if len(kinds[one]) == 1:
            return self.name(kinds[one][0])
        return f"one with {plural(one[0], 'vote')}" if self._votes_differ else "any other"

    @property
    def _votes_differ(self) -> bool:
        return len(set(self.outlook.standing.votes.values())) > 1

    def split_text(self) -> str:
        split = self._split()
        if split is None:
            return ""
        one, other = split["parts"]
        parts = " | ".join(self._names(part["nodes"], ", ") for part in (one, other))
        start = f"If the network splits in two ({parts}), "
        quorate = [part for part in (one, other) if part["quorate"]]
        if len(quorate) == 2:
            return f"{start}both partitions continue independently (split brain). Use fencing to stop one of them."
        if quorate:
            reason = f", because {self.name(quorate[0]['breaker'])} breaks the tie" if quorate[0]["breaker"] else ""
            verb = "continues" if len(quorate[0]["nodes"]) == 1 else "continue"
            return f"{start}{self._names(quorate[0]['nodes'])} {verb}{reason}."
        if split["device_decides"]:
            chooser = "arbiter" if self.options.device_address else "quorum device"
            return f"{start}the partition chosen by the {chooser} continues."
        return f"{start}neither partition has a majority, and all nodes lose quorum."

    def describe_options(self) -> list[str]:
        """Return an explanation of each active option in the quorum section."""
        options = self.options
        breaker = self.name(self.outlook.breaker) if self.outlook.breaker else "the deciding node"
        explanations = (
            (options.forced, "local mode: this node is quorate on its own, regardless of the others"),
            (options.expected_votes, f"expected_votes: {options.expected_votes}, instead of the sum of all votes"),
            (options.two_node, "two_node: each node may continue alone; after a network split, both do (split brain)"),
            (
                options.waits_for_all,
                "wait_for_all: after a full shutdown or a loss of quorum, the cluster waits until all nodes are online",
            ),
            (
                options.last_man_standing,
                f"last_man_standing: {options.last_man_standing_window:g} s after a failure, only the votes of the "
                "remaining nodes are expected",
            ),
            (options.auto_tie_breaker, f"auto_tie_breaker: of two equal halves, the one with {breaker} continues"),
            (options.allow_downscale, "allow_downscale: nodes that were stopped cleanly are no longer expected"),
            (
                options.tracks_expected and not options.allow_downscale,
                "expected_votes_tracking: the expected votes never decrease",
            ),
            (options.device, f"device: {self._device} has {plural(options.votes_of_device, 'vote')}"),
        )
        return [text for active, text in explanations if active]

    def notes(self) -> list[str]:
        """Return advice that depends on the number of nodes and the active options."""
        options, listed = self.options, len(self.status["nodes"])
        notes: list[str] = []
        if options.forced:
            return notes
        if not self.outlook.fits:
            notes.append("the votes alone do not explain the current state, so these predictions may be wrong")
        if asleep := [node["id"] for node in self.status["nodes"] if is_asleep(node)]:
            notes.append(f"sleeping nodes have no vote until they wake: {self._names(asleep)}")
        elif listed == 1:
            notes.append("a single node has no failover; high availability requires three nodes, or two and an arbiter")
        elif listed == 2 and not options.device and not options.two_node:
            more = "to set one up, see clusterctl arbiter setup --help"
            notes.append(
                f"two nodes cannot tolerate a failure; high availability requires three nodes or an arbiter ({more})"
            )
        elif listed % 2 == 0 and listed > 2 and not (options.device or options.auto_tie_breaker or self._votes_differ):
            even = f"{number_word(listed)} nodes tolerate no more failures than {number_word(listed - 1)}"
            notes.append(f"{even}; with another node or an arbiter, one more could fail")
        if options.votes_of_device and not self.outlook.standing.device:
            reason = missing_vote(self.status, device) if (device := self.status["qdevice"]) else ""
            notes.append(f"{self._device} does not vote for these nodes{': ' if reason else ''}{reason}")
        if self.outlook.standing.cut_off:
            names = self._names(sorted(self.outlook.standing.cut_off))
            notes.append(f"{names} cannot reach the arbiter, and can only use its vote together with another node")
        return notes

    @property
    def _device(self) -> str:
        return "the arbiter" if self.options.device_address else "a quorum device without an arbiter"

    def name(self, node: int) -> str:
        return "the arbiter" if node == ARBITER else self.names.get(node, f"node {node}")

    def _names(self, nodes: Iterable[int], last: str = " and ") -> str:
        return join_names([self.name(node) for node in nodes], last)


def _any(count: int) -> str:
    if count == 0:
        return "some nodes, but not of others"
    return "any one node" if count == 1 else f"any {number_word(count)} nodes at once"

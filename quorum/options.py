"""Represents the quorum section of corosync.conf, and rejects invalid combinations of its keys.

Source: votequorum(5). Deliberate differences:
- Where votequorum only logs a message and disables an option, clusterd reports a configuration error.
- two_node requires exactly two nodes in the nodelist.
- A quorum device may be configured for a single node, because nodes can be added and removed while the device remains.
- Vote counts do not wrap around, and their sum is limited. votequorum stores the threshold in eight bits, so with more
  than 255 votes, two partitions can be quorate at once.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from transport.config import DEFAULT_TOKEN
from transport.ids import MAX_NODE_ID, MAX_RING_MEMBERS, NodeId

MAX_VOTES = 1_000_000
"""Limit on expected votes and on the sum of all votes, including the device's."""


@dataclass(frozen=True, slots=True, kw_only=True)
class QuorumOptions:
    """The quorum section of corosync.conf, the nodes' votes, and the token timeout. Times are in seconds.

    votes:               the quorum_votes of every node in the nodelist, by node id.
    expected_votes:      0 if not set. The default is the sum of the nodes' votes and the device's votes.
    wait_for_all:        None if not set. The default is the value of two_node.
    auto_tie_breaker:    "" (off), "lowest", "highest", or the node ids in order of preference.
    device:              True if a quorum device is configured.
    device_address:      HOST:PORT of the device's arbiter, or "" if it has none.
    device_votes:        None if not set. The default is the number of nodes minus one.
    device_timeout:      how long the device's vote lasts without a new report from the device.
    device_sync_timeout: how long the synchronization barrier waits for the device's vote after a membership change.
    master_wins:         True if a member with the device's vote makes its whole partition quorate.
    forced:              True if only this node's vote counts (`clusterd --local`). This is not a key of corosync.conf.
    t_excl:              the minimum time between a node's last answer and its exclusion from the ring. The quorum lease
                         lasts 0.8 times as long.
    """

    votes: Mapping[NodeId, int] = field(default_factory=dict)
    expected_votes: int = 0
    two_node: bool = False
    wait_for_all: bool | None = None
    last_man_standing: bool = False
    last_man_standing_window: float = 10.0
    auto_tie_breaker: str | tuple[NodeId, ...] = ""
    allow_downscale: bool = False
    expected_votes_tracking: bool = False
    device: bool = False
    device_address: str = ""
    device_votes: int | None = None
    device_timeout: float = 10.0
    device_sync_timeout: float = 30.0
    master_wins: bool = False
    forced: bool = False
    t_excl: float = DEFAULT_TOKEN

    @property
    def waits_for_all(self) -> bool:
        """The effective value of wait_for_all: if the key is not set, two_node implies it."""
        return self.two_node if self.wait_for_all is None else self.wait_for_all

    @property
    def tracks_expected(self) -> bool:
        """The effective value of expected_votes_tracking: allow_downscale implies it."""
        return self.expected_votes_tracking or self.allow_downscale

    @property
    def votes_of_device(self) -> int:
        """The device's votes, or 0 if there is no device."""
        if not self.device:
            return 0
        return len(self.votes) - 1 if self.device_votes is None else self.device_votes

    @property
    def configured_expected(self) -> int:
        """The value of expected_votes if that key is set; otherwise, the sum of all votes."""
        return self.expected_votes or sum(self.votes.values()) + self.votes_of_device


def configured_expected(options: QuorumOptions, newcomer: NodeId) -> int:
    """Return expected_votes if it is set; otherwise, the sum of all votes except those of the node `newcomer`."""
    if options.expected_votes:
        return options.expected_votes
    return options.configured_expected - options.votes.get(newcomer, 0)


def runtime_options(old: QuorumOptions, new: QuorumOptions, waits_for_all: bool) -> QuorumOptions:
    """Return the `new` options, except that keys that take effect only at startup keep their `old` values."""
    return replace(
        new,
        wait_for_all=waits_for_all,
        last_man_standing=old.last_man_standing,
        last_man_standing_window=old.last_man_standing_window,
        auto_tie_breaker=old.auto_tie_breaker,
        allow_downscale=old.allow_downscale,
        expected_votes_tracking=old.expected_votes_tracking,
    )


def check(options: QuorumOptions) -> list[tuple[str, str]]:
    """Return the errors in `options` as (key, message) pairs.

    Each key names the offending setting in the quorum section. It is "" if no single setting there is at fault.
    """
    parts = (_numbers, _unreachable, _two_node, _tie_breaker, _device, _window)
    return [found for part in parts for found in part(options)]


def _numbers(options: QuorumOptions) -> list[tuple[str, str]]:
    found: list[tuple[str, str]] = []
    if not options.votes and not options.expected_votes:
        found.append(("", "nodelist or quorum.expected_votes must be configured"))
    elif options.configured_expected < 1:
        found.append(("", "no node has a vote: set quorum_votes to 1 or more for at least one node"))
    if len(options.votes) > MAX_RING_MEMBERS:
        found.append(("", f"the nodelist has {len(options.votes)} nodes, but the maximum is {MAX_RING_MEMBERS}"))
    found += [
        ("", f"node id {node} is not between 1 and {MAX_NODE_ID}")
        for node in sorted(options.votes)
        if not 1 <= node <= MAX_NODE_ID
    ]
    found += [
        ("", f"quorum_votes of node {node} is {votes}, but must be at least 0")
        for node, votes in sorted(options.votes.items())
        if votes < 0
    ]
    largest = max(options.configured_expected, sum(options.votes.values()) + options.votes_of_device)
    if largest > MAX_VOTES:
        found.append(("expected_votes", f"the total of {largest} votes exceeds the maximum of {MAX_VOTES}"))
    if options.expected_votes < 0:
        found.append(("expected_votes", f"expected_votes is {options.expected_votes}, but must be at least 1"))
    if options.t_excl <= 0:
        found.append(("", f"the token timeout is {options.t_excl} s, but must be greater than 0"))
    return found


def _unreachable(options: QuorumOptions) -> list[tuple[str, str]]:
    """Reject a value of expected_votes so high that all nodes and the device together could not reach quorum.

    With such a configuration, no node could become quorate again after a full cluster shutdown. votequorum accepts
    it and waits forever.
    """
    expected, total = options.expected_votes, sum(options.votes.values()) + options.votes_of_device
    if not options.votes or expected <= total:
        return []
    have = f"but all nodes {'and the device ' if options.device else ''}together have {total}"
    needed = 1 if options.two_node else (expected + 1) // 2 if options.auto_tie_breaker else expected // 2 + 1
    if options.waits_for_all:
        return [("expected_votes", f"wait_for_all waits for {expected} votes (expected_votes), {have}")]
    if needed > total:
        return [("expected_votes", f"with expected_votes {expected}, quorum needs {needed} votes, {have}")]
    return []


def _two_node(options: QuorumOptions) -> list[tuple[str, str]]:
    if not options.two_node:
        return []
    found = []
    if len(options.votes) != 2:
        found.append(("two_node", f"two_node needs exactly two nodes in the nodelist, which has {len(options.votes)}"))
    if options.device:
        found.append(("two_node", "two_node and a quorum device cannot be configured at the same time"))
    if options.auto_tie_breaker:
        found.append(("two_node", "two_node and auto_tie_breaker cannot be configured at the same time"))
    return found


def _tie_breaker(options: QuorumOptions) -> list[tuple[str, str]]:
    breaker = options.auto_tie_breaker
    if not breaker:
        return []
    found = []
    if isinstance(breaker, str):
        if breaker not in ("lowest", "highest"):
            words = f'auto_tie_breaker_node must be lowest, highest or a list of node ids, not "{breaker}"'
            found.append(("auto_tie_breaker_node", words))
    else:
        found += [
            ("auto_tie_breaker_node", f"auto_tie_breaker_node: node id {node} is not between 1 and {MAX_NODE_ID}")
            for node in breaker
            if not 1 <= node <= MAX_NODE_ID
        ]
    if sum(options.votes.values()) % 2 and not options.waits_for_all:
        words = "auto_tie_breaker with last_man_standing" if options.last_man_standing else "auto_tie_breaker"
        found.append(("auto_tie_breaker", f"{words} requires wait_for_all: 1 if the total number of votes is odd"))
    return found


def _device(options: QuorumOptions) -> list[tuple[str, str]]:
    if not options.device:
        return []
    found = [
        (key, f"quorum.device is not compatible with {key}")
        for key in ("last_man_standing", "auto_tie_breaker", "allow_downscale")
        if getattr(options, key)
    ]
    if options.device_votes is None:
        if options.expected_votes:
            found.append(("device", "quorum.device.votes must be set if quorum.expected_votes is set"))
        elif any(votes != 1 for votes in options.votes.values()):
            found.append(("device", "quorum.device.votes must be set unless every node has exactly one vote"))
    elif options.device_votes < 0:
        found.append(("device", f"quorum.device.votes is {options.device_votes}, but must be at least 0"))
    if options.configured_expected - options.votes_of_device < (2 if options.expected_votes else 1):
        found.append(("device", "quorum.device.votes is too high or expected_votes is too low"))
    if options.device_timeout <= 0 or options.device_sync_timeout <= 0:
        found.append(("device", "quorum.device.timeout and quorum.device.sync_timeout must be greater than 0"))
    return found


def _window(options: QuorumOptions) -> list[tuple[str, str]]:
    if not options.last_man_standing:
        return []
    heavy = sorted(node for node, votes in options.votes.items() if votes > 1)
    found = []
    if heavy:
        names = ", ".join(map(str, heavy))
        found.append(("last_man_standing", f"last_man_standing allows one vote per node, but these have more: {names}"))
    if options.last_man_standing_window < 0:
        found.append(("last_man_standing_window", "last_man_standing_window must be at least 0"))
    return found

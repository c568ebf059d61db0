"""Defines the types of the responses and events that handlers return and that clients and `--json` show.

This is version 1 of the API contract: fields may be added, but names, types and meanings never change. Durations are
seconds as floats, `time` is Unix time, and an unknown value is None. Ids are ints, lists are sorted by id, and ring ids
have the form "REP.SEQHEX".
"""

from __future__ import annotations

from typing import Any, Literal, NotRequired, Required

from typing_extensions import TypedDict  # pydantic requires this TypedDict before Python 3.12

from clusterd.control.responses.device import QuorumDevice


class Votes(TypedDict):
    expected: int
    highest: int
    total: int
    quorum: int


class Quorum(TypedDict):
    """This node's quorum state, and the reason for it.

    flags:   the active votequorum flags, in votequorum's order.
    reason:  why the node is or is not quorate, in one sentence.
    lease_s: seconds for which this result remains valid.
    """

    time: float
    node_id: int
    ring_id: str | None
    quorate: bool
    members: list[int]
    votes: Votes
    flags: list[str]
    reason: str
    lease_s: float


class Node(TypedDict):
    """A configured node, whether or not it is a member.

    lag:        the number of messages that the node may not have received yet; None if it is not a member.
    held_until: for a node that is kept out after repeated failures, the Unix time at which it may rejoin. It must stay
                reachable until then. None for other nodes.
    reason:     why the node may not rejoin yet; None if it is not being kept out.
    level:      the highest store level (cfs/limits.py) that the member supports; None if unknown.
    qdevice:    the `Qdevice` column of corosync-quorumtool, such as A,V,NMW; None if no quorum device is configured or
                the node is not a member.
    gives_way:  why a running node has stepped down, or None. The value is `disk_failed`, or `disk_recovering` if
                the disk works again but has not done so for long enough.
    mode:       `sleeping` from the start of `node sleep` until the node has its votes back, so it may be online.
                Otherwise `maintenance` or `active`.
    site:       the name of the node's site; None if it has none.
    too_slow:   True if the node answers, but is not a member because the network is too slow for the timeouts.
    """

    id: int
    name: str
    votes: int
    online: bool
    local: bool
    addresses: list[str]
    lag: int | None
    site: str | None
    held_until: float | None
    reason: str | None
    level: int | None
    qdevice: str | None
    gives_way: Literal["disk_failed", "disk_recovering"] | None
    mode: Literal["active", "maintenance", "sleeping"]
    too_slow: bool


class Nodes(TypedDict):
    nodes: list[Node]


class NodeInfo(TypedDict):
    id: int
    name: str
    pid: int
    version: str
    uptime_s: float


class RemovedInfo(TypedDict):
    """The removal of this node from its cluster.

    by: the name of the node that carried out the removal.
    """

    time: float
    by: str


class Trial(TypedDict):
    """A configuration change that has not yet been confirmed by all nodes.

    until:   Unix time by which all nodes must confirm the change. Otherwise, it is rolled back.
    missing: one sentence for each missing confirmation.
    changed: the settings that the change affects; empty if this node has since restarted.
    stays:   present if the change works on all nodes and only a disk write is pending. It will not be rolled back.
    """

    until: float
    missing: list[str]
    changed: list[str]
    stays: NotRequired[bool]


class LastTrial(TypedDict):
    """The outcome of the most recent configuration change that required confirmation.

    time:      Unix time at which the change was confirmed or rolled back.
    confirmed: False if another configuration is active instead, normally the previous one.
    reasons:   one sentence for each confirmation that was missing; empty if a user rolled the change back.
    changed:   see Trial.
    """

    time: float
    config_version: int
    confirmed: bool
    reasons: list[str]
    changed: list[str]


class ClusterInfo(TypedDict):
    """This node's cluster.

    standalone: True if this host is not in a cluster.
    joining:    True while this host's join can still be rolled back.
    removed:    details of this node's removal from the cluster; None unless another node has reported such a removal.
    trial:      the configuration change that awaits confirmation; None if there is none.
    last_trial: the outcome of the last such change; None if there has been none since this node started.
    firewall:   whether the nodes open their firewalls for each other.
    terminal:   whether administrators can open terminals on the nodes in the web interface.
    fencing:    the fencing programs, such as Pacemaker, that are connected to any member.
    """

    name: str
    config_version: int
    transport: str
    secure_auth: bool
    standalone: bool
    joining: bool
    removed: RemovedInfo | None
    trial: Trial | None
    last_trial: LastTrial | None
    firewall: bool
    terminal: bool
    fencing: list[str]


class RingInfo(TypedDict):
    """The Totem ring.

    route:       the members in the order in which the token passes them.
    detection_s:  the maximum time from a node's failure to the new membership, given the active timeouts.
    token_s:      the time for which a silent node stays a member.
    token_reason: why it has this value, as a phrase.
    """

    id: str | None
    phase: str
    members: list[int]
    route: list[int]
    detection_s: float
    token_s: float
    token_reason: str


class Verification(TypedDict):
    """The result of reading this node's store back from disk.

    time:     Unix time.
    damage:   what was wrong with the files; None if nothing was.
    repaired: whether damaged files have been replaced, without any loss.
    """

    time: float
    damage: str | None
    repaired: bool


class StoreInfo(TypedDict):
    """The state of this node's copy of the replicated files.

    state:        `synced`, `syncing`, `damaged` or `disk_error`.
    reason:       why writes are refused; "" if they are accepted.
    kind:         how the store's current epoch began. `majority`: with a majority of the nodes that hold the data.
                  `narrow` (degraded): with quorum, but without that majority. `forced`: in local mode.
    held_only_by: the nodes that have the writes made in a degraded or forced epoch.
    received:     bytes received so far in a state transfer; None if no transfer is running.
    alarm:        whether two histories conflict and an operator must choose one.
    level:        the store level in use (cfs/limits.py).
    verified:     the result of the last check of the store's files on disk; None if they have not been checked yet.
    copies:       the number of members that store each write; 0 while nothing can be written.
    max_entries, max_bytes: the limits of `entries` and `bytes`.
    """

    state: str
    writable: bool
    revision: int
    digest: str
    entries: int
    bytes: int
    durable_revision: int
    durable_on: list[int]
    durability: str
    reason: str
    kind: str | None
    held_only_by: list[int]
    received: int | None
    alarm: bool
    level: int
    verified: Verification | None
    copies: int
    max_entries: int
    max_bytes: int


class SocketCounts(TypedDict):
    """Counters for the local socket since the daemon started.

    turned_away: connections refused because there were already too many.
    garbage:     connections closed because of invalid bytes.
    slow:        connections and subscriptions closed because the client did not read.
    bugs:        operations that failed with an internal error.
    """

    accepted: int
    turned_away: int
    garbage: int
    slow: int
    bugs: int


class LoopInfo(TypedDict):
    """The delays of the event loop since the daemon started.

    late:     how often the ring's timer fired more than `limit_s` late.
    late_s:   the sum of these delays.
    waited_s: time during which the process was ready to run but had to wait for a CPU.
    """

    limit_s: float
    late: int
    late_s: float
    late_longest_s: float
    waited_s: float


class Problem(TypedDict):
    """Something in the cluster that needs attention.

    node:  the id of the node that has the problem; None if it concerns several nodes.
    text:  one sentence without a period.
    fix:   the command or action that helps; None if there is none.
    check: the `clusterctl doctor` check that reports the problem.
    code:  a machine-readable code for the kind of problem. Texts change between versions; codes do not.
    since: Unix time at which the problem began.
    guest: the guest that has the problem, if any.
    cause: the last part of `text`, present if several nodes can have the same cause. Their problems are then merged.
    """

    severity: Literal["error", "warning"]
    node: int | None
    text: str
    fix: str | None
    check: str
    code: str
    since: float
    guest: NotRequired[int]
    cause: NotRequired[str]


class MayFail(TypedDict):
    """The machines whose failure the cluster can survive: if any one of them fails, it still accepts writes.

    nodes:   the ids of the online nodes for which this is true.
    arbiter: whether this is true for the arbiter; None if there is no arbiter.
    sites:   the sites for which this is true, with all their online nodes at once.
    """

    nodes: list[int]
    arbiter: bool | None
    sites: list[str]


class ToleranceInfo(TypedDict):
    """The number of failures that the cluster can survive while still accepting writes.

    count:    how many nodes can fail at once, in any combination. A voting arbiter counts as a node.
    obstacle: what limits `count`: `votes`, or another key from clusterd/node/tolerance.py.
    concerns: the ids of the nodes that cause this limit, if it is due to specific nodes.
    """

    count: int
    obstacle: str
    concerns: list[int]


class Status(TypedDict):
    """The complete status of a node.

    verdict:  a summary: whether the cluster is quorate, and which failures it can survive.
    problems: the problems of the whole cluster, as far as this node knows, worst first.
    build:    whether the daemon's cores are compiled or interpreted.
    qdevice:  the quorum device; None if none is configured.
    socket:   added by the operation `status`; omitted by `NodeViews.status`.
    """

    contract: int
    time: float
    node: NodeInfo
    cluster: ClusterInfo
    ring: RingInfo
    quorum: Quorum
    nodes: list[Node]
    store: StoreInfo
    verdict: str
    may_fail: MayFail
    tolerance: ToleranceInfo
    problems: list[Problem]
    qdevice: QuorumDevice | None
    socket: NotRequired[SocketCounts]
    loop: LoopInfo
    build: Literal["compiled", "interpreted"]


class Link(TypedDict):
    """One path to a peer. Counters start at 0 when the daemon starts.

    active: whether this path is currently used for data.
    loss:   fraction of packets lost, from 0 to 1.
    since:  Unix time when the current state began.
    reason_code: the kind of `reason`, for programs (docs/reference/problem-codes.md).
    """

    peer: int
    name: str
    link: int
    local: str
    remote: str
    state: str  # up, down or disabled
    active: bool
    priority: int
    latency_s: float | None
    jitter_s: float | None
    loss: float | None
    mtu: int | None
    since: float
    reason: str | None
    reason_code: str | None
    tx_packets: int
    rx_packets: int
    tx_bytes: int
    rx_bytes: int


class Dropped(TypedDict):
    not_authentic: int
    replayed: int
    malformed: int
    unknown_sender: int


class Links(TypedDict):
    links: list[Link]
    dropped: Dropped


class Event(TypedDict):
    time: float
    node_id: int
    type: Literal["membership", "quorum", "link", "store", "config"]
    message: str
    data: dict[str, object]


class PastEvents(TypedDict):
    """The latest events, oldest first."""

    events: list[Event]


class GroupChange(TypedDict):
    """A membership change in a closed process group.

    members:      the members after the change, each as (node, pid).
    joined, left: the processes that joined or left, each as (node, pid, reason).

    The reason is `join`, `leave` or one of these:
    procdown: the process exited or was too slow.
    nodedown: the process's node is unreachable.
    nodeup:   the process was already in the group when its node joined the cluster.
    """

    members: list[tuple[int, int]]
    joined: list[tuple[int, int, str]]
    left: list[tuple[int, int, str]]


class GroupEvent(TypedDict):
    """An event in a process group. All members receive the same messages and membership changes in the same order.

    messages: the messages that precede `change`, each as (node, pid, data). Clients receive each one as a list.
    change:   the membership change; None if the event consists only of messages.
    """

    messages: list[tuple[int, int, bytes]]
    change: GroupChange | None


class Sent(TypedDict):
    """The result of sending messages to a process group.

    sent: the number of messages that the ring has accepted.
    """

    sent: int


class StatusValue(TypedDict):
    """A node's status value.

    version: a counter that increases whenever any of the node's values changes. Versions cannot be compared across
             restarts of this daemon. It is 0 for metrics.
    time:    when this node received the value.
    """

    node: str
    key: str
    version: int
    time: float
    data: bytes


class StatusValues(TypedDict):
    """The status values of all nodes that have set a key, sorted by node id."""

    values: list[StatusValue]


class ValueSet(TypedDict):
    key: str
    size: int


class LogEntry(TypedDict):
    """One cluster log entry.

    number:   unique and increasing within each node's entries.
    kind:     derived from the tag: membership, quorum, link, store, admin or program (clusterd/control/log_kinds.py).
    priority: 0 emergency to 7 debug.
    """

    node: str
    number: int
    time: float
    user: str
    tag: str
    pid: int
    priority: int
    text: str
    kind: str


class ClusterLog(TypedDict):
    """The cluster log's entries, newest first."""

    entries: list[LogEntry]


class LogWritten(TypedDict):
    time: float


class Metric(TypedDict):
    """A metric for a node, guest or storage.

    text: values separated by colons (docs/reference/python-client.md lists those of `pve2-node/NODE`).
    time: when the metric arrived.
    """

    node: str
    key: str
    time: float
    text: str


class Metrics(TypedDict):
    metrics: list[Metric]


class Special(TypedDict):
    """The current content of a special file."""

    name: str
    text: str


class Debug(TypedDict):
    debug: bool


class LeasePlace(TypedDict):
    """The holder of a lease, or a waiting client.

    since: when the client received the lease or started waiting for it.
    token: the lease's token; None while waiting.
    """

    node: int
    node_name: str
    since: float
    token: int | None
    text: str


class LeaseRow(TypedDict):
    """A lease that is currently held.

    waiting: the waiting clients, in the order in which they will receive the lease.
    """

    name: str
    holder: LeasePlace
    waiting: list[LeasePlace]


class LeaseReleased(TypedDict):
    """The state of a lease just before it was released.

    holder: the previous holder; None if this release request had already been carried out.
    """

    name: str
    holder: LeasePlace | None
    waiting: list[LeasePlace]


class Leases(TypedDict):
    leases: list[LeaseRow]


class LeaseEvent(TypedDict, total=False):
    """A lease event. An event with state `lost` or `refused` is always the last one.

    before: the number of clients ahead in the queue, if the state is `waiting`.
    token:  the lease's token, if the state is `held`.
    reason: why the lease was lost, if the state is `lost`.
    error:  the error object, as in an error response, if the state is `refused`.
    """

    state: Required[Literal["waiting", "held", "lost", "refused"]]
    before: int
    token: int
    reason: str
    error: dict[str, Any]


class Pong(TypedDict):
    """The response to a ping.

    log_index: the current position in the replicated log. New operations get a higher index.
    """

    contract: int
    version: str
    log_index: int


Cut = TypedDict("Cut", {"from": int, "to": int, "link": int})
"""Drops datagrams from one node to another on one link, but not in the opposite direction."""


class Delay(TypedDict):
    """Adds `round_trip_s` seconds to each round trip between two nodes, on all links. Id 0 stands for the arbiter."""

    nodes: list[int]
    round_trip_s: float


class Cuts(TypedDict):
    cuts: list[Cut]

"""Defines the transport's typed settings, which clusterd.config reads from corosync.conf.

All durations are in seconds. docs/reference/timing.md compares the defaults with corosync's.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from transport.ids import MAX_RING_MEMBERS, LinkId, NodeId

DEFAULT_TOKEN = 0.600
"""The default token timeout in seconds: how long a silent node remains a member. The duration of the quorum lease is
derived from this value."""
LONGEST_REST = 1 / 8
"""The longest time that an idle token may rest before it circulates again, as a fraction of the token timeout. A quorum
verdict is valid for only 0.8 of that timeout, so the token must circulate in time to renew it."""
LONGEST_PING_INTERVAL = 1 / 5
"""The longest interval between two pings, as a fraction of the token timeout. While the members wait for a lost token,
only pongs renew their verdicts. One ping may be skipped and the next one lost."""
MANY_NODES = 20
"""A cluster with more nodes pings at the longest interval by default, and at a constant rate. Every node pings every
other one, so late answers are usually caused by load, and additional pings would delay them further."""


@dataclass(frozen=True, slots=True)
class TotemConfig:
    """Timing and flow control settings for the ring.

    token:     the token timeout. The ring is re-formed if no token arrives for this long. An unresponsive node may be
               excluded from the ring only after the same amount of time (T_excl).
    consensus: how long a node waits for the reachable nodes to agree on a ring. The wait restarts whenever the node
               proposes a different membership.
    """

    token: float = DEFAULT_TOKEN
    token_retransmit: float = 0.100
    hold: float = 0.075  # longest rest of an idle token, at most LONGEST_REST * token
    join: float = 0.050  # initial interval between joins while gathering
    consensus: float = 0.720
    merge: float = 0.200  # interval between merge detection messages
    window_bytes: int = 1 << 20  # limit for all members together, per token rotation
    max_visit_bytes: int = 1 << 18  # limit for one member, per token visit
    queue_bytes: int = 8 << 20  # limit for messages not yet sent; exceeding it raises QueueFull
    max_message: int = 4 << 20  # largest size of a submitted message, in bytes


@dataclass(frozen=True, slots=True)
class LinkConfig:
    """The settings of one cluster link. A link has the same number on every node.

    priority:      0..255. The link with the highest priority is used first; ties go to the lowest link number.
    ping_interval: the time between two pings.
    ping_timeout:  a path is marked down if no ping is answered for ping_timeout + ping_interval.
    pong_count:    the number of consecutive pongs needed to mark a path up.
    """

    link: LinkId
    port: int
    priority: int = 1
    ping_interval: float = 0.072
    ping_timeout: float = 0.300
    pong_count: int = 2
    steady: bool = False
    """True if pings keep their interval, also while a path is down or its MTU is probed (see MANY_NODES)."""

    @property
    def rank(self) -> tuple[int, int]:
        """The sort key for links. The link with the lowest rank is used first."""
        return -self.priority, self.link


@dataclass(frozen=True, slots=True)
class NodeConfig:
    """A node in the node list.

    addresses: link -> IP address or host name.
    identity:  X25519 public key, 32 bytes.
    site:      the room or town that the node is in; "" if it is not known.
    """

    id: NodeId
    name: str
    addresses: dict[LinkId, str] = field(hash=False)
    votes: int = 1
    identity: bytes = b""
    site: str = ""


@dataclass(frozen=True, slots=True)
class TransportConfig:
    """A node's transport settings.

    link_mode: passive, active or rr.
    mtu_cap:   the upper limit of the path MTU search, as an IP packet size in bytes.
    """

    cluster_name: str
    me: NodeId
    nodes: dict[NodeId, NodeConfig] = field(hash=False)
    links: dict[LinkId, LinkConfig] = field(hash=False)
    totem: TotemConfig = TotemConfig()
    link_mode: str = "passive"
    mtu_cap: int = 9000

    @property
    def sites(self) -> dict[NodeId, str]:
        """The site of each node that has one."""
        return {node.id: node.site for node in self.nodes.values() if node.site}

    def __post_init__(self) -> None:
        if self.me not in self.nodes or len(self.nodes) > MAX_RING_MEMBERS:
            raise ValueError(
                f"invalid node list with {len(self.nodes)} nodes: "
                f"it must include this node ({self.me}) and have at most {MAX_RING_MEMBERS} nodes"
            )

"""Defines the response types for network measurements, as part of the API contract (see status.py)."""

from __future__ import annotations

from typing import Literal, NotRequired

from typing_extensions import TypedDict  # pydantic requires this TypedDict before Python 3.12


class ProbeTarget(TypedDict):
    """A measurement target.

    name:    shown to users.
    address: an IP address.
    link:    the link that the measuring node uses.
    """

    name: str
    address: str
    port: int
    link: int


class ProbeRow(TypedDict):
    """The measurements of one network path from this host.

    Times are round-trip times in seconds. Losses are fractions from 0 to 1.

    local:          this host's address on the link; None if it has none.
    state:          `measured`; `silent` or `refused` if there was no answer; `unmeasured` if no probe was sent.
    reason:         why the path was not measured; None if it was.
    sent, answered: the numbers of small packets sent and answered.
    latency_s:      the median round-trip time.
    mtu_there:      the size of the largest IP packet that reached the peer.
    mtu_back:       the size of the largest IP packet that arrived from the peer.
    mtu_wanted:     the largest size tried: the local interface's MTU, or the configured limit if that is lower.
    trains_there:   whether a batch of datagrams sent in one system call reached the peer. Cluster data is sent this
                    way, and packet filters see such a batch as one long packet. None if unknown.
    trains_back:    the same for datagrams from the peer.
    too_old:        present and True if the path was not measured because the peer, a reachable node,
                    did not answer the request to measure it.
    """

    name: str
    link: int
    local: str | None
    remote: str
    state: Literal["measured", "silent", "refused", "unmeasured"]
    reason: str | None
    sent: int
    answered: int
    latency_s: float | None
    latency_max_s: float | None
    jitter_s: float | None
    loss_there: float | None
    loss_back: float | None
    mtu_there: int | None
    mtu_back: int | None
    mtu_wanted: int
    too_old: NotRequired[bool]
    trains_there: bool | None
    trains_back: bool | None


class Probes(TypedDict):
    probes: list[ProbeRow]


class TooSlow(TypedDict):
    """Why the timeouts are too short for a joining host, and the change of corosync.conf that helps."""

    text: str
    remedy: str


class JoinProbes(Probes):
    """The paths to a joining host. too_slow: None unless it needs longer timeouts than the cluster can choose.

    token_s: the token timeout that will apply once it has joined. Absent if no path could be measured.
    """

    too_slow: TooSlow | None
    token_s: NotRequired[float]


class ProbeHeard(TypedDict):
    """A host that has measured its path to this host.

    heard: number of small packets received.
    loss:  fraction of packets lost, from 0 to 1.
    """

    link: int
    remote: str
    heard: int
    loss: float | None


class ProbesHeard(TypedDict):
    heard: list[ProbeHeard]


class Port(TypedDict):
    """The address at which this node receives datagrams on one link.

    local: the address and port, for example `10.0.0.1:5405`.
    """

    link: int
    local: str


class Ports(TypedDict):
    ports: list[Port]

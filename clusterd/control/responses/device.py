"""Defines the response about the quorum device. The rules of status.py also apply here."""

from __future__ import annotations

from typing import Literal, NotRequired

from typing_extensions import TypedDict  # pydantic requires this TypedDict before Python 3.12


class ArbiterRecord(TypedDict):
    """Identifies the record that the arbiter keeps on its disk about this cluster.

    origin:    the ring in which the cluster's history began.
    era, ring: a point in that history. In an even split, a partition gets the vote only if it has all later writes.
    """

    origin: str
    era: int
    ring: str


class WitnessInfo(TypedDict):
    """The arbiter's record of which nodes have the newest writes.

    holders: the nodes with the newest writes, if only half of the nodes accepted the last writes; otherwise empty.
    reason:  why the arbiter does not vote for this ring, as a key: no_holder, no_record, too_few, waiting, not_chosen,
             disk_failed, restarted, not_configured or unknown; None if it votes.
    wait_s:  seconds until the arbiter decides again by itself; 0.0 if it waits for an event.
    can_write:  whether the arbiter's disk works. It must write to disk before it votes for half of the nodes.
    has_record: whether the arbiter has a record of this cluster's history on disk. Without one, it never votes for
                half of the nodes. This field and `can_write` are None if unknown, as with arbiters of version 0.3.0.
    record:     identifies that record; None if there is none, or if it is unknown.
    Older daemons omit the last three fields.
    """

    holders: list[int]
    reason: str | None
    wait_s: float
    can_write: NotRequired[bool | None]
    has_record: NotRequired[bool | None]
    record: NotRequired[ArbiterRecord | None]


class QuorumDevice(TypedDict):
    """The quorum device, as this node sees it.

    host:         the arbiter's address; "" if none is configured, so that nobody casts the device's votes.
    address:      the IP address at which this node is connected to it, or None. Older daemons omit it.
    tie_breaker:  lowest, highest or a node id.
    state:        off: no arbiter is configured. refused: the arbiter is reachable but does not accept this node.
    votes:        the device's votes.
    casting:      whether the arbiter votes for this node's ring, and its votes count here.
    since:        Unix time of the last change of `state`.
    reason:       why there is no connection; "" if there is one.
    arbiter:      clusterd, or corosync for an arbiter that keeps no record; None while there is no connection.
    witness:      the arbiter's record; None if it has not reported one.
    heartbeat_s:  seconds between heartbeats. The vote ends after 1.5 heartbeats without an answer.
    round_trip_s: the round trip to the arbiter; None if it is not known.
    """

    host: str
    address: NotRequired[str | None]
    port: int
    algorithm: str
    tie_breaker: str
    state: Literal["connected", "connecting", "refused", "off"]
    votes: int
    casting: bool
    since: float
    reason: str
    arbiter: Literal["clusterd", "corosync"] | None
    witness: WitnessInfo | None
    heartbeat_s: float
    round_trip_s: float | None


class ArbiterPath(TypedDict):
    """The result of a member's attempt to connect to an arbiter.

    round_trip_s: the round-trip time; None if the attempt failed.
    reason:       why the attempt failed, otherwise "".
    """

    id: int
    name: str
    round_trip_s: float | None
    reason: str


class ArbiterPaths(TypedDict):
    nodes: list[ArbiterPath]


class DeviceStatus(TypedDict):
    """The state of the quorum device. qdevice: None if no quorum device is configured."""

    qdevice: QuorumDevice | None

"""Defines the response about the quorum device. The rules of status.py also apply here."""

from __future__ import annotations

from typing import Literal

from typing_extensions import TypedDict  # pydantic requires this TypedDict before Python 3.12


class ArbiterRecord(TypedDict):
    """Identifies the record that the arbiter keeps on its disk about this cluster.

    origin:    the id of the ring in which the cluster's write history began.
    era, ring: a position in that history. If the cluster splits in half, the arbiter votes only for a partition that
               has all writes made since that position.
    """

    origin: str
    era: int
    ring: str


class WitnessInfo(TypedDict):
    """The arbiter's record of which nodes have the newest writes.

    holders:    the nodes that have the newest writes. Empty unless only half of the nodes accepted those writes.
    reason:     why the arbiter does not vote for this ring; None if it does vote. One of no_holder, no_record, too_few,
                waiting, not_chosen, disk_failed, restarted, not_configured or unknown.
    wait_s:     seconds until the arbiter reevaluates its vote; 0.0 if it does so only after an event.
    can_write:  whether the arbiter's disk works. The arbiter must write to disk before it votes for half of the nodes.
    has_record: whether the arbiter has a record of this cluster's history on disk. Without one, it never votes for
                half of the nodes.
    record:     identifies that record; None if there is no record.

    The last three fields are None if unknown.
    """

    holders: list[int]
    reason: str | None
    wait_s: float
    can_write: bool | None
    has_record: bool | None
    record: ArbiterRecord | None


class QuorumDevice(TypedDict):
    """The state of the quorum device on this node.

    host:         the arbiter's address; "" if no arbiter is configured to cast the device's votes.
    address:      the arbiter's IP address in the current connection, or None.
    tie_breaker:  `lowest`, `highest` or a node id.
    state:        the connection state. `off` means that no arbiter is configured. `refused` means that the arbiter is
                  reachable but does not accept this node.
    votes:        the device's votes.
    casting:      whether the arbiter votes for this node's ring and this node counts those votes.
    since:        Unix time of the last change of `state`.
    reason:       why this node is not connected; "" if it is connected.
    arbiter:      the type of arbiter: `clusterd`, or `corosync`, which keeps no record. None while disconnected.
    witness:      the arbiter's record of the newest writes; None if the arbiter has not reported one.
    heartbeat_s:  seconds between heartbeats. The vote expires after 1.5 intervals without an answer.
    round_trip_s: the round-trip time to the arbiter; None if unknown.
    """

    host: str
    address: str | None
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
    """The state of the quorum device.

    qdevice: None if no quorum device is configured.
    """

    qdevice: QuorumDevice | None

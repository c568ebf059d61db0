"""Defines the response about the quorum device. The rules of status.py also apply here."""

from __future__ import annotations

from typing import Literal, NotRequired

from typing_extensions import TypedDict  # pydantic requires this TypedDict before Python 3.12


class ArbiterRecord(TypedDict):
    """Identifies the record on the arbiter's disk.

    origin:    the ring in which the cluster's history began.
    era, ring: half of the data gets the vote only if it has the writes since then.
    """

    origin: str
    era: int
    ring: str


class WitnessInfo(TypedDict):
    """The arbiter's record.

    holders: the nodes with the newest writes, if only half of the data could write last; otherwise empty.
    reason:  why the arbiter does not vote for this ring, as a key: no_holder, no_record, too_few, waiting, not_chosen,
             disk_failed, restarted, not_configured or unknown; None if it votes.
    wait_s:  seconds until the arbiter decides again by itself; 0.0 if it waits for an event.
    can_write:  whether the arbiter's disk works. Half of the nodes get its vote only after a write.
    has_record: whether it has a record of this cluster's history on its disk. Without one, they never get it.
                Both are None if they are unknown: arbiters of version 0.3.0 do not report them.
    record:     which record that is; None if there is none, or if that is unknown.

    Older daemons omit the last three.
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
    """A member's connection to an arbiter.

    round_trip_s: None if there is none.
    reason:       why there is none, otherwise "".
    """

    id: int
    name: str
    round_trip_s: float | None
    reason: str


class ArbiterPaths(TypedDict):
    nodes: list[ArbiterPath]


class DeviceStatus(TypedDict):
    """qdevice: None if no quorum device is configured."""

    qdevice: QuorumDevice | None

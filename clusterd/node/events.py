"""Defines the events that a node passes to the daemon: disk requests, files to write, outcomes and notifications."""

from __future__ import annotations

from dataclasses import dataclass

from cfs.events import Event as StoreEvent
from cfs.node_status.service import EntryLogged, ValueChanged
from clusterd.node.restored_snapshot import SnapshotRestored
from clusterd.node.stop_request import StopRequested
from clusterd.reconfig.active_config import ConfigApplied, KeysChanged, SelfRemoved
from clusterd.reconfig.agreement import ChangeConcluded
from clusterd.reconfig.events import AddressesChanged, TrialEnded, TrialStarted
from clusterd.records.removed_nodes import RemovalsChanged
from quorum.device.client_events import ShellRequest
from quorum.events import SaveState, Verdict
from transport.errors import ClusterError
from transport.events import ConfigurationChange, MergingChange, PathChange, PeerMessage, Persist, ProbeReceived
from transport.groups import GroupChange, GroupMessage
from transport.security.key_exchange import RemovalNotice


@dataclass(frozen=True, slots=True)
class GroupRoom:
    """Reports that local processes may send to their process groups again, after `Node.group_room` returned 0."""


@dataclass(frozen=True, slots=True)
class LeaseUpdate:
    """An event that reports the state of a process's request for a lease.

    number:  the request number that was passed to `Node.request_lease`.
    before:  how many requests are ahead in the queue. 0 if the process holds the lease; None if the request has ended.
    token:   the fencing token if the process holds the lease; otherwise 0.
    lost:    why the lease was lost; "" if it was not.
    refused: why the request was refused; None if it was not.
    """

    number: int
    before: int | None
    token: int = 0
    lost: str = ""
    refused: ClusterError | None = None


@dataclass(frozen=True, slots=True)
class PowerOff:
    """Requests that this node's host powers off. The node keeps running until the host stops its daemon.

    reason: a sentence for the log.
    """

    reason: str


@dataclass(frozen=True, slots=True)
class ShutdownProgress:
    """Reports that a shutdown of the cluster has advanced, or has lasted another second (shutdown.py)."""


NodeEvent = (
    StoreEvent
    | SaveState
    | Verdict
    | Persist
    | ConfigurationChange
    | PathChange
    | MergingChange
    | GroupChange
    | GroupMessage
    | GroupRoom
    | ConfigApplied
    | KeysChanged
    | SelfRemoved
    | RemovalsChanged
    | RemovalNotice
    | ChangeConcluded
    | SnapshotRestored
    | StopRequested
    | PowerOff
    | ShutdownProgress
    | TrialStarted
    | TrialEnded
    | AddressesChanged
    | ValueChanged
    | EntryLogged
    | LeaseUpdate
    | ShellRequest
    | PeerMessage
    | ProbeReceived
)

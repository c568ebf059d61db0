"""Groups the parts of a node that configuration and key changes affect."""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass, field

from cfs.node_status.service import NodeStatus
from cfs.replica import Replica
from clusterd.reconfig.active_config import ActiveConfig
from clusterd.reconfig.events import ReconfigEvent
from quorum.votequorum import Votequorum
from transport.core import Entropy, Log
from transport.endpoint import Endpoint
from transport.ids import NodeId
from transport.service import Multicast


@dataclass(slots=True)
class NodeContext:
    """Holds the objects that the modules in clusterd/reconfig/ share.

    transport/totem/context.py serves the same purpose for the ring.

    me:            this node's id.
    active_config: holds the active configuration and checks proposed ones.
    events:        messages for the ring and events for the daemon, in order.
    """

    me: NodeId
    endpoint: Endpoint
    votequorum: Votequorum
    replica: Replica
    node_status: NodeStatus
    active_config: ActiveConfig
    entropy: Entropy
    log: Log
    events: deque[Multicast | ReconfigEvent] = field(default_factory=deque)

"""Builds a node from its configuration and saved state, for the daemon and the simulator."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field, replace

from cfs.events import StoreSettings
from cfs.log.disk_requests import StoreImage
from cfs.node_status.service import NodeStatus
from cfs.replica import Replica
from clusterd.config.schema import ClusterConfig, with_chosen_token
from clusterd.node.node import Node
from clusterd.node.parts import Parts
from clusterd.reconfig.active_config import ActiveConfig, LoadConfig, LoadedConfig
from clusterd.reconfig.context import NodeContext
from clusterd.records.prepared import PreparedChanges
from clusterd.records.removed_nodes import RemovedNodes
from clusterd.records.trial_record import NOTHING, TrialRecord
from quorum.options import QuorumOptions
from quorum.votequorum import SavedState, Votequorum
from transport.core import Entropy, Log
from transport.endpoint import Endpoint
from transport.ids import NodeId
from transport.link.links import Links
from transport.security.keyring import Keyring
from transport.security.packet_protection import PacketProtection
from transport.totem.srp import Srp

LOCAL_MODE_REASON = "local mode: the network is not used"
"""The reason shown for each link in local mode."""


@dataclass(slots=True)
class SavedNode:
    """The contents of a node's state files, as read at startup.

    ring_seq: the highest ring number that has been reserved on disk; 0 if the file for it does not exist.
    """

    ring_seq: int = 0
    quorum: SavedState | None = None
    store: StoreImage = field(default_factory=StoreImage)
    removals: RemovedNodes = field(default_factory=RemovedNodes)
    prepared: PreparedChanges = field(default_factory=PreparedChanges)
    trial: TrialRecord = NOTHING


def local_mode_config(config: ClusterConfig) -> ClusterConfig:
    """Return the configuration for local mode, in which only this node has votes. The other nodes stay listed."""
    alone = QuorumOptions(votes={config.me: 1}, forced=True, t_excl=config.quorum.t_excl)
    return replace(config, quorum=alone, device=None)


def build_node(
    loaded: LoadedConfig,
    load: LoadConfig,
    private_key: bytes,
    keyring: Keyring,
    remembered: SavedNode,
    date: Callable[[], int],
    entropy: Entropy,
    now: float,
    log: Log,
    alone: bool = False,
) -> Node:
    """Return a new node, which the caller must start.

    date:  returns the Unix time in seconds, for messages to users.
    alone: True to start in local mode.

    Raises BadArgument if an identity in the nodelist is not a valid key.
    """
    chosen = remembered.prepared.timeouts.token
    loaded = replace(loaded, config=with_chosen_token(loaded.config, chosen))
    if alone:
        loaded = replace(loaded, config=local_mode_config(loaded.config))
    config = loaded.config
    transport = config.transport
    me = transport.me
    peers = {node.id: node.identity for node in transport.nodes.values() if node.id != me}
    absent = frozenset(peers) if alone else frozenset[NodeId]()
    standalone = config.standalone and not alone
    settings = StoreSettings(config.durability == "disk", local_mode=alone, absent=absent, standalone=standalone)
    replica = Replica(me, remembered.store, settings, entropy, now, log)
    replica.set_nodes({me: 1} if alone else config.votes, now)
    replica.set_token_timeout(transport.totem.token, now)
    ring_seq = max(remembered.ring_seq, replica.highest_ring_seq)
    security = PacketProtection(me, private_key, peers, keyring, entropy, now, log, birth=ring_seq)
    remembered.removals.forget(transport.nodes)
    for removed in remembered.removals:
        security.add_tombstone(removed.node, removed.identity, removed.date, removed.by)
    # Look up node names only when they are needed, because the configuration may have changed since the start.
    endpoint = Endpoint(
        security,
        Links(transport, loaded.resolve, entropy, now, log),
        Srp(
            me,
            transport.totem,
            config.votes,
            entropy,
            now,
            log,
            ring_seq_reserved=ring_seq,
            incarnation=int.from_bytes(entropy(4), "big"),
            name=lambda node: active_config.config.name_of(node),
        ),
        first_fragment=int.from_bytes(entropy(4), "big"),
    )
    endpoint.srp.set_sites(transport.sites, now)
    for link in transport.links if alone else ():
        endpoint.set_link_disabled(link, LOCAL_MODE_REASON, now)
    saved = remembered.quorum or SavedState()
    votequorum = Votequorum(me, config.quorum, saved, lambda node: active_config.config.name_of(node), log)

    def objection(options: QuorumOptions) -> str:
        if trouble := replica.disk_trouble():
            return f"{trouble}; the change would be lost on restart: fix the disk, or stop this node first"
        return votequorum.reason_against(options)

    active_config = ActiveConfig(loaded, load, keyring, objection, date, entropy, log)
    active_config.set_chosen_token(chosen)
    nodestatus = NodeStatus(me, config.votes, log)
    context = NodeContext(me, endpoint, votequorum, replica, nodestatus, active_config, entropy, log)
    return Node(Parts(context, remembered.removals, remembered.prepared, remembered.trial, now), log)

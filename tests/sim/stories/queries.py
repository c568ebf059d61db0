"""Answers the questions of a story about its cluster, each with a plain value for `assert`."""

from __future__ import annotations

from itertools import pairwise

from clusterd.node.give_way import Notice
from clusterd.node.node import Node
from clusterd.records.trial_record import TrialState
from tests.sim.arbiter.machine import ArbiterMachine
from tests.sim.checkers.groups import Event, Received, ViewChanged
from tests.sim.history import Call, VerdictReported
from tests.sim.host import SimulatedHost
from tests.sim.network import address_of
from tests.sim.stories.stage import Stage
from transport.groups import GroupChange
from transport.ids import NodeId, RingId
from transport.witness import WitnessAnswer


class Queries:
    """The queries of a story. Most raise Violation if the node is not running."""

    def __init__(self, stage: Stage) -> None:
        self.stage = stage

    @property
    def arbiter(self) -> ArbiterMachine:
        """The arbiter's host."""
        return self.stage.arbiter

    def arbiter_answer(self, node: NodeId) -> WitnessAnswer | None:
        """Return what the node knows of the arbiter's vote, record and disk."""
        client = self._running(node).device.client
        return None if client is None else client.vote.answer

    def has_arbiters_vote(self, node: NodeId) -> bool:
        client = self._running(node).device.client
        return client is not None and client.vote.cast

    def links_in_use(self) -> set[int]:
        """Return the links on which any running node sends data."""
        rows = (row for host in self._up() for row in self._running(host.me).endpoint.links.path_rows())
        return {row.link for row in rows if row.active}

    def ring(self, node: NodeId) -> set[NodeId]:
        """Return the members of the node's ring, or an empty set while it gathers or recovers."""
        srp = self._running(node).endpoint.srp
        return set(srp.members) if srp.phase == "operational" else set()

    def ring_id(self, node: NodeId) -> RingId:
        """Return the id of the ring that the node installed last. Each new ring has a new id."""
        return self._running(node).endpoint.srp.ring_id

    def routes(self) -> set[tuple[NodeId, ...]]:
        """Return the order in which the token passes the members, as each running node knows it."""
        return {self._running(host.me).endpoint.srp.route for host in self._up()}

    def rings(self) -> list[set[NodeId]]:
        """Return all current rings."""
        found = {(r.endpoint.srp.ring_id, tuple(sorted(self.ring(r.me)))) for h in self._up() if (r := h.node)}
        return [set(members) for _, members in sorted(found)]

    def rings_at_arbiter(self) -> list[set[NodeId]]:
        """Return the members of the rings that the connected nodes have reported to the arbiter."""
        return [set(node.members) for one in self.arbiter.core.status().clusters for node in one.nodes if node.members]

    def rings_formed(self, node: NodeId) -> int:
        """Return how many rings this node has installed since it started."""
        return self._running(node).endpoint.srp.stats.rings

    def quorate(self) -> set[NodeId]:
        """Return the nodes that report "quorate" to a client."""
        return {
            host.me for host in self._up() if (answer := host.socket.quorum_answer()) is not None and answer.quorate
        }

    def verdict(self, node: NodeId) -> str:
        """Return the reason of the last verdict, as shown by `clusterctl quorum`."""
        process = self._host(node).process
        verdicts = (
            [event.verdict for event in process.events if isinstance(event, VerdictReported)]
            if process is not None
            else []
        )
        return verdicts[-1].reason if verdicts else ""

    def lapses(self, *nodes: NodeId) -> int:
        """Return how often these running nodes have lost quorum. Default: all of them."""
        verdicts = [
            [e.verdict.quorate for e in h.process.events if isinstance(e, VerdictReported)]
            for h in self._up()
            if h.process and (not nodes or h.me in nodes)
        ]
        return sum(before and not now for one in verdicts for before, now in pairwise(one))

    def token(self, node: NodeId) -> float:
        """Return the node's token timeout in seconds."""
        return self._running(node).active_config.config.transport.totem.token

    def tokens(self) -> set[float]:
        """Return the token timeouts of the running nodes."""
        return {self.token(host.me) for host in self._up()}

    def lowerings(self, node: NodeId) -> int:
        """Return how often the timeouts were lowered, including a step that the node has received but not taken."""
        return self._running(node).timeouts._kept.timeouts.lowerings

    def token_reason(self, node: NodeId) -> str:
        return self._running(node).timeouts.reason()

    def too_slow(self, node: NodeId) -> str:
        """Return what `clusterctl status` says about a network that is slower than its timeouts, or ""."""
        return str(self._running(node).timeouts.shortfall(self._host(node).now()) or "")

    def writable(self, node: NodeId) -> bool:
        return self._running(node).replica.status().writable

    def why_read_only(self, node: NodeId) -> str:
        """Return the reason shown after `Read-only:` by `clusterctl status`."""
        running = self._host(node).node
        return running.replica.status().reason if running is not None else "it is not running"

    def kind(self, node: NodeId) -> str | None:
        """Return the kind of the open primary, majority or narrow; None if none is open."""
        return self._running(node).replica.status().kind

    def era(self, node: NodeId) -> int:
        """Return the number of manual recoveries."""
        return self._running(node).replica.status().era

    def alarm(self, node: NodeId) -> bool:
        """Return `alarm` of `clusterctl status --json`: an operator must act."""
        return self._running(node).replica.status().alarm

    def held_only_by(self, node: NodeId) -> set[NodeId]:
        """Return the nodes shown after `Narrow: held only by` in `clusterctl status`."""
        return set(self._running(node).replica.status().held_only_by)

    def state(self, node: NodeId) -> str:
        """Return `Store:` of `clusterctl status`: synced, syncing, damaged or disk_error."""
        return self._running(node).replica.status().state

    def notice(self, node: NodeId, other: NodeId) -> Notice | None:
        """Return what `node` knows about the disk of a node that stays outside its ring."""
        return self._running(node).give_way.notice_of(other, self._host(node).now())

    def version(self, node: NodeId) -> int:
        """Return config_version of the active configuration."""
        return self._running(node).active_config.config.config_version

    def unconfirmed(self) -> set[NodeId]:
        """Return the nodes whose configuration may still be rolled back."""
        return {host.me for host in self._up() if host.node is not None and host.node.trial_coordinator.trial.is_open}

    def knows_agreement(self, node: NodeId) -> bool:
        """Return True if the node knows that all agree with the unconfirmed configuration."""
        return self._running(node).trial_coordinator.trial.record.state >= TrialState.AGREED

    def moved(self) -> set[NodeId]:
        """Return the nodes that use addresses in the other network."""
        bound = self.stage.network.bound
        return {host.me for host in self._up() if bound[host.me, 0] != address_of(host.me, 0)}

    def generation(self, node: NodeId) -> int:
        """Return the generation of the node's cluster key, starting at 1."""
        return self._running(node).endpoint.security.current_key.generation

    def knows_removal(self, node: NodeId) -> bool:
        """Return True if the node was informed of its removal."""
        return any(notice.node == node for notice in self.stage.recorder.log.notices)

    def voter_set(self, node: NodeId) -> set[NodeId]:
        """Return the voting data nodes, according to `node`."""
        return set(self._running(node).replica.status().voter_set)

    def revision(self, node: NodeId) -> int:
        return self._running(node).replica.status().revision

    def leader(self, node: NodeId) -> NodeId | None:
        """Return the node whose log leads in the current configuration, according to `node`."""
        choice = self._running(node).replica._primary.choice
        return choice.leader if choice is not None else None

    def visible(self, call: Call) -> set[NodeId]:
        """Return the nodes whose own copy shows a client what `call` wrote."""
        found = set()
        for host in self._up():
            assert host.node is not None
            entry = host.node.replica.state.get(call.key) if host.node.replica.is_readable() else None
            if entry is not None and entry.data == call.value:
                found.add(host.me)
        return found

    def on_disk(self, call: Call) -> set[NodeId]:
        """Return the nodes whose disks hold the operation, running or not."""
        return {node for node, host in self.stage.hosts.items() if host.storage.holds(call.id)}

    def quarantined(self, call: Call) -> set[NodeId]:
        """Return the nodes that list the operation in `clusterctl fs discarded`."""
        return {node for node, host in self.stage.hosts.items() if call.id in host.storage.discarded()}

    def group(self, node: NodeId) -> set[NodeId]:
        """Return the nodes with a member of the story's group, as last reported to the member on this node."""
        changes = self._group_changes(node)
        return {member.node for member in changes[-1].members} if changes else set()

    def group_changes(self, node: NodeId) -> list[str]:
        """Return all changes that the member on this node has received, such as "-2 -3" and "+2 +3"."""
        return [
            " ".join([*(f"-{member.node}" for member, _ in change.left), *(f"+{m.node}" for m, _ in change.joined)])
            for change in self._group_changes(node)
        ]

    def received(self, node: NodeId) -> int:
        """Return how many messages the member on this node has received."""
        return sum(isinstance(event, Received) for event in self._group_events(node))

    def _group_changes(self, node: NodeId) -> list[GroupChange]:
        return [event.change for event in self._group_events(node) if isinstance(event, ViewChanged)]

    def _group_events(self, node: NodeId) -> list[Event]:
        number = self._host(node).process_number
        lives = self.stage.processes.lives
        return next((life.events for life in lives if (life.node, life.number) == (node, number)), [])

    def _host(self, node: NodeId) -> SimulatedHost:
        return self.stage.hosts[node]

    def _up(self) -> list[SimulatedHost]:
        return [host for host in self.stage.hosts.values() if host.up]

    def _running(self, node: NodeId) -> Node:
        running = self._host(node).node
        if running is None:
            raise self.stage.fail(f"node {node} is not running")
        return running

    def __str__(self) -> str:
        """Describe the state of all nodes, for failure messages."""
        parts = []
        for host in self._up():
            assert host.node is not None
            srp, status = host.node.endpoint.srp, host.node.replica.status()
            store = "writable" if status.writable else status.reason
            parts.append(f"n{host.me}: {srp.phase} {srp.ring_id} {list(srp.members)}, {status.state}, {store}")
        return "; ".join(parts) or "no node is running"

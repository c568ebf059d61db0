"""Decides when a sleeping node may power off, and when it takes its votes back (docs/reference/guarantees.md, Z1, Z2).

`node sleep` takes the node's votes away, and marks it with its boot id (clusterd/config/sleep_plan.py). The rest is
decided here, on that node. Each member publishes the version of the configuration that is *settled* on it: confirmed,
on its disk, and followed by the voter set on its disk. The node powers off once all members have settled its version.

- Before the confirmation, a rollback would return the votes to a node that is off.
- Without the change on its own disk, the node would count its old votes after a boot, perhaps with other sleepers.
- Without it on the disk of a node that stays, that node would wait for the sleeper after a power failure.
- Without the voter set, the store would need the sleeper for its writes.

In any other boot than the marked one, the node proposes its own votes as soon as it has caught up. No other node does
so, and therefore a node that is off gets no vote. Nodes' votes change only while the arbiter has none
(quorum/overlap.py), so the last node that wakes then proposes the arbiter's votes too.
"""

from __future__ import annotations

from collections import deque
from functools import partial

from clusterd.config import amend, device_section, sleep_plan
from clusterd.config.amend import Edit
from clusterd.config.draft import ConfigDraft
from clusterd.config.sleep_plan import SleepMark
from clusterd.node.events import NodeEvent, PowerOff
from clusterd.reconfig.agreement import ChangeConcluded, ChangeKind
from clusterd.reconfig.context import NodeContext
from clusterd.reconfig.service import ReconfigService
from transport.errors import Refused
from transport.ids import NodeId

KEY = "clusterd/sleep"
"""The status value with the settled version, in decimal. It exists only while a marked node is a member."""
INTERVAL = 0.1
"""Seconds between two checks while a marked node is a member."""
POWER_OFF_TIME = 60.0
"""Seconds after which a node that has asked to be powered off assumes that this has failed."""
_FIRST_RETRY, _LAST_RETRY = 0.25, 60.0  # seconds until a refused vote is proposed again


class Sleep:
    """Powers this node off if it is marked as sleeping, or returns its votes. Also supports other nodes in that.

    boot:          the id of this host's current boot. Set it before the node starts.
    obstacle:      why this marked node can neither power off nor vote yet; "" if it is not marked.
    waiting_since: when this node first found an obstacle.
    """

    def __init__(self, context: NodeContext, reconfig: ReconfigService, events: deque[NodeEvent]) -> None:
        self._context = context
        self._reconfig = reconfig
        self._events = events
        self._members: tuple[NodeId, ...] = ()
        self._due: float | None = None
        self._powered_off_at: float | None = None
        self._is_stopped = False
        self._is_paused = False
        self._owes_device_votes = False  # True from this node's waking until the arbiter has its votes again
        self._proposal = b""
        self._refusal = ""
        self._retry, self._retry_at = _FIRST_RETRY, 0.0
        self.boot = ""
        self._saved_version = context.active_config.config.config_version
        self.obstacle = ""
        self.waiting_since = 0.0

    @property
    def is_falling_asleep(self) -> bool:
        """True if this node is marked to power off in this boot."""
        mark = self._context.active_config.config.sleeping.get(self._context.me)
        return mark is not None and bool(mark.boot) and mark.boot == self.boot

    def on_verdict(self, members: tuple[NodeId, ...], now: float) -> None:
        if members != self._members:  # the reason for a refusal may be gone
            self._members, self._retry, self._retry_at = members, _FIRST_RETRY, now
        self.on_config(now)

    def on_config(self, now: float) -> None:
        """Start the checks if a marked node is a member."""
        if self._due is None and self._is_needed():
            self._due = now

    def on_config_saved(self, version: int) -> None:
        """Record that this version of the configuration is on this node's disk."""
        self._saved_version = version

    def on_concluded(self, event: ChangeConcluded, now: float) -> None:
        """Handle the outcome of a change that this node has proposed."""
        if event.change_id != self._proposal:
            return
        if event.reasons:
            self._on_refused(event.reasons[0], now)
        else:
            self._retry_at = now
            self.on_progress(now)

    def on_progress(self, now: float) -> None:
        """Let a waking node check at once for its next step, because the cluster may survive no failure until then."""
        if self._owes_device_votes and self._is_needed():
            self._due = now

    def stop(self) -> None:
        """Decide nothing more, because this node is about to stop. It must not take a vote with it."""
        self._is_stopped, self._due = True, None

    def set_paused(self, is_paused: bool, now: float) -> None:
        """Decide nothing while the cluster is shutting down."""
        self._is_paused = is_paused
        self._due = now if self._is_needed() else None

    def next_timeout(self) -> float | None:
        return self._due

    def handle_timeout(self, now: float) -> None:
        context, config = self._context, self._context.active_config.config
        self._due = now + INTERVAL if self._is_needed() else None
        is_settled = self._due is not None and self._has_marked_member() and not self._find_unsettled()
        context.node_status.update_value(KEY, b"%d" % config.config_version if is_settled else b"", now)
        mark = config.sleeping.get(context.me)
        if not self.obstacle:
            self.waiting_since = now
        if self._powered_off_at is not None and now < self._powered_off_at + POWER_OFF_TIME:
            return
        self._reconfig.refusal = ""
        if mark is not None and self.is_falling_asleep:
            self.obstacle = self._fall_asleep(now)
        else:
            self._powered_off_at = None
            self.obstacle = "" if mark is None else self._wake_up(mark, now)
        if mark is None and self._owes_device_votes and self._due is not None:
            self._return_device_votes(now)

    def _is_needed(self) -> bool:
        config = self._context.active_config.config
        is_idle = self._is_stopped or self._is_paused or config.quorum.forced
        return not is_idle and (self._has_marked_member() or self._owes_device_votes)

    def _has_marked_member(self) -> bool:
        return any(node in self._context.active_config.config.sleeping for node in self._members)

    def _find_unsettled(self) -> str:
        """Return why the active configuration is not settled on this node, or "" if it is."""
        config, replica = self._context.active_config.config, self._context.replica
        if reason := self._find_behind():
            return reason
        if self._reconfig.trial_coordinator.trial.is_open:
            return "the change is not confirmed"
        if self._saved_version < config.config_version:
            return "the change is not on its disk"
        voter_set, pending = replica.log.voter_sets(replica.state.index)  # applied means committed and on this disk
        if pending is not None or any(voter_set.votes.get(node, 0) > config.votes[node] for node in config.sleeping):
            return "the cluster file system still counts its vote"
        return ""

    def _find_behind(self) -> str:
        """Return why this node may lack the newest configuration or writes, or "" if it has them."""
        if not self._reconfig.agreement.is_active:
            return "it has no quorum"
        if self._context.me not in self._context.replica.primary_members:
            return "its files are not up to date"
        return ""

    def _fall_asleep(self, now: float) -> str:
        """Power off if that is safe. Return the obstacle."""
        context, config = self._context, self._context.active_config.config
        if self._powered_off_at is not None:
            return "its host has not powered off"
        if config.votes[context.me]:
            return "it still has a vote"
        if reason := self._find_unsettled():
            return reason
        for node in self._members:
            value = context.node_status.get_value(node, KEY)
            if node != context.me and (value is None or value.data != b"%d" % config.config_version):
                return f"{config.name_of(node)} has not stored the change"
        # A change that this node leaves in the middle would stay in doubt, or be rolled back, for lack of its answer.
        if self._reconfig.agreement.pending_text:
            return "another change is in progress"
        if not sleep_plan.is_device_balanced(ConfigDraft(config.text)):
            return "the arbiter's votes have not been restored"
        self._reconfig.refusal = f"{config.name_of(context.me)} is powering off: try again when it is asleep"
        self._powered_off_at = now
        self._events.append(PowerOff("it is going to sleep"))
        return "it is powering off"

    def _wake_up(self, mark: SleepMark, now: float) -> str:
        """Propose the next step toward this node's votes. Return the obstacle."""
        self._owes_device_votes = True
        return self._propose(partial(sleep_plan.step_to_wake, node=self._context.me, wanted=mark.votes), now)

    def _return_device_votes(self, now: float) -> None:
        """Propose the next step toward the arbiter's votes, unless another member still has to change its own."""
        draft = ConfigDraft(self._context.active_config.config.text)
        if sleep_plan.is_device_balanced(draft):
            self._owes_device_votes = False
        elif not self._has_marked_member() and self._store_counts_this_node():
            self._propose(partial(device_section.step_towards, votes=device_section.wanted_votes(draft)), now)

    def _store_counts_this_node(self) -> bool:
        """Return True once the voter set has this node's votes, and the new ring that this requires has formed.

        That ring would interrupt an earlier change of the configuration, and leave it in doubt.
        """
        context = self._context
        replica = context.replica
        voter_set, _ = replica.log.voter_sets(replica.state.index)
        has_votes = voter_set.votes.get(context.me, 0) >= context.active_config.config.votes[context.me]
        return has_votes and not replica.needs_new_ring

    def _propose(self, step: Edit, now: float) -> str:
        """Propose a change of votes as soon as this node can. Return the obstacle."""
        context, agreement = self._context, self._reconfig.agreement
        if reason := self._find_behind():
            return reason
        if not any(context.active_config.config.votes.get(node) for node in self._members):
            return "no member has a vote"  # quorate only by `recover`, whose changes must not meet another one
        if agreement.pending_text or self._reconfig.trial_coordinator.trial.is_open:
            return "another change is in progress"
        if now >= self._retry_at:
            self._retry_at = now + _FIRST_RETRY
            try:
                self._proposal = agreement.propose(ChangeKind.CONFIG, amend.next_version(agreement.text, step))
            except Refused as error:
                self._on_refused(str(error), now)
        return self._refusal or "its vote is being proposed"

    def _on_refused(self, reason: str, now: float) -> None:
        if reason != self._refusal:
            self._context.log.info(f"sleep: the votes cannot be restored yet: {reason}")
        self._refusal, self._retry_at = reason, now + self._retry
        self._retry = min(2 * self._retry, _LAST_RETRY)

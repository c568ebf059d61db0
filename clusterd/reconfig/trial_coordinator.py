"""Connects a trial (trial.py) to the rest of the node: links, agreement and other changes.

This module decides which changes get a trial and which paths must be up. It also switches links during a rollback, and
restricts other changes while a trial is open.
"""

from __future__ import annotations

import hashlib
import math
from collections.abc import Mapping
from dataclasses import replace

from clusterd.config.reload import ConfigDifference
from clusterd.config.schema import ClusterConfig
from clusterd.config.version import equal_except_version, version_of, with_version
from clusterd.reconfig.agreement import Agreement, ChangeConcluded, ChangeKind
from clusterd.reconfig.context import NodeContext
from clusterd.reconfig.events import AddressesChanged, ReconfigEvent, TrialEnded, TrialStarted
from clusterd.reconfig.member_report import MemberReport
from clusterd.reconfig.trial import STEADY, ChangeKept, Path, SwitchLinks, Trial
from clusterd.records.trial_record import TrialRecord, TrialState
from transport.config import TransportConfig
from transport.errors import Refused
from transport.events import Persist
from transport.ids import NodeId
from transport.link.links import Resolve
from transport.service import Multicast

GIVEN_UP = 30
"""Seconds from the end of the confirmation window until other changes are accepted again, even if the rollback is
blocked."""


class TrialCoordinator:
    """Runs the configuration trial on this node, and updates everything that depends on the trial.

    no_trial_reason: why the last change was applied without a trial; "" if it had a trial.
    """

    def __init__(self, context: NodeContext, agreement: Agreement, record: TrialRecord) -> None:
        """Create the coordinator. `record` is the state of the last trial, as read from disk."""
        active_config = context.active_config
        self._me = context.me
        self._endpoint = context.endpoint
        self._active_config = active_config
        self._agreement = agreement
        self._events = context.events
        self._log = context.log
        self._members: tuple[NodeId, ...] = ()
        self._unreported: tuple[NodeId, ...] = ()  # members without a readable report at the last barrier
        self._texts: dict[NodeId, bytes] = {}  # SHA-256 of each member's text at the last barrier
        self._active: tuple[TransportConfig, Resolve] = active_config.config.transport, active_config.resolve
        self._deferred: list[ReconfigEvent] = []  # events to report after the configuration that causes them
        self._rollback_id = b""  # id of this node's rollback proposal
        self._refusal = ""
        self._tried_previous = False  # the previous addresses have been tried in this trial
        digest = _digest(active_config.config.text)
        self.trial = Trial(
            context.me,
            lambda n: active_config.config.name_of(n),
            lambda: active_config.config.votes,
            record,
            digest,
            active_config.date,
        )
        self.no_trial_reason = ""
        self.changed: tuple[str, ...] = ()
        """The settings that the change on trial has changed; unknown after a restart."""
        self.last: TrialEnded | None = None
        """The outcome of the last trial; None if no trial has ended since this process started."""

    def start(self, now: float) -> None:
        self.trial.resume(_steady(self._active_config.config.transport), now)
        self._agreement.trial = self.trial.record.state

    # -- other changes during a trial ------------------------------------------------------------------------

    def find_objections(self, kind: ChangeKind, body: bytes, in_force: bool) -> list[str] | None:
        """Return the objections to a change, like ActiveConfig.find_objections.

        During a trial, only the rollback is accepted. At other times, a change that is certain to disconnect members is
        refused.
        """
        reasons = self._active_config.find_objections(kind, body, in_force)
        if reasons != [] or in_force or kind is not ChangeKind.CONFIG:
            return reasons
        record, config = self.trial.record, self._active_config.config
        left = record.until - self._active_config.date()
        if self.trial.is_open and (body == config.text or equal_except_version(body, record.previous)):
            return []
        if not self.trial.is_open or left < -GIVEN_UP:
            return self._disconnects(body)
        missing = self.trial.missing()
        if not missing and left > 0:
            return None  # about to be confirmed by all
        why = f" ({missing[0]})" if missing else ""
        if record.state is TrialState.AGREED:  # it is never rolled back
            text = f"is still unconfirmed{why}: try again once all nodes have confirmed it"
        elif left > 0:
            text = f"is still unconfirmed{why}: try again in {left} s, or once all nodes have confirmed it"
        else:
            text = f"is about to be rolled back{why}: try again after the rollback"
        return [f"configuration version {config.config_version} {text}"]

    def _disconnects(self, body: bytes) -> list[str]:
        """Return an objection if the configuration `body` removes every working link to a member.

        There is no objection if `body` also adds a link or changes an address between the two nodes.
        """
        then = self._active_config.judged
        if then.config.text != body:  # this node is being removed
            return []
        me, before, up = self._me, self._active_config.resolve, self._up()
        links, listed = then.config.transport.links, then.config.transport.nodes

        def lost(peer: NodeId) -> bool:
            same = {k for k in links if all(then.resolve.get((n, k)) == before.get((n, k)) for n in (me, peer))}
            had = {link for other, link in up if other == peer}
            return bool(had) and same == set(links) and had.isdisjoint(same)

        cut = [listed[node].name for node in self._members if node != me and node in listed and lost(node)]
        return [f"it would disconnect {', '.join(cut)}: none of the remaining links is up"] if cut else []

    def rollback_text(self) -> bytes:
        """Return the text to propose for a rollback. Raises Refused if no trial is open."""
        if not self.trial.is_open:
            raise Refused(
                "no unconfirmed change to undo: `clusterctl log` shows the confirmed ones, "
                "and `clusterctl config edit` can revert them"
            )
        return with_version(self.trial.record.previous, self._active_config.config.config_version + 1)

    # -- events ----------------------------------------------------------------------------------------------

    def on_change_applied(self, before: ClusterConfig, difference: ConfigDifference, late: bool, now: float) -> None:
        """Start a trial if the change that was just applied needs one. Call this before the links are changed.

        before: the previous configuration.
        """
        config, trial = self._active_config.config, self.trial
        if trial.is_open:
            self._end(before, config)
        up = self._up()
        trial.on_text_active(_digest(config.text), now)
        self._active = config.transport, self._active_config.resolve
        self._tried_previous = False
        self.no_trial_reason = "" if late else self._no_trial_reason(before, config, difference)
        if not late and not self.no_trial_reason:
            links = config.transport.links.keys()
            others = [node for node in self._members if node != self._me]
            wanted = {(peer, link) for peer, link in up if peer in others and link in links}
            wanted |= {(peer, link) for peer in others for link in links - before.transport.links.keys()}
            trial.set_paths(up, now)
            steady = max(_steady(config.transport), before.transport.totem.token)  # until all old verdicts have expired
            window = max(config.confirm, math.ceil(3 * steady))
            trial.start(before.text, window, self._members, wanted, steady, now)
            self._deferred.append(TrialStarted(config.config_version, window))
            self.changed = difference.summary
            like_me = [node for node in self._members if self._texts.get(node) == _digest(before.text)]
            if len(like_me) < len(self._members) and min(like_me, default=0) == self._me:
                trial.send_trial(now)  # to members that already had these settings, from a newer file
        self.run_trial(now)

    def _no_trial_reason(self, before: ClusterConfig, config: ClusterConfig, difference: ConfigDifference) -> str:
        """Return the reason why this change is applied without a trial, or "" if it needs a trial."""
        if self.last is not None and self.last.back and self.last.now == config.config_version:
            return "it is a rollback"
        if not difference.changed:
            return "it changes no setting"
        if before.transport.nodes.keys() != config.transport.nodes.keys():
            return "it adds or removes nodes"
        if any(node.votes and not before.transport.nodes[node.id].votes for node in config.transport.nodes.values()):
            return "it gives votes to a node that had none"
        if difference.paths == ("quorum.device.votes",):
            return "it changes only the votes of the quorum device"  # in steps of one vote, which should be fast
        if not config.confirm:
            return "totem.confirm is 0"
        if self._unreported:
            names = ", ".join(config.name_of(node) for node in self._unreported)
            return f"this node cannot read the configuration report of {names}"
        return ""

    def _end(self, before: ClusterConfig, config: ClusterConfig) -> None:
        record = self.trial.record
        previous, begun = record.previous, record.until - record.window
        back = equal_except_version(previous, config.text)
        date = self._active_config.date()
        self.last = TrialEnded(
            before.config_version,
            kept=False,
            reasons=self.trial.failed,
            now=config.config_version,
            back=back,
            before=version_of(previous),
            seconds=max(0, date - begun),
            changed=self.changed,
            date=date,
        )
        self._deferred.append(self.last)

    def on_ring(self, members: tuple[NodeId, ...], ring_seq: int, now: float) -> None:
        """Handle a new ring."""
        self._members = members
        self.trial.on_ring(members, ring_seq, now)
        self.update_paths(now)

    def update_paths(self, now: float) -> None:
        """Update the trial after a change to the paths, the membership or the configuration."""
        self._events.extend(self._deferred)
        self._deferred.clear()
        if self.trial.is_open:
            self.trial.set_paths(self._up(), now)
            self._agreement.judge_again()  # a change waiting for the end of the trial may be refused now
            self.run_trial(now)

    def on_synchronized(self, reports: Mapping[NodeId, MemberReport], running: frozenset[NodeId], now: float) -> None:
        """Pass the members' reports to the trial.

        running: the members that have the active configuration.
        """
        self._unreported = tuple(node for node in self._members if node not in reports)
        self._texts = {node: report.digest for node, report in reports.items()}
        states = {node: report.trial for node, report in reports.items()}
        own, active = reports.get(self._me), max((reports[node].version for node in running), default=0)
        if own is not None and own.version >= active:  # otherwise this node is about to adopt the active text
            if own.version > active and self.trial.set_aside(now):
                self._agreement.propose_active()
            running = frozenset(node for node, report in reports.items() if report.digest == own.digest)
        self.trial.on_synchronized(states, running, now)
        self.run_trial(now)

    def on_verdict(self, quorate: bool, now: float) -> None:
        self.trial.on_verdict(quorate, now)
        self.run_trial(now)

    def receive(self, sender: NodeId, payload: bytes, now: float) -> None:
        """Pass a trial message (see trial.KINDS) to the trial, and process the resulting events."""
        body = self._agreement.pending_text
        returning = self.trial.is_open and bool(body) and equal_except_version(body, self.trial.record.previous)
        self.trial.receive(sender, payload, returning, now)
        self.run_trial(now)

    def on_saved(self, receipt: int, now: float) -> None:
        self.trial.on_saved(receipt, now)
        self.run_trial(now)

    def next_timeout(self) -> float | None:
        return self.trial.next_timeout()

    def handle_timeout(self, now: float) -> None:
        self.trial.handle_timeout(now)
        self.run_trial(now)

    def on_concluded(self, event: ChangeConcluded) -> None:
        """Handle the outcome of a change that this node has proposed. The change may be the rollback."""
        if event.change_id == self._rollback_id and event.reasons:
            self._log_blocked("; ".join(event.reasons))

    # -- events of the trial ----------------------------------------------------------------------------------

    def run_trial(self, now: float) -> None:
        """Process the events of the trial."""
        while (event := self.trial.next_event()) is not None:
            if isinstance(event, Multicast | Persist):
                self._events.append(event)
            elif isinstance(event, SwitchLinks):
                self._switch_links(event.previous, now)
            elif isinstance(event, ChangeKept):
                version, date = self._active_config.config.config_version, self._active_config.date()
                self.last = TrialEnded(version, kept=True, changed=self.changed, date=date)
                self._events.append(self.last)
                self._agreement.judge_again()
                self._use_sites(self._active_config.config, now)
            else:
                # The new sites may make the token's route too long for any ring, while pongs keep the quorum alive.
                if (previous := self._active_config.load_previous(self.trial.record.previous)) is not None:
                    self._use_sites(previous.config, now)
                self._propose_rollback()
        self._agreement.trial = self.trial.record.state

    def _use_sites(self, config: ClusterConfig, now: float) -> None:
        self._endpoint.srp.set_sites(config.transport.sites, now)
        self._endpoint.request_poll()

    def _propose_rollback(self) -> None:
        if self._agreement.pending_text:
            return  # most likely a rollback that another member has proposed
        try:
            self._rollback_id = self._agreement.propose(ChangeKind.CONFIG, self.rollback_text())
        except Refused as error:
            self._log_blocked(str(error))

    def _log_blocked(self, refusal: str) -> None:
        """Log why the rollback is blocked, once for each reason."""
        if refusal != self._refusal:
            self._refusal = refusal
            version = self._active_config.config.config_version
            self._log.warning(f"config: version {version} cannot be rolled back yet: {refusal}")

    def update_addresses(self, now: float) -> None:
        """Switch to new addresses if the host names in the active configuration now resolve differently."""
        loaded, (transport, resolve) = self._active_config.load_previous(self._active_config.config.text), self._active
        if loaded is not None and loaded.resolve != resolve:
            self._active = transport, loaded.resolve
            if self._active_config.resolve == resolve:  # otherwise a trial uses the previous links, until it switches
                self._switch_links(False, now)

    def update_timing(self, now: float) -> None:
        """Apply the timeouts that the cluster has chosen to the links in use, and report them to the members."""
        transport, resolve = self._active = self._active_config.config.transport, self._active[1]
        if self._active_config.resolve != resolve:
            self._switch_links(True, now)
            return
        self._endpoint.reconfigure(transport, resolve, now)
        self._agreement.set_exclusion(transport.totem.token, now, all_report=True)
        self._endpoint.request_poll()

    def _switch_links(self, previous: bool, now: float) -> None:
        """Switch to the previous configuration's links, or back to those of the active configuration.

        The longer of the two token timeouts applies, because the members have not agreed on the switch.
        """
        present, resolve = self._active
        totem = present.totem
        transport = present
        if self.trial.is_open:
            loaded = self._active_config.load_previous(self.trial.record.previous)
            if loaded is None:  # usually because host names are being resolved
                self.trial.retry_links(now)
                return
            older = loaded.config.transport
            totem = max(totem, older.totem, key=lambda one: one.token)
            if previous:
                votes = {node: one.votes for node, one in present.nodes.items()}
                nodes = {node: replace(one, votes=votes.get(node, one.votes)) for node, one in older.nodes.items()}
                transport, resolve = replace(older, nodes=nodes), loaded.resolve
        self._active_config.resolve = resolve
        self._endpoint.reconfigure(replace(transport, totem=totem), resolve, now)
        self._agreement.set_exclusion(totem.token, now)
        self._endpoint.request_poll()
        self._events.append(AddressesChanged())
        if resolve != self._active[1] and not self._tried_previous:
            self._tried_previous = True
            self._log.info("config: no quorum since the last change: trying the previous addresses")

    def _up(self) -> frozenset[Path]:
        return frozenset((row.peer, row.link) for row in self._endpoint.links.path_rows() if row.state == "up")


def _digest(text: bytes) -> bytes:
    return hashlib.sha256(text).digest()


def _steady(config: TransportConfig) -> float:
    """Return how many seconds all members and links must stay up before a change is confirmed.

    The result is at least twice the longest ping timeout, so that a dead path is detected in time.
    """
    return max([STEADY, *(2 * link.ping_timeout for link in config.links.values())])

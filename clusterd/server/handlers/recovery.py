"""Recovers a cluster that has lost its majority, for `clusterctl recover`.

A recovery has three steps, each of which can be repeated:

    expected   Lower the expected votes, so that the remaining members become quorate. The store opens if possible.
    store      Make this node's copy of the tree authoritative (cfs/replication/manual_recovery.py).
    nodes      Remove the missing nodes from the configuration, and change the keys.

A recovery starts only after the operator has confirmed the members and the revision of the tree.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Iterable, Sequence
from functools import partial

from cfs.errors import Conflict, DiskFailed
from cfs.io.background import paced
from cfs.node_status.cluster_log import MAX_TEXT
from cfs.tree.entries import Entry
from clusterd.auth.audit import clean
from clusterd.config import amend, device_section, sleep_plan
from clusterd.config.change_plan import node_votes
from clusterd.config.draft import ConfigDraft
from clusterd.control.errors import ConfigRefused
from clusterd.control.responses.recovery import Copy, Missing, Recovered, Recovery, Step
from clusterd.host.waiting import wait_until_async
from clusterd.server.handlers.context import HandlerContext
from clusterd.server.handlers.status import ring_text
from quorum.overlap import is_too_much
from transport.errors import NoQuorum, OutcomeUnknown, Refused
from transport.ids import NodeId
from transport.witness import RecoveryClaim

_POLL = 0.02
"""Seconds between checks of the store's state."""
_OPENS = 5.0
"""Maximum number of seconds to wait until a primary has opened, or clearly cannot open."""
_LEADS = 30.0
"""Maximum number of seconds to wait until this node's copy is authoritative."""
_TAG, _WARNING = "recover", 4


class ManualRecovery:
    """Runs manual recoveries of a cluster that has lost its majority, on one of the remaining nodes.

    write_log: a function that adds an entry to the cluster log.
    """

    def __init__(self, context: HandlerContext, write_log: Callable[[str, str, str, int, int], object]) -> None:
        self._loop = context.loop
        self._node = context.node
        self._driver = context.driver
        self._views = context.views
        self._pending = context.pending
        self._write_log = write_log
        self._running = False

    # -- survey ----------------------------------------------------------------------------------------------

    async def survey(self) -> Recovery:
        """Return the state of the cluster, as far as this node knows it. The tree is examined in a separate thread."""
        node = self._node
        replica, config = node.replica, node.active_config.config
        members = self._members
        found = replica.survey()
        state = replica.state
        entries, revision = state.all_entries(), state.revision
        wanted = sorted({copy.revision for copy in found.copies if copy.revision <= revision})
        times = await self._loop.run_in_executor(None, _last_writes, entries, wanted)
        copies: list[Copy] = [
            {
                "id": copy.node,
                "name": config.name_of(copy.node),
                "reliable": copy.reliable,
                "same": copy.same,
                "revision": copy.revision,
                "last_write": times.get(copy.revision),
                "unsettled": copy.unsettled,
                "log_index": copy.index,
                "epoch": ring_text(copy.epoch) or "",
                "era": copy.era,
                "partial": copy.partial,
            }
            for copy in found.copies
        ]
        verdict = self._views.quorum()
        # An objection is irrelevant if a primary opens once this node is quorate: the node catches up first.
        may_open = found.leader is not None and not verdict["quorate"] and not self._has_witness
        hopeless = found.needed and (not may_open or not all(c.reliable for c in found.copies if c.node == node.me))
        here = sum(config.votes.get(member, 0) for member in members)
        outvoted = 2 * here <= sum(config.votes.values())
        # Only the last node with votes may remove others while the arbiter has votes (quorum/overlap.py).
        several = sum(bool(config.votes.get(member)) for member in members) > 1
        is_in_the_way = outvoted and several and config.quorum.votes_of_device == 1  # more cannot be taken away at once
        return {
            "time": verdict["time"],
            "cluster": config.cluster_name,
            "config_version": config.config_version,
            "node_id": node.me,
            "node_name": config.name_of(node.me),
            "members": list(members),
            "quorate": verdict["quorate"],
            "needed": found.needed or outvoted,
            "alarm": found.alarm,
            "reason": found.why or None,
            "revision": revision,
            "era": found.era,
            "copies": copies,
            "missing": self._missing(members, found.absent, found.ahead),
            "removed": [holder for holder in found.absent if holder not in config.votes],
            "gone": list(found.gone),
            "arbiter": None if config.device is None else "connected" if self._has_witness else "lost",
            "removes_arbiter": config.device is not None and (not self._has_witness or is_in_the_way),
            "may_be_lost": found.outvoted or (config.device is not None and outvoted),
            "refused": (found.objection if hopeless else "") or None,
            "loss": found.loss or None,
        }

    @property
    def _members(self) -> tuple[NodeId, ...]:
        configuration = self._node.configuration
        return configuration.members if configuration is not None else ()

    def _missing(self, members: Sequence[NodeId], holders: Sequence[NodeId], ahead: Sequence[NodeId]) -> list[Missing]:
        node, device = self._node, self._views.device()
        if device is not None and device["witness"] is not None:  # the arbiter may know more than the present copies
            ahead = [*ahead, *device["witness"]["holders"]]
        links, down = node.endpoint.links, dict[NodeId, float]()
        for row in links.path_rows():
            if row.state != "up" and row.latency_s is not None:  # it has been up before
                down[row.peer] = max(down.get(row.peer, 0.0), row.since)
        reachable = links.reachable()
        return [
            {
                "id": other,
                "name": node.active_config.config.name_of(other),
                "holds_data": other in holders,
                "answers": other in reachable,
                "last_heard": round(self._views.unix_time(down[other]), 3) if other in down else None,
                "ahead": other in ahead,
            }
            for other in sorted(node.active_config.config.votes)
            if other not in members
        ]

    # -- recovery --------------------------------------------------------------------------------------------

    async def run(self, members: Sequence[int], revision: int, who: str, pid: int) -> Recovered:
        """Run all steps that are still needed to recover the cluster from the loss of its majority.

        members, revision: the members and the tree revision that were shown to the operator.
        who:               the operator, for the cluster log.

        Raises Conflict if the members or the revision have changed.
        Raises Refused if a recovery is unnecessary, not possible or already running.
        Raises OutcomeUnknown if a step does not finish in time.
        After an error, repeating the call runs the remaining steps.
        """
        if self._running:
            raise Refused("a recovery is already in progress on this node")
        self._running = True
        try:
            return await self._run(members, revision, who, pid)
        finally:
            self._running = False

    async def _run(self, members: Sequence[int], revision: int, who: str, pid: int) -> Recovered:
        seen = await self.survey()
        if (list(members), revision) != (seen["members"], seen["revision"]):
            text = f"the members are now {_ids(seen['members'])}, at revision {seen['revision']}"
            raise Conflict(f"the cluster has changed: {text}. Review the change, then try again", seen["revision"])
        if not seen["needed"]:
            raise Refused("a majority is present and has the files: there is nothing to recover")
        alive = [missing["name"] for missing in seen["missing"] if missing["answers"]]
        if alive:
            raise Refused(f"still reachable: {', '.join(alive)}. Power off these nodes or let them rejoin first")
        if seen["refused"]:
            raise Refused(seen["refused"])
        gone = ", ".join(missing["name"] for missing in seen["missing"])
        text = f"recovery with the files of {seen['node_name']} at revision {revision}"
        text += f" (damaged: {seen['loss']})" if seen["loss"] else ""
        text = clean(f"{who}: started a {text}; abandoned nodes: {gone or 'none'}", MAX_TEXT)
        self._write_log(text, _TAG, who.partition(" ")[0], _WARNING, pid)
        done: list[Step] = []
        arbiter = self._has_witness
        if not arbiter or not self._has_voter:  # otherwise, the arbiter's vote suffices once it has the record
            await self._become_quorate(done)
        await self._lead(done, arbiter)
        if self._node.active_config.config.device is not None and not arbiter:
            await self._remove_arbiter(done, "it has not recorded the recovery")  # it could vote for the lost nodes
        elif seen["removes_arbiter"]:
            await wait_until_async(self._has_settled, _LEADS, _POLL)
            await self._lower_expected(done)
            await self._remove_arbiter(done, "half of the nodes cannot be removed while it votes")
        remaining = await self._remove([missing["id"] for missing in seen["missing"]], done)
        config = self._node.active_config.config
        return {
            "done": done,
            "remaining": remaining,
            "era": self._node.replica.log.era,
            "members": list(self._members),
            "config_version": config.config_version,
            "loss": seen["loss"],
        }

    @property
    def _has_voter(self) -> bool:
        """False if no member has a vote, as with nodes that wake after the loss of those that stayed."""
        return any(self._node.votequorum.status().votes.values())

    def _has_settled(self) -> bool:
        """Return True once this node is quorate, its store accepts writes, and no new ring has to be formed."""
        replica = self._node.replica
        return not replica.needs_new_ring and not replica.write_refusal() and self._views.quorum()["quorate"]

    async def _lower_expected(self, done: list[Step]) -> None:
        """Lower the expected votes to the number of votes that are present."""
        votes = self._views.quorum()["votes"]
        expected, total = votes["expected"], votes["total"] + (not self._has_voter)

        def propose() -> None:
            self._driver.call_core(lambda now: self._node.set_expected_votes(total, now, for_good=True))

        await self._pending.change_expected(total, expected, propose)
        await wait_until_async(lambda: self._has_voter, _OPENS, _POLL)
        done.append({"what": "expected", "text": f"expected votes {expected} -> {total}"})

    async def _become_quorate(self, done: list[Step]) -> None:
        if not self._views.quorum()["quorate"]:
            await self._lower_expected(done)
        replica = self._node.replica

        def opened_or_never() -> bool:
            found = replica.survey()
            return not replica.write_refusal() or (found.leader is None and not found.objection)

        await wait_until_async(opened_or_never, _OPENS, _POLL)

    @property
    def _has_witness(self) -> bool:
        """True if this node is connected to an arbiter that records recoveries."""
        client = self._node.device.client
        return client is not None and client.vote.connected and client.vote.witness

    async def _change_config(self, edit: amend.Edit) -> None:
        """Apply an edit to the active configuration on all members. Raises the errors of `PendingChanges.run`."""
        text = amend.next_version(self._node.active_config.config.text, edit)
        await self._pending.run(lambda: self._driver.call_core(self._node.change_config, text))

    async def _remove_arbiter(self, done: list[Step], reason: str) -> None:
        device = self._node.active_config.config.device
        assert device is not None
        await self._change_config(device_section.remove_device)
        done.append({"what": "arbiter", "text": f"the arbiter {device.host} removed, because {reason}"})

    async def _lead(self, done: list[Step], arbiter: bool) -> None:
        """Make this node's copy of the tree authoritative, unless a majority of nodes already holds the tree.

        arbiter: True to have the arbiter record the recovery beforehand.
        """
        replica = self._node.replica
        if not replica.survey().needed:
            return
        era, claim = replica.log.era, None
        if arbiter:
            claim = await self._inform_arbiter()
            done.append({"what": "arbiter", "text": "the arbiter has recorded the recovery, and votes for this node"})
        self._driver.call_core(lambda now: self._node.recover(now, claim, arbiter_lost=not arbiter))
        if not await wait_until_async(lambda: not replica.recovering, _LEADS, _POLL):
            raise OutcomeUnknown("the recovered store is still being written: run `clusterctl status`")
        if replica.log.era == era:
            if trouble := replica.disk_trouble():
                raise DiskFailed(f"{trouble}. The store is unchanged")
            raise Conflict("the members have changed. The store is unchanged. Check the members, then try again")
        if not await wait_until_async(
            lambda: not replica.write_refusal() and not replica.survey().needed, _LEADS, _POLL
        ):
            text = "this node's copy of /etc/pve has been chosen but does not accept writes yet"
            raise OutcomeUnknown(f"{text}: run `clusterctl status`")
        done.append({"what": "store", "text": f"this node's copy of /etc/pve is authoritative (era {replica.log.era})"})
        await wait_until_async(lambda: set(self._members) <= replica.status().voter_set.keys(), _OPENS, _POLL)

    async def _inform_arbiter(self) -> RecoveryClaim | None:
        """Have the arbiter record the recovery, before this node's copy of the tree is made authoritative.

        Afterward, the arbiter cannot vote for nodes that lack this node's writes. Return the recorded `RecoveryClaim`,
        or None if no arbiter is configured. Raises Refused if the arbiter does not record it.
        """
        device, claim = self._node.device, self._node.replica.recovery_claim()
        if claim is None:
            return None
        self._driver.call_core(self._node.on_device_input, device.confirm_recovery, claim)
        if not await wait_until_async(lambda: device.has_recorded(claim), _OPENS, _POLL):
            raise Refused("the arbiter has not recorded the recovery. The store is unchanged. Try again")
        return claim

    async def _remove(self, missing: Iterable[NodeId], done: list[Step]) -> list[Step]:
        """Remove the missing nodes from the configuration, one by one if they cannot be removed together.

        Stop at the first failure. Return a `Step` that describes each removal that failed or was not attempted.
        """
        left = [node for node in missing if node in self._node.active_config.config.votes]
        steps = [left] if left else []
        while steps:
            nodes = steps.pop(0)
            names = self._names(nodes)
            try:
                await self._change_config(partial(_without, nodes=nodes, members=self._members, me=self._node.me))
            except ConfigRefused as error:
                if len(nodes) > 1 and is_too_much(error.problems):
                    steps = [[node] for node in nodes]
                    continue
                reason = "; ".join(error.problems)
            except (Refused, OutcomeUnknown, NoQuorum) as error:
                reason = str(error)
            else:
                done.append({"what": "nodes", "text": f"{names} removed from the configuration"})
                continue
            untried: list[Step] = [
                {"what": "nodes", "text": f"{self._names(later)} not removed yet"} for later in steps
            ]
            return [{"what": "nodes", "text": f"{names} could not be removed: {reason}"}, *untried]
        return []

    def _names(self, nodes: Iterable[NodeId]) -> str:
        return ", ".join(self._node.active_config.config.name_of(node) for node in nodes)


def _without(draft: ConfigDraft, nodes: Iterable[NodeId], members: Iterable[NodeId], me: NodeId) -> None:
    """Remove nodes. If no member has a vote, give one to this node."""
    if not any(node_votes(draft, member) for member in members):
        amend.set_votes(draft, me, 1)
        sleep_plan.call_off_sleep(draft, me)
    for node in nodes:
        amend.remove_node(draft, node)


def _ids(nodes: Iterable[int]) -> str:
    return ", ".join(map(str, nodes))


def _last_writes(entries: Iterable[Entry], revisions: Sequence[int]) -> dict[int, float]:
    """Map each of `revisions` to the mtime of the last entry that was written at or before that revision.

    revisions: must be in ascending order.
    """
    newest: list[Entry | None] = [None] * len(revisions)
    for entry in paced(entries):
        for place in range(bisect_right(revisions, entry.revision - 1), len(revisions)):
            best = newest[place]
            if best is None or entry.revision > best.revision:
                newest[place] = entry
    return {revision: entry.mtime / 1e9 for revision, entry in zip(revisions, newest, strict=True) if entry is not None}

"""Collects the problems that this node sees, publishes them, and combines them with those of the other nodes."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import suppress

from cfs.log.durability import SLOW
from cfs.node_status.service import STORE_STATE_KEY
from cfs.tree.leases import lease_path
from clusterd.control.responses.status import Problem, Status
from clusterd.health import clock_report, device_summary, problems, sleep
from clusterd.health.may_fail import site_problem, tolerance_problem
from clusterd.health.problems import FailedLink, NodeReport
from clusterd.health.reboot import adapt_reboot_fix
from clusterd.health.report_rate import ReportRate
from clusterd.health.stalls import StallHistory
from clusterd.node.node import Node
from clusterd.paths import RENAMING, moving_lease, sleep_path
from clusterd.reconfig.timeout_policy import estimate_rotation
from clusterd.server.handlers.capacity_check import CapacityCheck
from clusterd.server.handlers.device import device_status
from clusterd.server.handlers.onsets import Onsets
from transport.core import Log
from transport.errors import Refused
from transport.events import ConfigurationChange
from transport.io.repeat import Repeater
from transport.link.reasons import PathCode
from transport.link.status import PathRow

INTERVAL = 1.0
"""Seconds between updates. A link must be down in two consecutive ones, because links come up one by one."""
REFUSED_JOIN_TIME = 900.0
"""Seconds for which a node that another program has tried to add counts as a problem, unless it joins."""
SETTLING_TIME = 3.0
"""Seconds for which fewer nodes may fail than the votes allow before that is a problem. It is normal in a new ring."""
DETAILS_DELAY = 10.0
"""Seconds for which new texts and onsets wait, for each step of the slowdown in a large cluster (report_rate.py).

Texts count seconds, and the onsets change on all nodes with each problem of any node. If every node published them at
once, a problem that is caused by load would add enough load to last."""
_CLOCKS_EVERY = 10  # updates between clock comparisons; nodes report their clocks at most that often
_ABANDONED = "the sleep command has not finished, and no guests are placed on the node"
_MAX_NAME = 63  # of a host


class ClusterProblems:
    """Maintains the list of cluster problems, updating it every second once `start` has been called.

    version:   this daemon's version.
    status:    returns this node's status. It calls `find` to fill in the problems.
    now:       returns the time on the clock that the protocol cores use.
    unix_time: converts a time on that clock to Unix time.
    """

    def __init__(
        self,
        node: Node,
        version: str,
        *,
        status: Callable[[], Status],
        now: Callable[[], float],
        unix_time: Callable[[float], float],
    ) -> None:
        self._node = node
        self._version = version
        self._status = status
        self._now = now
        self._unix_time = unix_time
        self.restart: tuple[str, ...] = ()
        """The settings that take effect only after this node restarts."""
        self.fencing: tuple[str, ...] = ()
        """The programs connected to this node that can fence nodes."""
        self.all_fencing: tuple[str, ...] = ()
        """The same for all members, as of the last update."""
        self.heuristics_refusal: Callable[[], str | None] = lambda: None
        """Returns `refusal` of the daemon's ArbiterConnection."""
        self._own: dict[str, Problem] = {}
        self._refused_join = "", 0.0  # the name of the node, and the time until which it is reported
        self._down: frozenset[tuple[int, int]] = frozenset()  # (link, peer) at the last update
        self._shared: list[Problem] = []  # as of the last update
        self._from_clocks: list[Problem] = []
        self._own_onsets, self._onsets = Onsets(), Onsets()  # of this node's report, and of the whole list
        self._tolerant_at = now()  # when as much could last fail as the votes allow
        self._capacity, self._stalls = CapacityCheck(), StallHistory()
        self._dating_rate = ReportRate(lambda: len(node.active_config.config.votes))
        self._updates = 0
        self._published = NodeReport()
        self._published_at = now()
        self._reports: dict[bytes, NodeReport] = {}  # those of the other members, by their encoded form
        self._logged: set[str] = set()

    def start(self, tasks: Repeater, set_value: Callable[[str, bytes], None], log: Log) -> None:
        """Update and publish the list of problems now, and then every second.

        set_value: sets a status value; may raise Refused.
        """
        tasks.every(INTERVAL, lambda: self._publish(set_value, log), first=0)

    def _publish(self, set_value: Callable[[str, bytes], None], log: Log) -> None:
        report = self.update()
        if self._is_worth_publishing(report):
            with suppress(Refused):  # this node's other status values have used up the available space
                set_value(problems.KEY, report.encode())
                self._published = report
                self._published_at = self._now()
        for text in [one["text"] for one in self._shared if one["code"] == "node_cloned"]:
            if text not in self._logged:
                self._logged.add(text)
                log.warning(f"duplicates: {text}")

    def _is_worth_publishing(self, report: NodeReport) -> bool:
        if report.outline() != self._published.outline():
            return True
        delay = (self._dating_rate.slowdown - 1) * DETAILS_DELAY
        return self._now() >= self._published_at + delay and report.encode() != self._published.encode()

    def set_own(self, check: str, problem: Problem | None) -> None:
        """Set the problem that one check has found on this node. Pass None to clear it."""
        if problem is None:
            self._own.pop(check, None)
        else:
            self._own[check] = problem

    def on_membership(self, change: ConfigurationChange) -> None:
        if change.regular:
            announced = [node for node in change.left if self._node.endpoint.srp.has_left(node)]
            self._stalls.on_members(change.incarnations, announced, self._token, self._now())

    def on_verdict(self, quorate: bool, members: tuple[int, ...]) -> None:
        is_complete = len(members) == len(self._node.active_config.config.votes) > 1
        self._stalls.on_verdict(quorate, is_complete, self._token, self._now())

    @property
    def _token(self) -> float:
        return self._node.active_config.config.transport.totem.token

    def on_join_refused(self, name: str) -> None:
        """Report the refused attempt of another program to add the node `name` (foreign_joins.py)."""
        self._refused_join = name[:_MAX_NAME], self._now() + REFUSED_JOIN_TIME

    def find(self, status: Status) -> list[Problem]:
        """Return the cluster's problems, most severe first.

        status: this node's current status.
        """
        offline = any(not node["online"] for node in status["nodes"])
        rows = self._node.endpoint.path_rows(self._now()) if offline else []
        paths = {row.peer: row for row in reversed(rows) if row.state == "down"}  # each node's first link
        found = problems.quorum_problems(status, paths)
        if slow := problems.slow_network_problem(status, self._node.timeouts.shortfall(self._now())):
            found = [slow, *(one for one in found if one["code"] != "no_quorum")]
        if self._node.replica.missing_writes() and not self._node.replica.failed_disks:
            found = [{**one, "fix": self._repair_hint()} if one["code"] == "store_read_only" else one for one in found]
        shared = [*self._store_problems(status["quorum"]["members"]), *self._shared]
        if status["cluster"]["removed"]:  # the arbiter is no longer this node's concern
            shared = [one for one in shared if one["check"] != device_summary.CHECK]
        busy = {one["node"] for one in shared if one["code"] == "disk_slow"}
        shared = [one for one in shared if one["code"] != "disk_error" or one["node"] not in busy]
        if problems.gives_way(status):  # that problem includes the failed disk
            shared = [one for one in shared if one["code"] != "disk_error"]
        if missing := device_summary.witness_problem(status, self._repair_hint()):
            found.append(missing)
        if full := self._capacity.find_problem(self._node.replica.state):
            found.append(full)
        if stalls := self._stalls.find_problem(self._token, self._node.active_config.config.name_of, self._now()):
            found.append(stalls)
        if unplaced := site_problem(status):
            found.append(unplaced)
        unobserved = (self._dating_rate.slowdown - 1) * INTERVAL  # `_tolerant_at` may be that much too early
        if (fewer := tolerance_problem(status)) is None:
            self._tolerant_at = self._now()
        elif self._now() >= self._tolerant_at + unobserved + SETTLING_TIME:
            found.append(fewer)
        if len(status["quorum"]["members"]) < 2:  # otherwise, `_shared` contains these links
            disabled = {row.link: row.reason or "" for row in rows if row.state == "disabled"}
            unknown = {row.peer for row in rows} - {row.peer for row in rows if row.state != "disabled"}
            if self._node.endpoint.srp.is_duplicated:
                unknown = {node["id"] for node in status["nodes"] if not node["local"]}
            found = [one for one in found if one["node"] not in unknown]  # they may well be online
            me, name = status["node"]["id"], status["node"]["name"]
            found += [problems.disabled_link_problem(me, name, link, why) for link, why in sorted(disabled.items())]
        if any(one["code"] == "node_offline" for one in found):
            found += filter(None, [problems.unreadable_problem(status, self._node.replica.read_refusal())])
        found = problems.postpone_fixes([*found, *shared], status)
        found = [adapt_reboot_fix(one, status) for one in found]
        return self._onsets.date(problems.sort_problems(found), status["time"])

    def update(self) -> NodeReport:
        """Update the list of problems. Return this node's report for the other nodes."""
        node, config = self._node, self._node.active_config.config
        members = node.configuration.members if node.configuration is not None else (node.me,)
        own = self._own_report(members)
        reports = {node.me: own} | self._read_reports([member for member in members if member != node.me])
        found: list[Problem] = []
        for member in members:
            if (reason := node.node_status.get_value(member, problems.FIREWALL_KEY)) is not None:
                found.append(
                    problems.firewall_problem(member, config.name_of(member), reason.data.decode(errors="replace"))
                )
            found += reports[member].problems
        if self._updates % _CLOCKS_EVERY == 0:
            self._from_clocks = self._compare_clocks(members)
        self._updates += 1
        found += problems.link_problems(reports, config.name_of)
        found += problems.restart_problems(reports, config.name_of)
        self.all_fencing = tuple(sorted({program for report in reports.values() for program in report.fencing}))
        if short := problems.fencing_problem(reports, config.transport.totem.token, config.name_of):
            found.append(short)
        found += self._from_clocks
        if (record := node.replica.state.get(RENAMING)) is not None and isinstance(record.data, bytes):
            names = {ident: config.name_of(ident) for ident in config.votes}
            found += filter(None, [problems.rename_problem(record.data, names)])
        found += problems.level_problems(node.replica.levels, node.replica.state.limits.level, config.name_of)
        found += [
            problems.warning("configuration", None, line, "clusterctl fs edit corosync.conf", code="config_warning")
            for line in config.warnings
        ]
        self._shared = device_summary.join_connection_problems(found, config.name_of)
        if self._dating_rate.tick():
            self._date_problems([report for member, report in reports.items() if member != node.me])
        return own._replace(onsets=self._onsets.by_kind())

    def _read_reports(self, members: list[int]) -> dict[int, NodeReport]:
        """Return the reports of these members. Only those that have changed are decoded."""
        known = self._reports
        self._reports = {}
        found = {}
        for member in members:
            value = self._node.node_status.get_value(member, problems.KEY)
            data = b"" if value is None else value.data
            found[member] = self._reports[data] = known[data] if data in known else NodeReport.decode(data)
        return found

    def _date_problems(self, others: list[NodeReport]) -> None:
        """Note when each problem began, even if nobody asks for it. This is the most expensive part of an update."""
        status = self._status()
        started = status["time"] - status["node"]["uptime_s"]
        self._onsets.adopt([report.onsets for report in others], started)

    def way_out(self) -> str:
        """Return advice for a caller who cannot read files because this node's store is damaged."""
        if hint := self._repair_hint():
            return f"To bring back what is readable: {hint[0].lower()}{hint[1:]}"
        return "The other nodes are restoring this node's files: try again, or use another node"

    def _store_problems(self, members: list[int]) -> Iterator[Problem]:
        """Yield a problem for each member with a damaged store or failed disk.

        The result is not cached, so a problem disappears as soon as the member has recovered.
        """
        node = self._node
        for member in members or [node.me]:
            if (state := node.node_status.get_value(member, STORE_STATE_KEY)) is not None:
                name, trouble = node.active_config.config.name_of(member), state.data.decode(errors="replace")
                yield problems.store_problem(member, name, trouble, self._repair_hint())

    def _repair_hint(self) -> str | None:
        """Return what an operator must do about damaged stores, or None if the members restore them automatically."""
        node, config = self._node, self._node.active_config.config
        if (best := node.replica.node_to_recover()) is None or node.configuration is None:
            return None
        absent = sorted(config.votes.keys() - set(node.configuration.members))
        return problems.repair_hint(config.name_of(best), [config.name_of(other) for other in absent])

    def _is_sleep_abandoned(self) -> bool:
        """Return True if `node sleep` has closed this node to guests, and has ended before it took the vote."""
        node, config, tree = self._node, self._node.active_config.config, self._node.replica.state
        file = tree.get(sleep_path(config.name_of(node.me)))
        if file is None or node.me in config.sleeping or tree.get(lease_path(moving_lease(node.me))) is not None:
            return False
        return bytes(file.data) == node.sleep.boot.encode()

    def _own_report(self, members: tuple[int, ...]) -> NodeReport:
        name_of = self._node.active_config.config.name_of
        rows = [row for row in self._node.endpoint.links.path_rows() if row.peer in members]
        lossy = tuple((row.link, row.peer) for row in rows if row.code is PathCode.LOSSY)
        rows = [row for row in rows if row.code is not PathCode.LOSSY]
        down = {(row.link, row.peer): row for row in rows if row.state != "up"}
        me = name_of(self._node.me)
        lasting = [FailedLink(*key, problems.describe_path(row, me)) for key, row in down.items() if key in self._down]
        self._down = frozenset(down)
        found = [*self._own.values(), *self._refused_joins()]
        if (damage := self._node.replica.damage_on_disk) and not self._node.replica.repairing:
            found.append(problems.unrepaired_problem(self._node.me, name_of(self._node.me), damage))
        sleeper, now = self._node.sleep, self._now()
        found += filter(None, [problems.slow_disk_problem(self._node.me, me, self._node.replica.disk_state(now), SLOW)])
        if sleeper.obstacle and now >= sleeper.waiting_since + sleep.REPORT_DELAY and self._node.quorate(now):
            found.append(sleep.unfinished_problem(self._node.me, me, sleeper.obstacle, sleeper.is_falling_asleep))
        elif self._is_sleep_abandoned():
            found.append(sleep.unfinished_problem(self._node.me, me, _ABANDONED, True))
        device = device_status(self._node, self._unix_time)
        device = device if self._node.device.client is not None else None  # it has no connection on purpose
        away = device_summary.connection_problem(device, self._node.me, name_of, self._unix_time(self._now()))
        if away and (away["code"] != "arbiter_refuses" or self._node.replica.is_readable()):  # the key is in the tree
            found.append(away)
        if unwritable := device_summary.disk_problem(device):
            found.append(unwritable)
        client = self._node.device.client
        if client is not None and client.status().heuristics is False and (refusal := self.heuristics_refusal()) != "":
            found.append(device_summary.heuristics_problem(self._node.me, name_of, refusal))
        found += [self._filtered_link(row) for row in rows if row.state == "up" and row.reason]
        cloned = self._node.endpoint.security.cloned_peers(self._now())
        if self._node.endpoint.srp.is_duplicated:
            cloned.append(self._node.me)
        found += [problems.identity_problem(node, name_of(node)) for node in cloned]
        found = self._own_onsets.date(found, self._unix_time(self._now()))
        return NodeReport(tuple(lasting), self.restart, tuple(found), self.fencing, lossy=lossy)

    def _refused_joins(self) -> list[Problem]:
        name, until = self._refused_join
        me, nodes = self._node.me, self._node.active_config.config.transport.nodes
        if not name or self._now() >= until or any(node.name == name for node in nodes.values()):
            self._refused_join = "", 0.0
            return []
        return [problems.refused_join_problem(me, name, next(iter(nodes[me].addresses.values())))]

    def _filtered_link(self, row: PathRow) -> Problem:
        """Return the problem entry for a link that is up but drops packets of certain lengths."""
        me = self._node.active_config.config.name_of(self._node.me)
        text = f"link {row.link} from {me} to {row.name}: {row.reason}"
        fix = "Find the firewall rule, tunnel or switch that drops these packets"
        if row.code is PathCode.TRAINS_FILTERED:
            fix = "Exempt the cluster's UDP ports from packet length rules on both hosts"
        return problems.warning("firewall", self._node.me, text, fix, code="link_filtered")

    def _compare_clocks(self, members: tuple[int, ...]) -> list[Problem]:
        """Return the problems found by comparing the versions and clocks that the nodes have reported."""
        node, now, name_of = self._node, self._now(), self._node.active_config.config.name_of
        ahead, versions = {node.me: 0.0}, {node.me: self._version}
        # A report waits for the token and then for its delivery, so the clock of a far node seems to be behind.
        delay = 2 * estimate_rotation(list(node.endpoint.links.round_trips(now).values()))
        for member in members:
            known = node.node_status.metrics.get(member)
            if member == node.me or known is None:
                continue
            key = f"{clock_report.KEY}{name_of(member)}"
            lines = [(self._unix_time(line.received_at), line.text) for line in known.history(now) if line.key == key]
            if (report := clock_report.read_reports(lines)) is not None:
                versions[member] = report.version
                if report.ahead is not None:
                    ahead[member] = max(report.ahead, min(0.0, report.ahead + delay))
        return [*problems.clock_problems(ahead, name_of), *problems.version_problems(versions, name_of)]

"""Runs one cluster through rounds of faults, each followed by repair and checks."""

from __future__ import annotations

import contextlib
import threading
import time
from collections import Counter
from pathlib import Path
from random import Random
from typing import Any

from clusterd.client import ClientError
from tests.harness.waiting import becomes_true
from tests.sim.checkers import liveness
from tests.sim.history import ACKED, Call, Violation
from tests.torture import checks
from tests.torture.checks import HistoryChecker, Round
from tests.torture.clients import PATIENT, Writer
from tests.torture.clock import StallDetector, clock
from tests.torture.faults import Broken, Faults
from tests.torture.logs import Logs, NewRecords
from tests.torture.observers import StatusPoller, Watcher, parse_ring
from tests.torture.plan import Planner, Step
from tests.torture.quorum_monitor import QuorumMonitor
from tests.torture.testbed import Testbed

ROUND = (12.0, 25.0)  # seconds of faults
CHECKING = 8.0  # seconds that are more than enough to repair and check a round
RECOVERY = 60.0
CLIENTS = 8
WATCHERS = 3
KEYS = 8


class Torture:
    """Starts the cluster, runs rounds and stops."""

    def __init__(self, where: Testbed, seed: int) -> None:
        self.testbed = where
        self._planner = Planner(Random(seed), where.ids, where.lab.links, where.can)
        self._draw = Random(~seed)  # for the clients
        self.monitor = QuorumMonitor()
        self.started_at = clock()
        self._faults_file = (where.directory / "story.txt").open("w", encoding="utf-8", buffering=1)
        self.faults = Faults(where, self.monitor, self.log_fault)
        self.checker = HistoryChecker(where.ids, self.monitor)
        stores = {node: Path(where.lab.node_dir(node)) / "state" / "store" for node in where.ids}
        self._disks = Logs(stores)
        self.outcomes: Counter[tuple[str, str]] = Counter()  # kind of operation, outcome
        self._quarantined: dict[int, int] = {}  # node -> number of quarantined items
        self.rounds = 0
        self.phase = "starting"
        self.longest_recovery = 0.0
        self.largest = 0
        self.writers: list[Writer] = []
        sockets = {node: where.lab.socket(node) for node in where.ids}
        lives = self.faults.lives
        self._pollers = [
            StatusPoller(node, path, self.monitor, lambda node=node: lives[node]) for node, path in sockets.items()
        ]
        self._stalls = StallDetector()
        self._watchers = [Watcher(number, self._draw.getrandbits(64), sockets) for number in range(WATCHERS)]

    def log_fault(self, line: str) -> None:
        """Write a line to the list of faults, which is kept if the run fails."""
        with contextlib.suppress(ValueError):  # closed: a thread continued after the end
            self._faults_file.write(f"{clock() - self.started_at:9.3f} {line}\n")

    def start(self) -> None:
        for node in self.testbed.ids:
            self.faults.start_node(node)
        self._wait_until_recovered("after the start")
        for observer in (*self._pollers, *self._watchers, self._stalls):
            observer.start()

    def stop(self) -> None:
        for observer in (*self._pollers, *self._watchers, self._stalls):
            observer.enough.set()
        self._faults_file.close()

    def run_round(self, end: float) -> None:
        """Run faults until `end` at the latest, then repair and check. Raises Broken, Violation."""
        self.rounds += 1
        seconds = self._planner.draw_duration(ROUND)
        steps = self._planner.plan_round(seconds)
        self.log_fault(f"round {self.rounds}: {seconds:.1f} s, {len(steps)} faults")
        folder = f"round{self.rounds}"
        self._retry(f"create {folder}", lambda node: self._make(folder, node))
        keys = [f"{folder}/k{number}" for number in range(KEYS)]
        enough = threading.Event()
        self.writers = [self._client(number, folder, keys, enough) for number in range(CLIENTS)]
        for writer in self.writers:
            writer.start()
        self.phase = "faults"
        try:
            self._run_steps(steps, min(clock() + seconds, end))
            self.phase = "repairing"
            self.faults.undo_all()
        finally:
            enough.set()
        for writer in self.writers:
            writer.join(4 * PATIENT)
        self._wait_until_recovered(f"after round {self.rounds}")
        self.phase = "checking"
        self._check_round(folder, keys)
        self._retry(f"remove {folder}", lambda node: self._remove(folder, node))

    def _client(self, number: int, folder: str, keys: list[str], enough: threading.Event) -> Writer:
        sockets = {node: self.testbed.lab.socket(node) for node in self.testbed.ids}
        lives = self.faults.lives
        return Writer(number, self._draw.getrandbits(64), sockets, folder, keys, enough, lambda node: lives[node])

    def _run_steps(self, steps: list[Step], end: float) -> None:
        """Start and end the steps in order, even if some of them are late."""
        started = clock()
        moments = [(step.at, True, step) for step in steps]
        moments += [(step.at + step.lasts, False, step) for step in steps]
        for at, begins, step in sorted(moments, key=lambda moment: moment[:2]):
            self._wait(min(started + at, end))
            if clock() >= end:
                return
            self.faults.check_processes()
            (self.faults.start if begins else self.faults.undo)(step)
        self._wait(end)

    @staticmethod
    def _wait(moment: float) -> None:
        time.sleep(max(0.0, moment - clock()))

    # after the repair

    def _wait_until_recovered(self, when: str) -> None:
        """Check L1: within a minute, all nodes form one quorate, writable ring with equal trees. Raises Violation."""
        started = clock()
        statuses: dict[int, Any] = {}

        def all_well() -> bool:
            self.faults.check_processes()
            statuses.clear()
            for node in self.testbed.ids:
                with self.testbed.client(node, 3.0) as client:
                    statuses[node] = client.status()
            try:
                self._check_recovered(statuses)
            except Violation:
                return False
            return True

        well = becomes_true(all_well, started + RECOVERY - clock())
        if not well:
            silent = [node for node in self.testbed.ids if node not in statuses]
            if silent:
                raise Violation(clock(), "L1", f"{when} node {silent[0]} did not answer for {RECOVERY:g} s")
            self._check_recovered(statuses)
            raise Broken(f"{when} the cluster recovered only after {RECOVERY:g} s")
        if self.rounds:
            self.longest_recovery = max(self.longest_recovery, clock() - started)
            self.checker.counts["L1: recovered clusters"] += 1

    def _check_recovered(self, statuses: dict[int, Any]) -> None:
        now = clock()
        conditions = [node_state(node, status) for node, status in statuses.items()]
        liveness.check_ring(now, tuple(self.testbed.ids), conditions)
        liveness.check_store(now, conditions)
        narrow = [node for node, status in statuses.items() if status["store"]["kind"] != "majority"]
        if narrow:
            raise Violation(now, "L1", f"the store of node {narrow[0]} is not held by a majority")
        trees = {node: (status["store"]["revision"], status["store"]["digest"]) for node, status in statuses.items()}
        if len(set(trees.values())) > 1:
            raise Violation(now, "S4", f"nodes have different trees: {trees}")

    def _retry(self, what: str, done: Any) -> None:
        """Call `done` until it succeeds at one of the nodes, because the ring may break again briefly on a busy
        machine."""
        last: list[ClientError] = []

        def tried() -> bool:
            for node in self.testbed.ids:
                try:
                    done(node)
                    return True
                except ClientError as error:
                    last[:] = [error]
            return False

        if not becomes_true(tried, RECOVERY):
            raise Broken(f"{what}: failed for {RECOVERY:g} s after the repair: {last[0].message}")

    def _make(self, folder: str, node: int) -> None:
        with self.testbed.client(node) as client:
            client.mkdir(folder, parents=True)

    def _remove(self, folder: str, node: int) -> None:
        with self.testbed.client(node) as client:
            if any(entry["path"] == folder for entry in client.ls()["entries"]):
                client.remove(folder, recursive=True)

    # checks

    def _check_round(self, folder: str, keys: list[str]) -> None:
        for writer in self.writers:
            if writer.is_alive():
                raise Broken(
                    f"{writer.name} is still waiting for an answer {4 * PATIENT:g} s after the end of the round"
                )
            if writer.unexpected:
                raise Broken(f"unexpected answer: {writer.unexpected[0]}")
        last_client = self._client(CLIENTS, folder, keys, threading.Event())
        calls = [call for writer in self.writers for call in writer.calls] + self._final_calls(
            last_client, folder, keys
        )
        calls.sort(key=lambda call: call.invoked)
        for observer in (*self.writers, *self._pollers, *self._watchers):
            if observer.problem is not None:
                raise Broken(f"{observer.name}: {observer.problem!r}") from observer.problem
        read = self._read_logs()
        stores = [self._store_of(node, checks.outcomes_to_query(calls)) for node in self.testbed.ids]
        results = {
            node: listener.take_results() for node, listener in zip(self.testbed.ids, self._pollers, strict=True)
        }
        seen = Round(
            calls,
            [ack for writer in (*self.writers, last_client) for ack in writer.durable],
            [writer.shown for writer in self.writers],
            {node: verdicts for node, (verdicts, _, _) in results.items()},
            [sample for _, samples, _ in results.values() for sample in samples],
            [self._all_changes(watcher) for watcher in self._watchers],
            [*self.faults.paused, *((0, since, to) for since, to in self._stalls.take_stalls())],
            {node: rings for node, (_, _, rings) in results.items()},
            list(self.faults.down),
        )
        self.faults.down.clear()
        self.faults.paused.clear()
        kept = self._write_history(folder, seen, read)
        self.checker.check_round(seen, read, self._disks, stores)
        self._check_processes()
        for call in calls:
            self.outcomes[call.kind, call.outcome] += 1
        self.writers = []
        for path in kept:
            path.unlink()

    def _final_calls(self, client: Writer, folder: str, keys: list[str]) -> list[Call]:
        """Check L1: each node acknowledges a write, and every key can be read from every node, with all acknowledged
        writes."""
        writes = []
        for node in self.testbed.ids:
            writes.append(self._retry_call(client, "put", f"{folder}/last{node}", node))
            for key in keys:
                self._retry_call(client, "read", key, node)
        liveness.check_last_writes(clock(), writes)
        client.close()
        return client.calls

    @staticmethod
    def _retry_call(client: Writer, kind: str, key: str, node: int) -> Call:
        """Repeat the call until it succeeds, because the ring may break again briefly on a busy machine."""
        deadline = clock() + RECOVERY
        while True:
            ident = client.new_id(node)
            if ident:
                call = client.record_call(ident, kind, key, node, key.encode() if kind == "put" else None)
                client.send(call, node, ident, PATIENT)
                if call.outcome == ACKED:
                    return call
            if clock() >= deadline:
                raise Broken(
                    f"{kind} of {key} at node {node}: failed for {RECOVERY:g} s after the repair: {client.unexpected}"
                )

    def _read_logs(self) -> NewRecords:
        """Wait until all logs are equally long, because a member may write unclaimed records slightly later. Return the
        new records."""
        problem: list[str] = []
        read: list[NewRecords] = []

        def alike() -> bool:
            try:
                ends = self._disks.ends()
                problem[:] = [f"their last indexes are {ends}"]
                if len(set(ends.values())) == 1:
                    read.append(self._disks.read_new())
            except (OSError, ValueError) as error:  # a daemon is removing obsolete files
                problem[:] = [str(error)]
            return bool(read)

        if not becomes_true(alike, RECOVERY):
            raise Violation(clock(), "S1", f"the logs were not equal within {RECOVERY:g} s: {problem[0]}")
        return read[0]

    def _store_of(self, node: int, calls: list[Call]) -> Any:
        with self.testbed.client(node, PATIENT) as client:
            return checks.store_of(node, client, calls)

    def _all_changes(self, watcher: Watcher) -> list[Any]:
        """Wait until a watcher has received all changes to the tree, and return them."""
        wanted = self._disks.state.revision
        if not becomes_true(lambda: watcher.known >= wanted or watcher.problem, RECOVERY):
            raise Violation(
                clock(), "watch", f"{watcher.name} received only {watcher.known} of {wanted} revisions after the repair"
            )
        return watcher.take_changes()

    def _check_processes(self) -> None:
        """Raise Broken for internal errors of a daemon, Violation for quarantined data that is missing (S5)."""
        for node in self.testbed.ids:
            self.largest = max(self.largest, self.testbed.rss(node))
            if "Traceback" in self.testbed.log(node):
                raise Broken(f"node {node} logged a traceback: see {self.testbed.lab.log(node)}")
            with self.testbed.client(node, PATIENT) as client:
                bugs = client.status()["socket"]["bugs"]
                discarded = client.discarded()["discarded"]
            if bugs:
                raise Broken(f"node {node} failed {bugs} operations with an internal error")
            for row in discarded:
                if not Path(row["file"]).exists():
                    raise Violation(clock(), "S5", f"node {node} lists {row['id']}, but {row['file']} is missing")
            self._quarantined[node] = len(discarded)
        self.checker.counts["S5: quarantined data"] = sum(self._quarantined.values())

    def _write_history(self, folder: str, seen: Round, read: NewRecords) -> list[Path]:
        """Write the round's history to files, which are kept if a promise is broken. Return their paths."""
        parts: dict[str, list[Any]] = {
            "calls": seen.calls,
            "durable": seen.durable,
            "samples": seen.samples,
            "verdicts": [(node, event) for node, events in seen.verdicts.items() for event in events],
            "log": [*read.applied, *read.changes],
        }
        parts |= {f"watcher{number}": list(stream) for number, stream in enumerate(seen.watches)}
        written = []
        for name, rows in parts.items():
            path = self.testbed.directory / f"{folder}.{name}"
            path.write_text("".join(f"{row!r}\n" for row in rows), encoding="utf-8")
            written.append(path)
        return written


def node_state(node: int, status: Any) -> liveness.NodeState:
    """Return the state that a node reports."""
    ring, store = status["ring"], status["store"]
    return liveness.NodeState(
        node,
        ring["phase"],
        parse_ring(ring["id"]),
        tuple(ring["members"]),
        status["quorum"]["quorate"],
        store["state"],
        store["writable"],
        store["reason"],
    )

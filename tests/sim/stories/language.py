"""Defines the language of stories: a cluster, the events that happen to it, and the expected results.

    s = story(4)
    s.formed(); s.split([1, 2], [3, 4]); s.run(2.0)
    assert s.quorate() == set()
    s.refused(1, "x"); s.heal(); s.converges()

Verbs such as `kill` change the simulated world. Queries (queries.py) return plain values for `assert`. Participles
(`formed`, `acked`, `refused`) act, wait, and raise Violation if the named result does not occur. At the end the world
recovers, the cluster must converge, and every checker of the simulator runs.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager

from cfs.tree.operations import Kind, Operation
from clusterd.node.node import Node
from tests.sim.build import CONFIG, FOREIGN, MOVED
from tests.sim.checkers import planned_work
from tests.sim.checkers.changes import DONE, Change
from tests.sim.config_text import Draft
from tests.sim.generation import Generation
from tests.sim.history import ACKED, FAILED, REFUSED, UNKNOWN, Call
from tests.sim.network import PathKey, address_of
from tests.sim.recovery import recover, request
from tests.sim.restarts import Bystanders, may_fail
from tests.sim.stories.branches import Crashes, Fork, Section, lose_each
from tests.sim.stories.queries import Queries
from tests.sim.stories.stage import Stage
from tests.sim.stories.wire import DropRule, Message
from transport.ids import NodeId

GROUP, PID = b"story", 100
STEP = 0.005  # seconds between checks of a condition that is waited for
PATIENCE = 8.0  # seconds after which the wait fails


class StoryCluster(Queries):
    """The cluster of a story. Nodes are 1 to n; times are virtual seconds."""

    def __init__(self, stage: Stage, fork: Fork) -> None:
        super().__init__(stage)
        self.guests = stage.guests
        self._fork = fork
        self._stretches: list[Section] = []
        self._numbers = 0
        self._operations: dict[bytes, Operation] = {}
        self._cut: list[PathKey] = []
        self.converged = False

    # -- events ----------------------------------------------------------------------------------------------

    def run(self, seconds: float) -> None:
        self.stage.clock.run(self.stage.clock.now + seconds)
        self._leave_stretches()

    def until(self, true: Callable[[], bool], what: str, within: float = PATIENCE) -> None:
        """Run until `true()`. Raises Violation, naming `what` was waited for, if that takes too long."""
        clock = self.stage.clock
        end = clock.now + within
        while not true():
            if clock.now >= end:
                raise self.stage.fail(f"waited {within:g} s for {what}: {self}")
            clock.run(clock.now + STEP)
            self._leave_stretches()

    def _leave_stretches(self) -> None:
        for stretch in self._stretches:
            stretch.check()

    def start(self, *nodes: NodeId) -> None:
        for node in nodes:
            self._host(node).start()

    def start_alone(self, node: NodeId) -> None:
        """Start a node in local mode (`clusterd --local`)."""
        self._host(node).start(alone=True)

    def kill(self, *nodes: NodeId) -> None:
        """Kill nodes with SIGKILL. Data written to the disk stays."""
        for node in nodes:
            self._host(node).kill()

    def power_off(self, *nodes: NodeId) -> None:
        """Cut the power of nodes. Data not synced to the disk is lost."""
        for node in nodes:
            self._host(node).kill(power=True)

    def leave(self, *nodes: NodeId) -> None:
        """Stop nodes cleanly."""
        for node in nodes:
            self._host(node).leave()

    def split(self, *parts: Iterable[NodeId]) -> None:
        """Split the network into parts whose nodes reach only each other. Earlier cuts are healed first."""
        self.heal()
        where = {node: number for number, part in enumerate(parts) for node in part}
        assert set(where) >= set(self.stage.plan.nodes), "every node must be in a part"
        for key in self.stage.network.paths:
            if where.get(key[0]) != where.get(key[1]):
                self._close(key)

    def cut(self, *ways: tuple[NodeId, NodeId]) -> None:
        """Cut the network from the first to the second node of each pair, on all links. The other direction still
        works."""
        for key in self.stage.network.paths:
            if key[:2] in ways:
                self._close(key)

    def disconnect(self, a: NodeId, b: NodeId) -> None:
        """Cut the network between two nodes in both directions."""
        self.cut((a, b), (b, a))

    def heal(self) -> None:
        """Heal all cuts of the network."""
        for key in self._cut:
            self.stage.network.heal(key)
        self._cut.clear()

    def _close(self, key: PathKey) -> None:
        self.stage.network.cut(key)
        self._cut.append(key)

    def filter_packets(self, longest: int, *nodes: NodeId) -> None:
        """Drop packets above `longest` bytes, and trains of datagrams as well, to and from `nodes` (default: all)."""
        for key in self.stage.network.paths:
            if not nodes or not {*nodes}.isdisjoint(key[:2]):
                self.stage.network.change(key, filter=longest)

    def lose_packets(self, link: int, share: float) -> None:
        """Lose this share of the packets on a link, at random, on the way from each node to those with higher ids."""
        for key in self.stage.network.paths:
            if key[2] == link and key[0] < key[1]:
                self.stage.network.change(key, loss=share)

    def set_round_trip(self, seconds: float, *nodes: NodeId) -> None:
        """Let a round trip between each of `nodes` (default: all) and any other node take this long."""
        for key in self.stage.network.paths:
            if not nodes or not {*nodes}.isdisjoint(key[:2]):
                self.stage.network.change(key, delay=seconds / 2)

    def stall(self, seconds: float, *nodes: NodeId, loses: bool = False) -> None:
        """Hold back all packets to and from `nodes` (default: all) for a while, or lose them."""
        network = self.stage.network
        keys = [key for key in network.paths if not nodes or not {*nodes}.isdisjoint(key[:2])]
        for key in keys:
            (network.cut if loses else network.clog)(key)
        self.run(seconds)
        for key in keys:
            (network.heal if loses else network.unclog)(key)

    def expect_host(self, node: NodeId, round_trip: float) -> None:
        """Do what `node` does before it admits a host that is this far from all members."""
        host, running = self._host(node), self._running(node)
        least = running.timeouts.expect_host([round_trip] * len(self.ring(node)), host.now())
        self.until(lambda: running.agreement.shortest_exclusion >= least, "longer timeouts")

    def pause(self, node: NodeId, seconds: float) -> None:
        """Stop a node's process for a while, as SIGSTOP does."""
        self._host(node).pause()
        self.run(seconds)
        self._host(node).resume()

    def lose_disk(self, node: NodeId) -> None:
        """Crash a node and replace its disk with an empty one."""
        host = self._host(node)
        host.kill(power=True)
        host.wipe(keep_marker=False)
        self.stage.history.disk_losses.append((self.stage.clock.now, node))

    def restore_disk(self, node: NodeId, saved: Generation | None) -> None:
        """Crash a node and restore the disk that `saved_disk` returned."""
        host = self._host(node)
        host.kill(power=True)
        host.storage.restore(saved)

    def saved_disk(self, node: NodeId) -> Generation | None:
        """Return the content of the disk of a stopped node."""
        return self._host(node).storage.store.backup()

    def fill_disk(self, *nodes: NodeId, full: bool = True) -> None:
        """Fill the disks of nodes; full=False frees space again."""
        for node in nodes:
            self._host(node).storage.store.full = full

    def hang_disk(self, *nodes: NodeId, hung: bool = True) -> None:
        """Let the disks of nodes hang; hung=False lets them continue."""
        for node in nodes:
            self._host(node).storage.hang(hung)

    def slow_disk(self, *nodes: NodeId, seconds: float) -> None:
        """Let each request to the stores of these nodes take this much longer."""
        for node in nodes:
            self._host(node).storage.log_delay = seconds

    def lose(self, matches: Callable[[Message], bool], times: int | None = 1) -> DropRule:
        """Lose the next `times` ring messages that match, and no others (tests/sim/stories/wire.py)."""
        return self.stage.wire.drop(matches, times)

    # -- enumerated failures ---------------------------------------------------------------------------------

    def each_loss(self, sample: int, pairs: int = 0) -> Section:
        """Repeat the `with` block, each time with a different ring message lost."""
        stretch = self._stretch("messages lost", sample, pairs)
        self.stage.wire.filters.append(lose_each(stretch, self._now))
        return stretch

    def each_crash(self, sample: int, pairs: int = 0) -> Section:
        """Repeat the `with` block, each time with a node that crashes just before or after an input of some process.

        Inputs are ring messages and answers of the disk.
        """
        stage = self.stage
        stretch = self._stretch("crashes", sample, pairs)
        crashes = Crashes(
            stretch,
            self._now,
            lambda: [host.me for host in self._up()],
            lambda node, power: self._host(node).kill(power),
            self._soon,
        )
        stage.wire.filters.append(crashes.count_message)
        stage.started.append(crashes.intercept)
        for host in self._up():
            crashes.intercept(host.me, self._running(host.me))
        return stretch

    def _stretch(self, what: str, sample: int, pairs: int) -> Section:
        stretch = Section(self._fork, str(self.stage.plan.seed), what, sample, pairs)
        self._stretches.append(stretch)
        return stretch

    def _now(self) -> float:
        return self.stage.clock.now

    def _soon(self, action: Callable[[], None]) -> None:
        self.stage.clock.after(0.0, action)

    # -- operators -------------------------------------------------------------------------------------------

    def expected(self, node: NodeId, votes: int, for_good: bool = False) -> str:
        """Run `clusterctl expected VOTES` on a node. Return the reason if it is refused, else "".

        for_good: the other nodes are permanently lost, as `recover` declares them.
        """
        return self._request(node, lambda running, now: running.set_expected_votes(votes, now, for_good))

    def recover(self, node: NodeId) -> str:
        """Declare this node's copy authoritative, and wait until it accepts writes. Return the reason if it is refused,
        else "". An arbiter records the recovery first."""
        before = self.era(node)
        refusal = recover(self.stage.clock, self._host(node))
        if not refusal:
            self.until(lambda: self.era(node) > before and self.writable(node), "the recovered store")
        return refusal

    def rotate_key(self, node: NodeId) -> None:
        """Run `clusterctl key rotate` on a node, and wait until all have the new key."""
        self._wait_done(self.stage.administrator.rotate(self._host(node)))

    def remove(self, *nodes: NodeId, at: NodeId) -> None:
        """Remove `nodes` from the nodelist on node `at`, reload, and wait until the change is active."""
        self._wait_done(self.stage.administrator.remove_nodes(self._host(at), *nodes))

    def remove_unreported(self, *nodes: NodeId, at: NodeId, by: NodeId) -> str:
        """Remove `nodes` as `remove` does, but cut node `by` off before it receives the last agreement. Return the
        reason if the removal is refused, else ""."""
        return self._unreported(lambda: self.stage.administrator.remove_nodes(self._host(at), *nodes), at, by)

    def set_token_unreported(self, timeout_ms: int, at: NodeId, by: NodeId) -> None:
        """Change totem.token as `set_token` does, but cut node `by` off before it receives the last agreement."""
        refusal = self._unreported(lambda: self.stage.administrator.set_token(self._host(at), timeout_ms), at, by)
        if refusal:
            raise self.stage.fail(f"token at node {at} refused: {refusal}")

    def _unreported(self, request: Callable[[], Change], at: NodeId, by: NodeId) -> str:
        before = self._running(by).active_config.config.config_version
        members = [self._running(node) for node in sorted(self.ring(at))]
        informed = [node for node in members if node.me != by]
        last = informed[-1].me
        self.hang_disk(last)  # it agrees only after writing that to its disk
        change = request()

        def waits_for_last() -> bool:
            under_way = self._running(by).agreement._change
            return under_way is not None and len(under_way.agreed) == len(members) - 1

        self.until(lambda: change.outcome == REFUSED or waits_for_last(), "an end")

        def applied() -> bool:
            return all(node.active_config.config.config_version > before for node in informed)

        rule = self.lose(
            lambda m: m.receiver == by and (applied() or (m.kind, m.author) == ("multicast", last)), times=None
        )
        self.hang_disk(last, hung=False)
        if change.outcome != REFUSED:
            self.until(applied, "the last agreement")
            self.run(0.005)  # messages on their way to `by` are lost too
        rule.left = 0
        if self._running(by).active_config.config.config_version > before:
            raise self.stage.fail(f"node {by} has received the change")
        return change.why

    def move(self, at: NodeId) -> None:
        """Give all nodes addresses in another network, on every link, reload on node `at`, and wait until the change is
        active there."""
        self._wait_done(self.stage.administrator.move_all(self._host(at)))

    def set_token(self, timeout_ms: int, at: NodeId) -> None:
        """Change totem.token, reload on node `at`, and wait until the change is active there."""
        self._wait_done(self.stage.administrator.set_token(self._host(at), timeout_ms))

    def postpone_arbiter(self) -> None:
        """Give all nodes a configuration without the quorum device. They must be stopped."""
        draft = Draft(self.stage.administrator.text(), 1)
        draft.quorum.items = [item for item in draft.quorum.items if isinstance(item, tuple)]
        for node in draft.nodes:
            self._host(node).storage.files[CONFIG] = draft.text()

    def set_up_arbiter(self, at: NodeId) -> None:
        """Add the quorum device after `postpone_arbiter`, and wait until the change is active on node `at`."""
        self._wait_done(self.stage.administrator.set_up_arbiter(self._host(at)))

    def mount(self, *nodes: NodeId) -> None:
        """Request the store level that a mounted tree needs."""
        for node in nodes:
            self._request(node, lambda running, now: running.request_level(now))

    def set_votes(self, node: NodeId, votes: int, at: NodeId) -> None:
        """Change the votes of `node`, reload on node `at`, and wait until the change is active there."""
        self._wait_done(self.stage.administrator.set_votes(self._host(at), node, votes))

    def set_sites(self, sites: str, at: NodeId) -> None:
        """Give each node the site with its letter, reload on node `at`, and wait until the change is active there."""
        self._wait_done(self.stage.administrator.set_sites(self._host(at), sites))

    def unplug(self, *nodes: NodeId) -> None:
        """Cut nodes off from the network that `move` changes to."""
        links = self.stage.plan.links
        self.stage.network.dead |= {address_of(node + (MOVED << 8), link) for node in nodes for link in links}

    def add(self, node: NodeId, at: NodeId, joins: bool = True) -> None:
        """List a new machine on node `at`, reload, copy its files and start it. Wait until it has joined.

        joins=False: only wait until it is listed everywhere.
        """
        self._wait_done(self.stage.administrator.add_node(self._host(at), node))
        if not joins:
            self.until(
                lambda: all(node in self._running(h.me).active_config.config.votes for h in self._up()), "a new list"
            )
            return
        self.until(lambda: self._host(node).up and node in self.ring(at) and at in self.quorate(), f"node {node}")

    def _wait_done(self, change: Change) -> None:
        self.until(lambda: change.outcome != "", f"an answer to {change.what}")
        if change.outcome != DONE:
            raise self.stage.fail(f"{change.what} at node {change.node} {change.outcome}: {change.why}")

    def _request(self, node: NodeId, what: Callable[[Node, float], object]) -> str:
        return request(self._host(node), what)

    def miss_change(self, node: NodeId, key: str, value: str) -> None:
        """Give all stopped nodes except `node` a newer configuration, which `node` cannot accept.

        It changes totem's `key` and adds a link, for which it lists an address that `node` does not have.
        """
        administrator, links = self.stage.administrator, self.stage.plan.links
        draft = Draft(administrator.text(), 1)
        draft.version += 1
        draft.totem.set(key, value)
        for each, section in draft.nodes.items():
            place = each + (FOREIGN << 8) if each == node else each
            section.set(f"ring{len(links)}_addr", address_of(place, len(links))[0])
        for host in self.stage.hosts.values():
            if host.me in draft.nodes:
                host.storage.files[CONFIG] = administrator.text() if host.me == node else draft.text()

    def give_address(self, node: NodeId) -> None:
        """Give `node` the address that it lacks after `miss_change`."""
        self.stage.recipe.given.add(node)

    # -- clients ---------------------------------------------------------------------------------------------

    def write(self, node: NodeId, key: str, expected: int | None = None, value: str = "") -> Call:
        """Let a client on `node` write a file. expected: only if it has this revision (0: if it does not exist)."""
        self._numbers += 1
        number, host, history = self._numbers, self._host(node), self.stage.history
        data = (value or f"{number} {key}").encode()
        ident = number.to_bytes(4, "big") + b"-story-" + bytes(5)
        kind, now = "put" if expected is None else "cas", self.stage.clock.now
        call = Call(ident, kind, key, node, host.process_number, -1, now, data, expected, sent_at=now)
        operation = Operation(ident, Kind.PUT, key, data, condition=expected, writer=node, time=number)
        operation.since = host.socket.log_index()
        self._operations[ident] = operation
        history.calls.append(call)
        host.socket.write(call, operation)
        return call

    def retry(self, call: Call, node: NodeId) -> Call:
        """Let the same client repeat the operation on `node`, with the same id."""
        host = self._host(node)
        call.attempts += 1
        call.node, call.process, call.sent_at = node, host.process_number, self.stage.clock.now
        call.ended, call.outcome = None, ""
        host.socket.write(call, self._operations[call.id])
        return self.ended(call)

    def ended(self, call: Call) -> Call:
        """Run until the client has its answer."""
        self.until(lambda: call.ended is not None, f"an answer to {call}")
        return call

    def acked(self, node: NodeId, key: str, expected: int | None = None) -> Call:
        """Write a file, and require an acknowledgement."""
        return self._expect(self.ended(self.write(node, key, expected)), ACKED)

    def conflict(self, node: NodeId, key: str, expected: int) -> Call:
        """Write a file with an outdated revision, and require a conflict."""
        return self._expect(self.ended(self.write(node, key, expected)), FAILED)

    def refused(self, node: NodeId, key: str) -> Call:
        """Write a file, and require an immediate refusal."""
        return self._expect(self.write(node, key), REFUSED)

    def unknown(self, call: Call) -> Call:
        """Run until the client receives the answer that the outcome is unknown."""
        return self._expect(self.ended(call), UNKNOWN)

    def _expect(self, call: Call, outcome: str) -> Call:
        if call.outcome != outcome:
            raise self.stage.fail(f"expected {outcome}: {call} ({self.why_read_only(call.node) or call.code})")
        return call

    # -- groups ----------------------------------------------------------------------------------------------

    def join_group(self, *nodes: NodeId) -> None:
        """Let a process on each of these nodes join the story's group, and run until all members know all others."""
        for node in nodes:
            self.stage.processes.request(node, "join", GROUP, PID)
        self.until(lambda: all(self.group(node) >= {*nodes} for node in nodes), f"{nodes} to be in the group")

    def send_group(self, *nodes: NodeId) -> None:
        """Let the member on each of these nodes send a message."""
        for node in nodes:
            self.stage.processes.request(node, "send", GROUP, PID)

    # -- conditions ------------------------------------------------------------------------------------------

    def formed(self, *nodes: NodeId) -> None:
        """Start these nodes (default: all), and run until all running nodes form one quorate, writable ring."""
        self.start(*(nodes or self.stage.plan.nodes))
        self.until(self._is_complete, "one ring of all, quorate and writable")

    def _is_complete(self) -> bool:
        running = {host.me for host in self._up()}
        ready = all(self.ring(n) == running and self.writable(n) and self.state(n) == "synced" for n in running)
        return ready and self.quorate() == running

    @contextmanager
    def unnoticed_by(self, *nodes: NodeId) -> Iterator[None]:
        """Require that these nodes keep their verdict and a lease during the block, and that no write fails (L9)."""
        watching = Bystanders(self.stage, nodes)
        self.until(lambda: watching.have_leases, "the leases")
        yield
        watching.finish()
        self.until(lambda: watching.have_answers, "the last writes")
        planned_work.check(self.stage.history)

    def restarted(self, node: NodeId, down: float = 0.5) -> None:
        """Stop a node cleanly once it may fail, start it `down` seconds after its exit, and wait until it is back."""
        self.stopped(node)
        self.run(down)
        self.formed(node)

    def stopped(self, node: NodeId) -> None:
        """Stop a node cleanly once it may fail, and wait until its process has exited."""
        host = self._host(node)
        self.until(lambda: may_fail(host), f"node {node} to be spared")
        host.leave()
        self.until(lambda: not host.up, f"the exit of node {node}")

    def settled(self, *parts: Iterable[NodeId]) -> None:
        """Run until the running nodes form exactly these rings."""
        wanted = sorted(sorted(part) for part in parts)
        self.until(lambda: sorted(sorted(ring) for ring in self.rings()) == wanted, f"the rings {wanted}")

    def ready(self, *nodes: NodeId) -> None:
        """Run until these nodes accept writes."""
        self.until(
            lambda: all(self.writable(n) and self.state(n) == "synced" for n in nodes), f"{nodes} to take writes"
        )

    # -- the end ---------------------------------------------------------------------------------------------

    def converges(self) -> None:
        """Repair everything and start all nodes. Within the limits of L1 they must form one writable cluster."""
        self._cut.clear()
        self.stage.converge(lambda node: self.write(node, f"last{node}"))
        self.converged = True

    def finish(self) -> None:
        """End the story: let the cluster converge, unless it already has, and run every checker."""
        if not self.converged:
            self.converges()
        self.stage.judge()

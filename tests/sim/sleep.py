"""Puts nodes to sleep and wakes them, as `node sleep` and `node wake` do, and records what the nodes decide.

The changes come from the product's own plan (clusterd/config/sleep_plan.py). Powering off and the return of the votes
are the nodes' decisions (clusterd/node/sleep.py). tests/sim/checkers/sleep.py judges both.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from random import Random

from clusterd.config import device_section, sleep_plan
from clusterd.config.amend import Edit
from clusterd.config.draft import ConfigDraft
from clusterd.config.schema import ClusterConfig
from clusterd.node.events import PowerOff
from clusterd.node.node import Node
from clusterd.reconfig.active_config import ConfigApplied
from tests.sim.admin import Administrator
from tests.sim.build import SharedSetup
from tests.sim.checkers.changes import DONE, Change
from tests.sim.checkers.sleep import FellAsleep, Woke
from tests.sim.clock import Clock
from tests.sim.config_text import votes_in
from tests.sim.guests.load import Guests
from tests.sim.history import History, Violation
from tests.sim.host import SimulatedHost
from transport.errors import BadArgument
from transport.ids import NodeId

STEP = 0.05  # seconds between two looks of a command
ATTEMPTS = 4  # of an administrator whose command fails
IDLE = 2.0  # seconds without a change after which the daemons give the quorum device its votes
AWAKE_WITHIN = 45.0  # seconds after the last fault; a refused vote is proposed again less and less often


class Sleepers:
    """The sleeping nodes of one run.

    fell_asleep, woke: the records for the checker.
    refusals:          why commands have given up.
    cleans_up:         False to leave out the daemons' cleanup after interrupted commands (DeviceVotes).
    """

    def __init__(
        self,
        clock: Clock,
        random: Random,
        hosts: Mapping[NodeId, SimulatedHost],
        administrator: Administrator,
        recipe: SharedSetup,
        history: History,
        guests: Guests,
    ) -> None:
        self._clock = clock
        self._random = random
        self._hosts = hosts
        self._administrator = administrator
        self._recipe = recipe
        self._history = history
        self._guests = guests
        self._commands: dict[NodeId, object] = {}  # the newest one for each node; older ones end
        self._off: dict[NodeId, int] = {}  # node -> the process that has powered it off
        self._owed: dict[NodeId, bytes] = {}  # the last write that was acknowledged while the node was off
        self._configs: dict[tuple[NodeId, int], ClusterConfig] = {}
        self._balancing = False
        self.fell_asleep: list[FellAsleep] = []
        self.woke: list[Woke] = []
        self.refusals: list[str] = []
        self.cleans_up = True
        administrator.more |= {"sleep": self._sleep_any, "wake": self._wake_any}
        for host in hosts.values():
            host.listeners.append(self._on_event)

    # -- commands --------------------------------------------------------------------------------------------

    def _sleep_any(self, host: SimulatedHost) -> None:
        members = host.configured.members if host.configured is not None else ()
        awake = [node for node in members if node not in _config_of(host).sleeping]
        if awake:
            self.sleep(self._random.choice(awake), host)

    def _wake_any(self, host: SimulatedHost) -> None:
        if sleeping := sorted(_config_of(host).sleeping):
            self.wake(self._random.choice(sleeping), host)

    def sleep(self, node: NodeId, at: SimulatedHost) -> None:
        """Run `node sleep` on the host `at`. The command ends with that host's process."""
        edit = partial(sleep_plan.step_to_sleep, node=node, boot=self._hosts[node].boot, macs=())
        command = self._commands[node] = object()
        process, boot = at.process_number, self._hosts[node].boot

        def give_up_votes() -> None:
            if self._commands.get(node) is not command:
                return
            if (at.process_number, self._hosts[node].boot) == (process, boot):
                self._start(node, at, "sleep", edit)
            else:
                del self._commands[node]

        self._guests.evacuate(node, at.me, "sleep", give_up_votes)
        if not self._balancing:
            self._balancing = True
            self._balance(0)

    def wake(self, node: NodeId, at: SimulatedHost) -> None:
        """Run `node wake` on the host `at`."""
        host, mark = self._hosts[node], _config_of(at).sleeping.get(node)
        self._commands.pop(node, None)
        self._guests.recall(node, at.me, "sleep")
        if not host.up:
            host.start()
        elif mark is not None and mark.boot == host.boot:
            self._start(node, at, "wake", partial(sleep_plan.call_off_sleep, node=node))

    def interrupt(self) -> None:
        """End all commands, as Ctrl-C does."""
        self._commands.clear()

    def _start(self, node: NodeId, at: SimulatedHost, what: str, edit: Edit) -> None:
        command = self._commands[node] = object()
        process, boot = at.process_number, self._hosts[node].boot

        def step(last: Change | None, attempts: int) -> None:
            running = at.node
            if self._commands.get(node) is not command:
                return
            if running is None or at.process_number != process or self._hosts[node].boot != boot:
                del self._commands[node]
            elif at.paused or (last is not None and not last.outcome) or running.trial_coordinator.trial.is_open:
                self._clock.after(STEP, step, last, attempts)
            elif last is not None and last.outcome != DONE and attempts:
                self._clock.after(self._random.uniform(0.1, 0.6), step, None, attempts - 1)
            elif last is not None and last.outcome != DONE:
                self._give_up(node, last.why)
            elif at.configured is None or node not in at.configured.members:
                del self._commands[node]
            else:
                try:
                    change = self._administrator.apply(at, what, edit)
                except BadArgument as error:
                    self._give_up(node, str(error))
                    return
                if change is None:
                    del self._commands[node]
                else:
                    self._clock.after(STEP, step, change, attempts)

        step(None, ATTEMPTS)

    def _give_up(self, node: NodeId, why: str) -> None:
        del self._commands[node]
        self.refusals.append(why)

    def _balance(self, version: int) -> None:
        """Give the quorum device its votes if nothing has changed for a while, as the daemon's DeviceVotes does."""
        hosts = [host for _, host in sorted(self._hosts.items()) if host.can_connect()]
        first = next((host for host in hosts if host.node is not None and host.node.quorate(host.now())), None)
        if first is not None and _config_of(first).config_version == version and self._balancing:
            self._balance_at(first)
        if self._balancing:
            self._clock.after(IDLE, self._balance, 0 if first is None else _config_of(first).config_version)

    def _balance_at(self, host: SimulatedHost) -> None:
        draft = ConfigDraft(_config_of(host).text) if host.node is not None else None
        if self.cleans_up and draft is not None and not sleep_plan.is_device_balanced(draft):
            edit = partial(device_section.step_towards, votes=device_section.wanted_votes(draft))
            self._administrator.apply(host, "device-votes", edit, lambda: self._balance_at(host))

    def put_some_to_sleep(self) -> tuple[NodeId, ...]:
        """Try to put up to two nodes to sleep in a healthy cluster. Return the nodes that are still running."""
        listed = self._administrator.listed()
        for node in self._random.sample(listed, min(len(listed) - 1, self._random.choice((1, 2, 2)))):
            self.sleep(node, self._hosts[node])
            latest = self._clock.now + AWAKE_WITHIN
            while self._hosts[node].up and self._clock.now < latest:
                if node not in self._commands and node not in _config_of(self._hosts[node]).sleeping:
                    break  # it has the last vote
                self._clock.run(self._clock.now + STEP)
        self._clock.run(self._clock.now + self._recipe.plan.tempo.settled)
        return tuple(node for node in listed if self._hosts[node].up)

    def wake_all(self) -> bool:
        """Wake every node, and run until all have their votes. Return False if no node has slept. Raises Violation."""
        if not self._balancing:
            return False
        self.interrupt()
        latest, calm_since = self._clock.now + AWAKE_WITHIN * self._recipe.plan.settings.slowness, self._clock.now
        while self._clock.now < calm_since + 0.5:
            if trouble := self._wake_next():
                calm_since = self._clock.now
                if self._clock.now > latest:
                    raise Violation(self._clock.now, "Z2", f"long after recovery, {trouble}")
            self._clock.run(self._clock.now + 2 * STEP)
        self._balancing = False
        return True

    def _wake_next(self) -> str:
        """Wake the nodes that need it. Return what is not finished yet."""
        trouble = ""
        for node in self._administrator.listed():
            host = self._hosts[node]
            if not host.up and self._administrator.may_start(node):
                host.start()
            if (running := host.node) is None:
                continue
            if running.sleep.is_falling_asleep and node not in self._commands:
                self.wake(node, host)
            if marked := sorted(_config_of(host).sleeping):
                trouble = trouble or f"node {node} lists {marked} as sleeping"
                trouble = f"node {node} has no vote: {running.sleep.obstacle}" if node in marked else trouble
            elif running.trial_coordinator.trial.is_open or running.agreement.pending_text:
                trouble = trouble or f"node {node} has an unfinished change"
            elif not sleep_plan.is_device_balanced(ConfigDraft(_config_of(host).text)):
                trouble = trouble or "the quorum device lacks its votes"
        return trouble

    # -- records ---------------------------------------------------------------------------------------------

    def _on_event(self, host: SimulatedHost, node: Node, event: object) -> None:
        life = host.me, host.process_number
        if life not in self._configs:  # the first event of a process
            self._configs[life] = node.active_config.config
            if self._off.pop(host.me, None) is not None and self._history.durable:
                self._owed[host.me] = self._history.durable[-1].id
        if isinstance(event, PowerOff) and not node.shutdown.is_active:
            self._off[host.me] = host.process_number
            self.fell_asleep.append(self._describe_sleep(host, node))
        elif isinstance(event, ConfigApplied):
            before, self._configs[life] = self._configs[life], event.config
            self._record_wake(host, node, before, event.config)

    def _describe_sleep(self, host: SimulatedHost, node: Node) -> FellAsleep:
        members = [self._hosts[member] for member in (host.configured.members if host.configured else ())]
        return FellAsleep(
            at=self._clock.now,
            node=host.me,
            confirmed=not node.trial_coordinator.trial.is_open,
            files={one.me: votes_in(self._recipe.text_of(one.storage.files)).get(host.me, 0) for one in members},
            logs={one.me: one.storage.voter_set.get(host.me, 0) for one in members},
        )

    def _record_wake(self, host: SimulatedHost, node: Node, before: ClusterConfig, config: ClusterConfig) -> None:
        """Record a change that gives a marked node a vote, unless an administrator made it or it is a rollback."""
        mark, last = before.sleeping.get(host.me), node.trial_coordinator.last
        if mark is None or config.votes[host.me] <= before.votes[host.me]:
            return
        is_rollback = last is not None and last.back and last.now == config.config_version
        is_edit = any(change.body == config.text for change in self._administrator.recorder.log.changes)
        if config.config_version == before.config_version + 1 and not is_rollback and not is_edit:
            owed = self._owed.pop(host.me, None)
            caught_up = owed is None or host.storage.holds(owed)
            self.woke.append(Woke(self._clock.now, host.me, mark.boot != host.boot, caught_up))


def _config_of(host: SimulatedHost) -> ClusterConfig:
    assert host.node is not None
    return host.node.active_config.config

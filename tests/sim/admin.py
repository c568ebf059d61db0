"""Changes the cluster as an administrator would, while everything else goes on.

It takes the active configuration of a node, edits it, raises its version and passes it to that node
(Node.change_config), or writes it to corosync.conf in the tree. It also rotates keys (rotate_key) and sends
votequorum's runtime requests. A new machine gets the configuration and the authkey of a member. Stopped nodes are not
informed.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from random import Random

from cfs.tree.operations import ID_BYTES, Kind, Operation
from clusterd.config import device_section
from clusterd.config.amend import Edit
from clusterd.config.draft import ConfigDraft
from clusterd.node.node import Node
from clusterd.paths import CONFIGURATION
from clusterd.reconfig.tree_requests import find_request
from clusterd.records.removed_nodes import NAME as REMOVALS
from tests.sim import actions
from tests.sim.actions import ELSEWHERE, Action
from tests.sim.build import AUTHKEY, CONFIG, FOREIGN, KEYRING, MOVED, SharedSetup
from tests.sim.change_recorder import ChangeRecorder
from tests.sim.checkers import administration
from tests.sim.checkers.changes import DONE, REFUSED, Change
from tests.sim.clock import Clock
from tests.sim.config_edits import edit, expect_all
from tests.sim.config_text import Draft, votes_in
from tests.sim.host import SimulatedHost
from tests.sim.network import address_of
from transport.errors import ClusterError
from transport.ids import LinkId, NodeId, RingId


class Administrator:
    """Carries out actions, and records them in `recorder`."""

    def __init__(
        self,
        clock: Clock,
        random: Random,
        hosts: Mapping[NodeId, SimulatedHost],
        recipe: SharedSetup,
        log: Callable[[str], None],
        write: Callable[[str, Operation, NodeId], None],
    ) -> None:
        """Wrap the simulated cluster. write: lets a client change the tree on a node (Workload.ask)."""
        self._clock = clock
        self._random = random
        self._hosts = hosts
        self._recipe = recipe
        self._log = log
        self._write = write
        self._ways = recipe.plan.random("configurations in the tree")
        self._numbers = 0
        self._final_changes: list[Change] = []
        self._rings: dict[NodeId, RingId] = {}
        self._healed = False
        self._switched_on: set[NodeId] = set()
        self.recorder = ChangeRecorder(clock, hosts, recipe, log, self._start_added)
        self.started = 0
        self.more: dict[str, Callable[[SimulatedHost], None]] = {}  # actions that other classes carry out

    def schedule(self, planned: tuple[Action, ...]) -> None:
        for action in planned:
            self._clock.at(action.at, self._act, action)

    # -- the cluster as the administrator sees it ------------------------------------------------------------

    def text(self) -> bytes:
        """Return the newest active configuration, or the initial one if no node is running."""
        texts = [host.node.active_config.config for host in self._hosts.values() if host.node is not None]
        return max(texts, key=lambda config: config.config_version).text if texts else self._recipe.text

    def listed(self) -> tuple[NodeId, ...]:
        return tuple(sorted(votes_in(self.text())))

    def may_start(self, node: NodeId) -> bool:
        """Return True if the machine has a configuration on disk, or is listed in the initial one."""
        return CONFIG in self._hosts[node].storage.files or node in votes_in(self._recipe.text)

    def equip(self, node: NodeId) -> None:
        """Copy a member's configuration and authkey to this machine, unless it already has a configuration."""
        if CONFIG in self._hosts[node].storage.files:
            return
        having = [host for host in self._hosts.values() if node in votes_in(self._recipe.text_of(host.storage.files))]
        if having:
            newest = max(
                having,
                key=lambda host: (host.can_connect(), self._recipe.version_of(host.storage.files), -host.me),
            )
            self._copy(newest.storage.files, node)

    def on_healed(self) -> None:
        """From now on, start any node that is added, because an interrupted change may still become active after all
        faults have ended."""
        self._healed = True

    def _copy(self, source: dict[str, bytes], node: NodeId) -> None:
        files = self._hosts[node].storage.files
        files[CONFIG] = self._recipe.text_of(source)
        files[AUTHKEY] = self._recipe.authkey_of(source)
        files.pop(KEYRING, None)
        files.pop(REMOVALS, None)

    def _choose_node(self, but: NodeId = 0) -> SimulatedHost | None:
        """Return a listed node to work on, usually a quorate one."""
        running = [self._hosts[n] for n in self.listed() if n != but and self._hosts[n].can_connect()]
        able = [host for host in running if host.node is not None and host.node.quorate(host.now())]
        pool = able if able and self._random.random() < 0.9 else running
        return self._random.choice(pool) if pool else None

    def _may_act(self, host: SimulatedHost, removed: NodeId = 0) -> bool:
        """Return True unless a careful administrator must wait.

        Such an administrator waits until every node reports that all are in one ring, and until earlier requests are
        answered. Otherwise, both sides of a partition might make changes. A node that is to be removed may be absent.
        """
        if not self._recipe.plan.careful or host.node is None:
            return True
        if host.configured is None or self.recorder.has_pending():
            return False
        for node in set(votes_in(host.node.active_config.config.text)) - {removed}:
            seen = self._hosts[node].configured
            if seen is None or seen.ring_id != host.configured.ring_id or node not in host.configured.members:
                return False
        return True

    # -- actions ---------------------------------------------------------------------------------------------

    def _act(self, action: Action) -> None:
        host = self._choose_node()
        if host is None or host.node is None or not self._may_act(host):
            return
        self.started += 1
        self._log(f"administrator at node {host.me}: {action.kind}")
        draft, what = self._draft(host), action.kind
        match what:
            case _ if what in self.more:
                self.more[what](host)
            case "rotate":
                self.rotate(host)
            case "two-rotations":
                other = self._choose_node(but=host.me)
                for one in (host, other):
                    if one is not None:
                        self.rotate(one)
            case "two-changes":
                other = host if self._recipe.plan.careful else self._choose_node(but=host.me)
                self._edit("token", draft, host)
                self._propose(host, draft, what)
                if other is not None and other.node is not None:
                    draft = self._draft(other)
                    self._edit("priority", draft, other)
                    self._propose(other, draft, what)
            case "wrong":
                self._edit(
                    self._random.choice(("wrong-address", "wrong-quorum", "wrong-value", "wrong-name")), draft, host
                )
                self._propose(host, draft, what)
            case "wrong-elsewhere":
                self._wrong_elsewhere(host, draft)
            case "stale":
                draft.version -= self._random.choice((1, 1, 2))
                self._propose(host, draft, what)
            case "set-expected" | "set-votes" | "cancel-wait":
                self._request(host, what)
            case "add":
                self._add(host, draft)
            case actions.RESHAPE:
                self._reshape(host, draft)
            case "remove" | "rejoin":
                self._remove(host, draft, comes_back=what == "rejoin")
            case _:
                self._edit(what, draft, host)
                self._propose(host, draft, what)
        if action.crash:
            self._clock.after(action.crash, self._crash)

    def _crash(self) -> None:
        running = [host for node, host in sorted(self._hosts.items()) if host.node is not None]
        if running:
            host = self._random.choice(running)
            host.kill(power=self._recipe.plan.settings.durability == "disk")
            self._clock.after(self._random.uniform(0.05, 1.0), host.start)

    def _draft(self, host: SimulatedHost) -> Draft:
        assert host.node is not None
        self._numbers += 1
        draft = Draft(host.node.active_config.config.text, self._numbers)
        draft.version += 1
        return draft

    def _edit(self, what: str, draft: Draft, host: SimulatedHost) -> None:
        edit(what, draft, host.me, self._recipe.plan.settings.token, self._random)

    def _wrong_elsewhere(self, host: SimulatedHost, draft: Draft) -> None:
        """Propose an address that is valid for all nodes except the machine that would get it.

        That machine must be in the ring. Otherwise the change would become active, and L1 could not hold for it.
        """
        members = host.configured.members if host.configured is not None else ()
        present = [node for node in sorted(draft.nodes) if node != host.me and node in members]
        if not present:
            return
        node, link = self._random.choice(present), self._random.choice(draft.links)
        draft.nodes[node].set(f"ring{link}_addr", address_of(node + (FOREIGN << 8), link)[0])
        change = self._propose(host, draft, ELSEWHERE)
        change.cannot = self.recorder.cannot[change.body] = node

    def _add(self, host: SimulatedHost, draft: Draft) -> None:
        out = [node for node in sorted(self._hosts) if node not in draft.nodes]
        if not out:
            return
        self._add_node(host, self._random.choice(out))

    def _add_node(self, host: SimulatedHost, node: NodeId) -> None:
        def add(draft: Draft) -> None:
            if node not in draft.nodes:
                addresses = {link: address_of(node, link)[0] for link in draft.links}
                draft.add(node, self._recipe.identity(node), addresses)
                expect_all(draft)

        self._change_nodes(host, "add", add, lambda: self._join(host, node))

    def _join(self, host: SimulatedHost, node: NodeId) -> None:
        """Copy the files of the member that added the machine, and start it."""
        machine = self._hosts[node]
        running = host.node
        if running is None:
            return
        machine.kill()
        files = {CONFIG: running.active_config.config.text, AUTHKEY: running.endpoint.security.current_key.secret}
        self._copy(files, node)
        self._clock.after(self._random.uniform(0.0, 0.5), machine.start)

    def _join_all(self, host: SimulatedHost, nodes: list[NodeId]) -> None:
        for node in nodes:
            self._join(host, node)

    def _remove(self, host: SimulatedHost, draft: Draft, comes_back: bool) -> None:
        others = [node for node in sorted(draft.nodes) if node != host.me]
        if len(others) < 2:
            return
        node = self._random.choice(others)
        if self._random.random() < 0.5:
            self._log(f"node {node} is switched off to be removed")
            self._hosts[node].kill()
            if self._random.random() < 0.6:  # starts later: it must stay out and do no harm
                later = self._random.uniform(2.0, 4.0)
                if (
                    self._hosts[node].process is not None
                ):  # otherwise it was only just added, and has no files of this cluster
                    self._clock.after(later, self._hosts[node].start)
            self._clock.after(self._random.uniform(0.0, 1.5), self._remove_now, host, node, comes_back)
            return
        self._remove_listed(host, node, comes_back)

    def _remove_now(self, host: SimulatedHost, node: NodeId, comes_back: bool) -> None:
        if host.can_connect() and host.node is not None and self._may_act(host, removed=node):
            self._remove_listed(host, node, comes_back)

    def _remove_listed(self, host: SimulatedHost, node: NodeId, comes_back: bool) -> None:
        """Remove a node that is still listed, unless fewer than two would be left."""

        def remove(draft: Draft) -> None:
            if node in draft.nodes and len(draft.nodes) > 2:
                draft.remove(node)
                draft.quorum.set("expected_votes", None)

        self._change_nodes(host, "remove", remove, (lambda: self._rejoin(node)) if comes_back else None, removed=node)

    def _change_nodes(
        self,
        host: SimulatedHost,
        what: str,
        edit: Callable[[Draft], None],
        then: Callable[[], None] | None,
        removed: NodeId = 0,
    ) -> None:
        """Change the list of nodes. Like the tools, take away the votes of the quorum device first, and give it the
        right number afterwards."""

        def change() -> None:
            if host.node is None:
                return
            draft = self._draft(host)
            before = draft.nodes.keys()
            edit(draft)
            if draft.nodes.keys() != before:
                self._propose(host, draft, what, finish)

        def finish() -> None:
            if then is not None:
                then()
            later = self._random.uniform(0.3, 1.5)  # a new node must join first
            self._clock.after(later, self._set_device_votes, host, device_section.wanted_votes, lambda: None)

        self._set_device_votes(host, lambda _: 0, change, removed)

    def _set_device_votes(
        self,
        host: SimulatedHost,
        wanted: Callable[[ConfigDraft], int],
        then: Callable[[], None],
        removed: NodeId = 0,
    ) -> None:
        """Change the votes of the quorum device, if there is one, in steps of one vote."""
        if host.node is None or not self._may_act(host, removed):
            return
        draft = self._draft(host)
        config = ConfigDraft(draft.text())
        votes = wanted(config)
        if device_section.has_votes(config, votes):
            then()
            return
        device_section.step_towards(config, votes)
        changed = Draft(config.text, self._numbers)
        self._propose(host, changed, "device-votes", lambda: self._set_device_votes(host, wanted, then, removed))

    def _reshape(self, host: SimulatedHost, draft: Draft) -> None:
        """Add and remove several nodes in one change. At least two of the current nodes stay."""
        random = self._random
        others = [node for node in sorted(draft.nodes) if node != host.me]
        absent = [node for node in others if not self._hosts[node].can_connect()]
        out = [node for node in sorted(self._hosts) if node not in draft.nodes]
        removed = random.sample(absent if len(absent) > 1 else others, min(random.randint(0, 2), len(others) - 1))
        added = random.sample(out, min(random.randint(0 if len(removed) > 1 else 2 - len(removed), 2), len(out)))
        for node in removed:
            draft.remove(node)
        for node in added:
            draft.add(node, self._recipe.identity(node), {link: address_of(node, link)[0] for link in draft.links})
        draft.quorum.set("expected_votes", None)
        self._propose(host, draft, actions.RESHAPE, lambda: self._join_all(host, added))

    def _rejoin(self, node: NodeId) -> None:
        self._clock.after(self._random.choice((0.0, 0.02, 0.3, 1.0)), self._add_removed, node)

    def _add_removed(self, node: NodeId) -> None:
        host = self._choose_node(but=node)
        if host is None or not self._may_act(host):
            return
        self._add_node(host, node)

    def _request(self, host: SimulatedHost, what: str, value: int = -1) -> None:
        """Send a runtime request to votequorum. value: expected votes; random if negative."""
        random, change = self._random, self.recorder.start_change(host, what)
        members = sorted(votes_in(self.text()))

        def act(node: Node) -> None:
            try:
                if what == "set-expected":
                    node.set_expected_votes(value if value >= 0 else random.randint(1, len(members) + 1), host.now())
                elif what == "set-votes":
                    node.votequorum.set_votes(random.choice(members), random.randint(0, 3))
                else:
                    node.votequorum.cancel_wait_for_all()
                node.pump(host.now())
            except ClusterError as error:
                self.recorder.finish_change(change, REFUSED, str(error))
            else:
                self.recorder.finish_change(change, DONE)

        host.do(act)

    def end_override(self) -> None:
        """End a wait or a lack of votes that an override has left behind.

        A node that restarts forgets votes that were set at runtime, so fewer votes may be present than are needed or
        waited for. The operator then cancels the wait and sets expected votes to the number present.
        """
        views = [(self._hosts[node], running.votequorum.status()) for node, running in self._listed_running()]
        for host, view in views:
            if view.waiting_for_all:
                self._request(host, "cancel-wait")
                break
        for host, view in views:
            if 0 < view.verdict.total < view.verdict.quorum:
                self._request(host, "set-expected", view.verdict.total)
                break

    def _listed_running(self) -> list[tuple[NodeId, Node]]:
        running = ((node, self._hosts[node].node) for node in self.listed())
        return [(node, one) for node, one in running if one is not None]

    def rotate(self, host: SimulatedHost) -> Change:
        change = self.recorder.start_change(host, "rotate")

        def act(node: Node) -> None:
            try:
                change_id = node.rotate_key(host.now())
            except ClusterError as error:
                self.recorder.finish_change(change, REFUSED, str(error))
            else:
                self.recorder.on_accepted(change_id, change)

        host.do(act)
        return change

    def apply(
        self, host: SimulatedHost, what: str, edit: Edit, then: Callable[[], None] | None = None
    ) -> Change | None:
        """Propose one of the product's own edits. Return None if it changes nothing."""
        config = ConfigDraft(before := self._draft(host).text())
        edit(config)
        return None if config.text == before else self._propose(host, Draft(config.text, self._numbers), what, then)

    def change_nothing(self, host: SimulatedHost) -> Change:
        """Propose a new version of the same configuration."""
        return self._propose(host, self._draft(host), "nothing")

    def remove_nodes(self, host: SimulatedHost, *nodes: NodeId) -> Change:
        """Remove `nodes` from the list in one change, on `host`."""
        draft = self._draft(host)
        for node in nodes:
            draft.remove(node)
        return self._propose(host, draft, "remove")

    def move_all(self, host: SimulatedHost) -> Change:
        """Give every node its other address on every link, in one change."""
        draft = self._draft(host)
        for node, section in draft.nodes.items():
            for link in draft.links:
                section.set(f"ring{link}_addr", address_of(node + (MOVED << 8), link)[0])
        return self._propose(host, draft, "address")

    def set_token(self, host: SimulatedHost, timeout_ms: int) -> Change:
        """Change the token timeout at runtime."""
        draft = self._draft(host)
        draft.totem.set("token", str(timeout_ms))
        return self._propose(host, draft, "token")

    def set_up_arbiter(self, host: SimulatedHost) -> Change:
        """Add the quorum device of the plan to a configuration that lacks it."""
        draft = self._draft(host)
        draft.quorum.items += Draft(self._recipe.text, 0).quorum.sections("device")
        return self._propose(host, draft, "device-votes")

    def set_votes(self, host: SimulatedHost, node: NodeId, votes: int) -> Change:
        """Change the votes of a node in the configuration."""
        draft = self._draft(host)
        draft.nodes[node].set("quorum_votes", str(votes))
        return self._propose(host, draft, "votes")

    def set_sites(self, host: SimulatedHost, sites: str) -> Change:
        """Change the sites of all nodes. sites: a letter for each."""
        draft = self._draft(host)
        for section, site in zip(draft.nodes.values(), sites, strict=True):
            section.set("site", site)
        return self._propose(host, draft, actions.SITE)

    def add_node(self, host: SimulatedHost, node: NodeId) -> Change:
        """List `node` on `host`. Once the change is active, copy its files and start it."""
        draft = self._draft(host)
        draft.add(node, self._recipe.identity(node), {link: address_of(node, link)[0] for link in draft.links})
        return self._propose(host, draft, "add", lambda: self._join(host, node))

    def start_final_changes(self) -> None:
        """Request a change and a key rotation after recovery. Both must succeed and disturb no ring."""
        host = self._hosts[self._random.choice(self.listed())]
        self._final_changes = [self.change_nothing(host)]
        self._rings = self._present_rings()
        self._clock.after(0.6, self._rotate_finally)

    def _rotate_finally(self) -> None:
        host = self._hosts[self._random.choice(self.listed())]
        node = host.node
        waits = node is None or node.active_config.old_keys or node.key_rotation.is_due
        if not waits and all(change.outcome == DONE for change in self._final_changes):
            self._final_changes.append(self.rotate(host))

    def check_final_changes(self, now: float) -> None:
        """Check the changes made after recovery. Raises Violation."""
        administration.check_final_changes(now, self._final_changes, self._rings, self._present_rings())

    def _present_rings(self) -> dict[NodeId, RingId]:
        return {node: running.endpoint.srp.ring_id for node, running in self._listed_running()}

    def _propose(self, host: SimulatedHost, draft: Draft, what: str, then: Callable[[], None] | None = None) -> Change:
        change = self.recorder.start_change(host, what)
        change.body, change.then = draft.text(), then
        in_tree = self._ways.random() < 0.5

        def act(node: Node) -> None:
            try:
                if in_tree:
                    self._request_in_tree(node, change)
                change_id = node.change_config(change.body, host.now())
            except ClusterError as error:
                self.recorder.finish_change(change, REFUSED, str(error))
            else:
                self.recorder.on_accepted(change_id, change)

        host.do(act)
        return change

    def _request_in_tree(self, node: Node, change: Change) -> None:
        """Treat the change as a write to corosync.conf in the tree, which is updated only once the change is active."""
        written = Operation(self._ways.randbytes(ID_BYTES), Kind.PUT, CONFIGURATION, change.body)
        asked, then = find_request(node.replica.state, written, node.active_config.config.text), change.then
        assert asked is not None and asked.text == change.body

        def follow() -> None:
            self._clock.after(0.0, self._write, "make", asked.operation, change.node)
            if then is not None:
                then()

        change.then = follow

    def _start_added(self, host: SimulatedHost, text: bytes) -> None:
        """Start nodes added by a change that no request is waiting for any more.

        These include removed nodes that are still running with an old configuration.
        """
        if not self._healed or self.recorder.is_pending(text):
            return
        before, version = votes_in(self.recorder.text_at(host.me)), self._recipe.version_of({CONFIG: text})
        for node in sorted(votes_in(text)):
            older = self._recipe.version_of(self._hosts[node].storage.files) < version
            if node not in before and older and node not in self._switched_on:
                self._switched_on.add(node)
                self._join(host, node)


def links_of(recipe: SharedSetup) -> list[LinkId]:
    """Return every link that a configuration of this run may have: the initial links and one more."""
    links = Draft(recipe.text, 0).links
    return [*links, *[k for k in range(8) if k not in links][:1]]

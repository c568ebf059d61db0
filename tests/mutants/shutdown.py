"""Mutants of a shutdown of the whole cluster: P2."""

from __future__ import annotations

from tests.mutants.mutant import Mutant

IN_ORDER = "a_shutdown_ends_writes_first_and_hosts_last"


def _mutant(name: str, old: str, new: str, why: str, story: str) -> Mutant:
    return Mutant(
        f"shutdown-{name}", "clusterd/node/shutdown.py", old, new, "story", why, harness=f"story:test_{story}"
    )


MUTANTS: list[Mutant] = [
    _mutant(
        "keeps-writing",
        "self._context.replica.end_writes(SHUTTING_DOWN, now)",
        "pass",
        "Guests can still start and move.",
        IN_ORDER,
    ),
    _mutant("ignores-own-guests", "not self._rank and ", "", "A host stops before its guests.", IN_ORDER),
    _mutant(
        "is-idle-at-its-start",
        "now >= self._informed_at and ",
        "",
        "After a restart of its daemon, a host stops before its guests.",
        "a_shutdown_waits_for_the_guests_of_a_daemon_that_restarts",
    ),
    _mutant(
        "ignores-other-guests",
        "is_idle and slowest >= Stage.IDLE",
        "is_idle",
        "A node gives up its quorum while guests run elsewhere.",
        IN_ORDER,
    ),
    _mutant(
        "order-of-one-node",
        "max([self._rank, *(peer.rank for peer in awaited)])",
        "self._rank",
        "A guest stops before those of other nodes that depend on it.",
        IN_ORDER,
    ),
    _mutant(
        "drops-pending-writes",
        " and not context.replica.has_pending",
        "",
        "The outcome of a pending write becomes unknown.",
        "a_shutdown_waits_for_a_pending_write",
    ),
    _mutant(
        "waits-for-ever",
        "self.deadline = min(self.deadline, now + end)",
        "self.deadline = now + 1e6",
        "One guest keeps all hosts on.",
        "a_shutdown_keeps_its_deadline_despite_a_guest",
    ),
    _mutant(
        "stops-before-all-closed",
        "slowest >= Stage.CLOSED or",
        "True or",
        "The remaining nodes can form a quorate ring, and change the votes.",
        "no_host_stops_while_another_node_has_quorum",
    ),
    _mutant(
        "keeps-the-arbiter",
        "context.votequorum.on_shutdown(now)\n                self._device.set_away(True, now)",
        "pass",
        "The arbiter records the node that stops last as the only holder of the data.",
        "either_node_writes_alone_with_the_arbiter_after_a_shutdown",
    ),
    _mutant(
        "spreads-while-powering-off",
        "Stage.RUNNING < peer.stage < Stage.OFF",
        "Stage.RUNNING < peer.stage",
        "A slow host stops those that have booted again.",
        "a_host_that_boots_is_not_stopped_by_one_that_is_still_powering_off",
    ),
    _mutant(
        "believes-old-notices",
        "0 <= now - echo / 1000 < self._silence",
        "True",
        "A process that was paused stops the cluster a second time.",
        "a_paused_node_ignores_a_shutdown_that_is_over",
    ),
    Mutant(
        "shutdown-guest-ignores-its-turn",
        "guests/service/shutdown.py",
        ' and rank_of(instance.text) >= state["turn"]:',
        ":",
        "P2",
        "Guests stop in any order.",
        harness="test:guests/service/test_shutdown.py::test_each_guest_stops_in_its_turn",
    ),
    Mutant(
        "shutdown-guest-gets-no-time",
        "guests/service/shutdown.py",
        "                await press_until_off(activity, instance, startup_of(instance.text).down)\n",
        "                await instance.execute('system_powerdown')\n",
        "P2",
        "A guest is switched off while it shuts down.",
        harness="test:guests/service/test_shutdown.py::"
        "test_a_guest_that_ignores_the_button_is_switched_off_after_its_own_time",
    ),
    Mutant(
        "shutdown-guest-outlasts-the-deadline",
        "guests/service/shutdown.py",
        'if state["late"] and instance',
        "if False and instance",
        "P2",
        "A guest that ignores its button still runs when its host stops.",
        harness="test:guests/service/test_shutdown.py::test_a_guest_is_switched_off_when_the_deadline_is_near",
    ),
    _mutant(
        "waits-for-a-silent-peer",
        " if now < peer.heard_at + self._silence]",
        "]",
        "A node that has failed keeps all hosts on until the deadline.",
        "a_paused_node_ignores_a_shutdown_that_is_over",
    ),
    _mutant(
        "ignores-a-peer-at-first",
        "self._peers.setdefault(node, _Peer(now))",
        "self._peers.setdefault(node, _Peer(-inf))",
        "A host stops before the others have heard of the shutdown.",
        "a_shutdown_ends_writes_first_and_hosts_last",
    ),
    _mutant(
        "never-hurries",
        "0 if now >= self._hurry_at else ",
        "",
        "One slow guest leaves the others no time to shut down.",
        "a_shutdown_keeps_its_deadline_despite_a_guest",
    ),
    _mutant(
        "is-never-late",
        "self.is_late = now >= self._late_at",
        "self.is_late = False",
        "Guests still run when their hosts stop.",
        "a_shutdown_keeps_its_deadline_despite_a_guest",
    ),
    Mutant(
        "shutdown-keeps-quorum-for-a-guest",
        "clusterd/node/shutdown.py",
        " or now >= (self._late_at + self.deadline) / 2:",
        ":",
        "story",
        "A guest that cannot be stopped keeps all hosts on.",
        harness="story:test_a_shutdown_keeps_its_deadline_despite_a_guest",
        also=(("clusterd/node/shutdown.py", "min(self._notice_at, self.deadline)", "self._notice_at"),),
    ),
    Mutant(
        "shutdown-waits-beyond-the-deadline",
        "clusterd/node/shutdown.py",
        " or now >= self.deadline):",
        "):",
        "story",
        "A node that has just failed keeps all hosts on beyond the deadline.",
        harness="story:test_a_shutdown_keeps_its_deadline_despite_a_node_that_has_just_failed",
        also=(("clusterd/node/shutdown.py", "min(self._notice_at, self.deadline)", "self._notice_at"),),
    ),
    Mutant(
        "shutdown-stays-in-the-ring",
        "clusterd/node/shutdown.py",
        "context.endpoint.srp.set_withdrawn(True, now)",
        "pass",
        "story",
        "A host that hangs while it powers off joins the ring of those that boot.",
        harness="story:test_a_host_that_boots_is_not_stopped_by_one_that_is_still_powering_off",
    ),
    _mutant(
        "returns-a-vote",
        "            self._sleep.stop()\n",
        "",
        "A node that wakes during the shutdown gets its vote back.",
        "no_vote_returns_during_a_shutdown",
    ),
    _mutant(
        "gives-way",
        "            self._give_way.stop()\n",
        "",
        "A node with a failed disk lets the others continue without it.",
        "no_node_gives_way_during_a_shutdown",
    ),
    Mutant(
        "shutdown-accepts-changes",
        "clusterd/node/node.py",
        "        if self.shutdown.is_active:\n            raise NoQuorum",
        "        if False:\n            raise NoQuorum",
        "story",
        "The votes can be changed during the shutdown.",
        harness="story:test_the_configuration_cannot_be_changed_during_a_shutdown",
    ),
    Mutant(
        "shutdown-lowers-the-expected-votes",
        "clusterd/node/node.py",
        "not self.shutdown.is_active and self.votequorum",
        "self.votequorum",
        "story",
        "Under allow_downscale, a node that stops takes its vote with it.",
        harness="story:test_a_node_that_stops_during_a_shutdown_lowers_no_expected_votes",
    ),
]

"""Log lines at the default level: each event is logged once, and transient states are not logged."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from types import SimpleNamespace
from typing import Any

import pytest

from cfs.events import TreeReplaced
from cfs.node_status.cluster_log import ClusterLog
from clusterd.control.log_kinds import LogKind, tag_of
from clusterd.daemon.event_log import EventLog
from clusterd.daemon.link_log import LASTING
from clusterd.reconfig.active_config import KeysChanged
from clusterd.reconfig.events import TrialEnded, TrialStarted
from transport.events import ConfigurationChange, PathChange
from transport.ids import RingId


class Lines:
    """A Log that keeps the lines above debug level."""

    def __init__(self) -> None:
        self.said: list[str] = []

    def debug(self, event: str, **fields: Any) -> None: ...

    def info(self, event: str, **fields: Any) -> None:
        self.said.append(event)

    warning = error = info


class Told:
    """An event log with its lines and events, and a store whose status can be set."""

    def __init__(self) -> None:
        self.log = Lines()
        self.events: list[Any] = []
        self.store = SimpleNamespace(state="syncing", writable=False, reason="", revision=0, alarm=False)
        self.paths = [
            SimpleNamespace(peer=peer, name=f"hp{peer}", link=link, state="down", reason="no response")
            for peer in (2, 3)
            for link in (0, 1)
        ]
        self.history = ClusterLog()
        self.trial = SimpleNamespace(is_open=False, waits_for_disk=False, missing=lambda: ("no contact with hp3",))
        config = SimpleNamespace(me=1, votes={1: 1, 2: 1, 3: 1}, name_of="hp{}".format, config_version=2)
        config.transport = SimpleNamespace(totem=SimpleNamespace(token=0.6))
        node: Any = SimpleNamespace(
            me=1,
            replica=SimpleNamespace(status=lambda: self.store),
            active_config=SimpleNamespace(config=config),
            endpoint=SimpleNamespace(links=SimpleNamespace(path_rows=lambda: self.paths)),
            node_status=SimpleNamespace(log=self.history),
            trial_coordinator=SimpleNamespace(trial=self.trial),
        )
        notify: Any = SimpleNamespace(status=lambda text: None)
        self.waiting: list[Callable[[], None]] = []
        self.delays: list[float] = []
        self.teller = EventLog(node, self.log, notify, self.events.append, self._write, self._later)

    def _write(self, kind: LogKind, text: str, warn: bool) -> None:
        self.history.write_entry(1, 1, "root@pam", tag_of(kind), 1, 4 if warn else 6, text)

    def _later(self, seconds: float, what: Callable[[], None]) -> None:
        self.delays.append(seconds)
        self.waiting.append(what)

    def time_passes(self) -> None:
        while self.waiting:
            self.waiting.pop(0)()

    def status(self, state: str, reason: str = "", revision: int = 5) -> None:
        self.store = SimpleNamespace(state=state, writable=not reason, reason=reason, revision=revision, alarm=False)
        self.teller.on_store_status()

    def verdict(self, quorate: bool, reason: str) -> None:
        verdict: Any = SimpleNamespace(quorate=quorate, reason=reason, ring_id="1.2", members=(1, 2))
        self.teller.on_verdict(verdict)

    def ring(self, **incarnations: int) -> None:
        """Install a ring of these members, such as hp1=1."""
        members = {int(name.removeprefix("hp")): incarnation for name, incarnation in incarnations.items()}
        self.teller.on_membership(ConfigurationChange(True, RingId(4, 1, 1), tuple(members), incarnations=members))
        self.verdict(True, f"{len(members)} of 3 votes, 2 needed")

    def set_paths(self, state: str, *paths: tuple[int, int]) -> None:
        """Change the state of paths, each a peer and a link."""
        for row in self.paths:
            if (row.peer, row.link) in paths and row.state != state:
                row.state = state
                self.teller.on_path(PathChange(row.peer, row.link, state == "up", row.reason))


@pytest.fixture
def reported() -> Told:
    return Told()


CHANGING = "the cluster membership is changing"


def test_short_read_only_states_are_not_logged(reported: Told):
    """Each membership change briefly makes the store read-only. Only subscribers receive that state."""
    reported.status("synced")
    reported.status("syncing", CHANGING)
    reported.status("syncing", "waiting for nodes 1, 2 to save the same state to disk")
    reported.status("synced")
    reported.time_passes()
    assert reported.log.said == ["store: synced at revision 5, writable"]
    assert len(reported.events) == 4


def test_a_lasting_state_is_logged_with_its_latest_reason(reported: Told):
    """A store that stays read-only is logged once."""
    reported.status("synced")
    reported.status("syncing", CHANGING)
    reported.status("syncing", "this node is catching up")
    reported.time_passes()
    reported.time_passes()
    assert reported.delays == [LASTING]
    assert reported.log.said[1:] == ["store: syncing at revision 5, read-only: this node is catching up"]


def test_a_state_that_has_just_begun_is_not_logged_for_an_earlier_one(reported: Told):
    """A node that stops right after it has caught up does not log that it is leaving."""
    reported.status("syncing", "this node is catching up")
    reported.status("synced")
    reported.status("synced", "this node is leaving the cluster")
    reported.waiting.pop(0)()
    assert reported.log.said == ["store: synced at revision 5, writable"]


def test_a_store_that_only_lacks_quorum_is_not_logged(reported: Told):
    """The loss of quorum has its own line."""
    reported.status("synced")
    reported.verdict(False, "1 of 3 votes, 2 needed")
    reported.status("syncing", "this node is not quorate: 1 of 3 votes, 2 needed")
    reported.time_passes()
    reported.verdict(True, "2 of 3 votes, 2 needed")
    reported.status("synced")
    assert reported.log.said == ["store: synced at revision 5, writable"]


@pytest.mark.parametrize("state", ["damaged", "disk_error"])
def test_a_state_that_needs_an_administrator_is_logged_at_once(reported: Told, state: str):
    """A disk error is logged even if it is brief."""
    reported.status("synced")
    reported.status(state, "the disk is full")
    assert reported.log.said[-1] == f"store: {state} at revision 5, read-only: the disk is full"


def test_each_change_of_the_votes_is_logged(reported: Told):
    """The log shows how close the cluster is to losing quorum, even if the verdict stays the same."""
    reported.verdict(True, "3 of 3 votes, 2 needed")
    reported.verdict(True, "3 of 3 votes, 2 needed")
    reported.verdict(True, "2 of 3 votes, 2 needed")
    assert reported.log.said == ["still quorate: 2 of 3 votes, 2 needed"]
    assert [event["type"] for event in reported.events] == ["quorum"]


def test_replacing_an_empty_tree_is_not_logged(reported: Told):
    """At the first start of a cluster no data is replaced."""
    reported.status("syncing", "this node is catching up", revision=0)
    reported.teller.on_tree(TreeReplaced("taken over"))
    reported.status("synced", revision=7)
    assert not any("replaced" in line for line in reported.log.said)
    reported.teller.on_tree(TreeReplaced("taken over"))
    assert reported.log.said[-1].endswith("replaced: taken over")


ALL = (2, 0), (2, 1), (3, 0), (3, 1)


def test_a_reboot_of_another_node_is_four_lines(reported: Told):
    """The lines show which node is absent, why, and how many votes are left."""
    reported.set_paths("up", *ALL)
    reported.ring(hp1=1, hp2=1, hp3=1)
    reported.time_passes()
    reported.log.said.clear()
    reported.set_paths("down", (3, 0))
    reported.set_paths("down", (3, 1))
    reported.ring(hp1=1, hp2=1)
    reported.time_passes()
    reported.set_paths("up", (3, 0), (3, 1))
    reported.ring(hp1=1, hp2=1, hp3=2)
    reported.time_passes()
    assert reported.log.said == [
        "membership: hp3 stopped responding; still quorate: 2 of 3 votes, 2 needed",
        "hp3 is unreachable: no response",
        "membership: hp3 joined; still quorate: 3 of 3 votes, 2 needed",
        "hp3 is reachable again",
    ]


def test_a_failed_network_is_one_line_for_all_nodes(reported: Told):
    """A link that fails or works again is logged once, with the names of all nodes that were reachable over it."""
    reported.set_paths("up", *ALL)
    reported.time_passes()
    reported.set_paths("down", (2, 1), (3, 1))
    reported.time_passes()
    reported.set_paths("up", (2, 1), (3, 1))
    reported.time_passes()
    assert reported.log.said == [
        "link 1 to hp2, hp3 is down: no response",
        "link 1 to hp2, hp3 is up",
    ]


def test_an_isolated_node_logs_one_line_about_the_others(reported: Told):
    reported.set_paths("up", *ALL)
    reported.time_passes()
    reported.set_paths("down", *ALL)
    reported.time_passes()
    reported.set_paths("up", *ALL)
    reported.time_passes()
    assert reported.log.said == ["hp2, hp3 are unreachable: no response", "hp2, hp3 are reachable again"]


def test_a_node_that_returns_without_one_of_its_links_is_logged_with_that_link(reported: Told):
    reported.set_paths("up", *ALL)
    reported.time_passes()
    reported.set_paths("down", (3, 0), (3, 1))
    reported.time_passes()
    reported.set_paths("up", (3, 0))
    reported.time_passes()
    assert reported.log.said[1:] == ["hp3 is reachable again", "link 1 to hp3 is down: no response"]


def test_a_short_interruption_of_a_link_is_not_logged(reported: Told):
    reported.set_paths("up", *ALL)
    reported.time_passes()
    reported.set_paths("down", (3, 1))
    reported.set_paths("up", (3, 1))
    reported.time_passes()
    assert reported.log.said == []
    assert len(reported.events) == 6


def test_a_node_that_fails_right_after_its_start_is_logged(reported: Told):
    reported.set_paths("up", *ALL)
    reported.set_paths("down", (3, 0), (3, 1))
    reported.time_passes()
    assert reported.log.said == ["hp3 is unreachable: no response"]


def test_a_new_link_is_logged_when_it_works(reported: Told):
    """A link that was added has no line until it is up."""
    added = reported.paths.pop()
    reported.set_paths("up", *ALL)
    reported.time_passes()
    reported.paths.append(added)
    reported.set_paths("down", (3, 0))
    reported.set_paths("up", (3, 0))
    reported.time_passes()
    assert reported.log.said == []
    reported.set_paths("up", (3, 1))
    reported.time_passes()
    assert reported.log.said == ["link 1 to hp3 is up"]


def test_a_restarted_member_and_an_interruption_are_logged(reported: Told):
    """A ring that forms again with the same members was interrupted, which can mean that a host is overloaded."""
    reported.ring(hp1=1, hp2=1, hp3=1)
    reported.ring(hp1=1, hp2=1, hp3=2)
    reported.ring(hp1=1, hp2=1, hp3=2)
    assert reported.log.said == [
        "membership: hp2, hp3 joined",
        "membership: hp3 restarted",
        "membership: interrupted for a moment, but all members are still present",
    ]


def test_a_change_that_is_confirmed_soon_has_no_line_about_its_rollback(reported: Told):
    reported.teller.on_trial(TrialStarted(2, 60))
    reported.time_passes()
    assert reported.log.said == [] and len(reported.events) == 1
    reported.trial.is_open = True
    reported.teller.on_trial(TrialStarted(2, 60))
    reported.time_passes()
    assert reported.log.said == [
        "config: version 2 will be rolled back in 54 s: not confirmed by all nodes: no contact with hp3"
    ]


def test_only_the_result_of_a_key_rotation_is_logged(reported: Told):
    reported.teller.on_keys(KeysChanged("cluster key generation 2 created", step=True))
    reported.teller.on_keys(KeysChanged("cluster key generation 2 in use, created by hp1"))
    assert reported.log.said == ["config: cluster key generation 2 in use, created by hp1"]
    assert len(reported.events) == 2


def test_an_automatic_rollback_is_in_the_history_once(reported: Told):
    """The lowest-numbered member reports it. The command that made the change may have been interrupted."""
    ended = TrialEnded(5, False, ("no contact with hp3",), now=6, back=True, before=4, seconds=60)
    reported.ring(hp1=1, hp2=1)
    reported.teller.on_trial(ended)
    reported.teller.on_trial(replace(ended, reasons=()))  # by an administrator, whose command reports it
    texts = [entry.text for _, entry in reported.history.newest()]
    assert texts == ["configuration version 5 was rolled back on all nodes: no contact with hp3"]

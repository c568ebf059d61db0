"""Trials of changed configurations on whole nodes in memory (clusterd/reconfig/trial_coordinator.py)."""

from __future__ import annotations

import pytest

from clusterd.config.version import equal_except_version, with_version
from clusterd.reconfig.active_config import ConfigApplied
from clusterd.reconfig.agreement import ChangeConcluded
from clusterd.reconfig.events import TrialEnded, TrialStarted
from clusterd.records import prepared
from clusterd.records.trial_record import NAME, TrialState, decode
from tests.clusterd.arbitrated import ArbitratedCluster, device_section
from tests.clusterd.memory import MemoryCluster, config_text
from transport.errors import Refused

NEW_NETWORK = "10.7"
SLOWER, SLOWEST = " token: 700\n", " token: 800\n"


def make_cluster(nodes: int = 3) -> MemoryCluster:
    memory = MemoryCluster(nodes)
    memory.calendar_runs = True
    memory.run(3.0)
    return memory


def change_config(memory: MemoryCluster, text: bytes, at: int = 1) -> list[str]:
    """Propose a text at a node and return the objections. An accepted text has none."""
    host, ids = memory.hosts[at], list[bytes]()
    memory.run_action(at, lambda: ids.append(host.node.change_config(text, memory.now)))
    memory.run(0.3)
    return [
        reason for e in host.events if isinstance(e, ChangeConcluded) and e.change_id in ids for reason in e.reasons
    ]


def versions(memory: MemoryCluster) -> list[int]:
    return [host.node.active_config.config.config_version for host in memory.hosts.values() if host.alive]


def ended_trials(memory: MemoryCluster, node: int) -> list[TrialEnded]:
    return [event for event in memory.hosts[node].events if isinstance(event, TrialEnded)]


def is_whole(memory: MemoryCluster) -> bool:
    """Return True if all nodes are quorate in one ring and have the same text."""
    nodes = [host.node for host in memory.hosts.values()]
    same = len({node.active_config.config.text for node in nodes}) == 1
    return same and all(node.quorate(memory.now) and len(node.endpoint.srp.members) == len(nodes) for node in nodes)


@pytest.mark.slow
def test_new_addresses_that_work_are_kept() -> None:
    """A change to working addresses is kept within four seconds."""
    memory = make_cluster()
    assert change_config(memory, config_text(3, version=2, net=NEW_NETWORK)) == []
    memory.run(4.0)
    assert {ended_trials(memory, node)[0].kept for node in (1, 2, 3)} == {True}
    memory.run(100.0)
    assert versions(memory) == [2, 2, 2] and is_whole(memory)


@pytest.mark.slow
def test_a_network_that_one_node_cannot_reach_is_rolled_back() -> None:
    """If one node cannot use the new addresses, all nodes return to the old text after the deadline."""
    memory = make_cluster()
    memory.dead_addresses = {f"{NEW_NETWORK}.0.3"}
    assert change_config(memory, config_text(3, version=2, net=NEW_NETWORK)) == []
    memory.run(50.0)
    assert versions(memory) == [2, 2, 2] and not is_whole(memory)
    memory.run(15.0)
    assert versions(memory) == [3, 3, 3] and is_whole(memory)
    assert equal_except_version(memory.hosts[3].node.active_config.config.text, config_text(3))
    (ended,) = ended_trials(memory, 1)
    assert (ended.version, ended.now, ended.before, ended.back) == (2, 3, 1, True)
    assert ended.reasons == ("no contact with n3",) and ended.seconds == 60


@pytest.mark.slow
def test_a_network_that_does_not_exist_is_rolled_back() -> None:
    """If no node can use the new addresses, all of them return to the old ones and agree on the rollback."""
    memory = make_cluster(5)
    memory.dead_addresses = {f"{NEW_NETWORK}.0.{node}" for node in range(1, 6)}
    change_config(memory, config_text(5, version=2, net=NEW_NETWORK))
    memory.run(50.0)
    assert not any(host.node.quorate(memory.now) for host in memory.hosts.values())
    memory.run(15.0)
    assert versions(memory) == [3] * 5 and is_whole(memory)


@pytest.mark.slow
def test_a_rollback_may_resolve_host_names_first(monkeypatch: pytest.MonkeyPatch) -> None:
    """A node rolls back as soon as it has resolved the host names of the previous text."""
    memory = make_cluster()
    memory.dead_addresses = {f"{NEW_NETWORK}.0.3"}
    change_config(memory, config_text(3, version=2, net=NEW_NETWORK))
    changes, asked = memory.hosts[3].node.active_config, list[float]()
    loaded = changes.load_previous

    def late(text: bytes) -> object:
        asked.append(memory.now)
        return loaded(text) if len(asked) > 2 else None

    monkeypatch.setattr(changes, "load_previous", late)
    memory.run(66.0)
    assert versions(memory) == [3, 3, 3] and is_whole(memory) and len(asked) >= 3


@pytest.mark.slow
def test_a_new_link_that_does_not_come_up_is_rolled_back() -> None:
    """A new link that does not come up is rolled back, although the ring works over the old one."""
    memory = make_cluster()
    memory.dead_addresses = {"10.0.1.2"}
    change_config(memory, config_text(3, links=2, version=2))
    memory.run(10.0)
    missing = memory.hosts[1].node.trial_coordinator.trial.missing()
    assert "no link 1 to n2" in missing
    memory.run(55.0)
    assert versions(memory) == [3, 3, 3] and is_whole(memory)
    assert [len(ended_trials(memory, node)) for node in (1, 2, 3)] == [1, 1, 1]


@pytest.mark.slow
def test_a_link_that_was_down_before_is_not_required() -> None:
    """A change is kept although a link is down, if it was down before the change."""
    memory = MemoryCluster(3, config_text(3, links=2))
    memory.dead_addresses = {"10.0.1.2"}
    memory.run(3.0)
    change_config(memory, config_text(3, links=2, version=2, totem=SLOWER))
    memory.run(4.0)
    assert ended_trials(memory, 1)[0].kept


@pytest.mark.slow
def test_the_last_working_link_to_a_member_cannot_be_removed() -> None:
    """A change is refused if it removes the only link over which another member is reachable."""
    memory = MemoryCluster(3, config_text(3, links=2))
    memory.dead_addresses = {"10.0.0.2"}
    memory.run(3.0)
    with pytest.raises(Refused, match="it would disconnect n2: none of the remaining links is up"):
        change_config(memory, config_text(3, version=2))
    memory.dead_addresses = set()
    memory.run(3.0)
    assert change_config(memory, config_text(3, version=2)) == [] and versions(memory) == [2, 2, 2]


@pytest.mark.slow
def test_the_last_working_link_between_other_members_cannot_be_removed() -> None:
    """A change is refused if it removes the only link over which two other members reach each other."""
    memory = MemoryCluster(3, config_text(3, links=2))
    memory.run(3.0)
    memory.cut_links = {(2, 3, 0), (3, 2, 0)}
    memory.run(3.0)
    reasons = change_config(memory, config_text(3, version=2))
    assert len(reasons) == 1 and "none of the remaining links is up" in reasons[0] and versions(memory) == [1, 1, 1]


@pytest.mark.slow
def test_a_node_that_died_during_a_trial_rejoins() -> None:
    """A node that died during a trial finds the others over the old addresses after they have rolled back."""
    memory = make_cluster()
    memory.dead_addresses = {f"{NEW_NETWORK}.0.3"}
    change_config(memory, config_text(3, version=2, net=NEW_NETWORK))
    memory.run(1.0)
    memory.kill(3)
    memory.run(100.0)
    memory.text = config_text(3, version=2, net=NEW_NETWORK)
    memory.boot(3, trial=decode(memory.files[3, NAME]), ring_seq=1000)
    memory.run(10.0)
    assert versions(memory) == [3, 3, 3] and is_whole(memory)


@pytest.mark.slow
def test_a_second_change_waits_for_the_confirmation_of_the_first() -> None:
    """A second change during a trial without problems becomes active once the first one is confirmed."""
    memory = make_cluster()
    change_config(memory, config_text(3, version=2, totem=SLOWER))
    assert change_config(memory, config_text(3, version=3, totem=SLOWEST)) == [] and versions(memory) == [2, 2, 2]
    memory.run(3.0)
    assert versions(memory) == [3, 3, 3] and ended_trials(memory, 1)[0].kept


def test_a_second_change_is_refused_while_a_node_is_missing() -> None:
    """During a trial with a missing node, another change is refused with the reason and the remaining time."""
    memory = make_cluster()
    change_config(memory, config_text(3, version=2, totem=SLOWER))
    memory.kill(3)
    memory.run(3.0)
    with pytest.raises(Refused, match=r"version 2 is still unconfirmed \(no contact with n3\): try again in 5\d s"):
        change_config(memory, config_text(3, version=3, totem=SLOWEST))


@pytest.mark.slow
def test_a_change_can_be_rolled_back_during_its_trial() -> None:
    """During a trial, the previous text is accepted immediately, with any version."""
    memory = make_cluster()
    memory.dead_addresses = {f"{NEW_NETWORK}.0.3"}
    change_config(memory, config_text(3, version=2, net=NEW_NETWORK))
    memory.run(2.0)
    assert change_config(memory, config_text(3, version=9)) == []
    memory.run(80.0)
    assert versions(memory) == [9, 9, 9] and is_whole(memory)
    assert not memory.hosts[1].node.trial_coordinator.trial.is_open


def test_a_change_of_the_node_list_gets_no_trial() -> None:
    """A change that adds or removes nodes is final, and the response gives the reason."""
    memory = make_cluster()
    change_config(memory, config_text(2, version=2))
    assert memory.hosts[1].node.trial_coordinator.no_trial_reason == "it adds or removes nodes"
    assert not any(isinstance(event, TrialStarted) for event in memory.hosts[1].events)


@pytest.mark.slow
def test_a_change_of_the_devices_votes_gets_no_trial() -> None:
    """These votes change in steps of one vote. A trial of each step would delay a new node for half a minute."""
    memory = ArbitratedCluster(4, votes=3)
    memory.run(3.0)
    assert change_config(memory, config_text(4, version=2, extra=device_section(2))) == []
    assert "device" in memory.hosts[1].node.trial_coordinator.no_trial_reason
    assert change_config(memory, config_text(4, version=3, extra=device_section(1))) == []
    assert versions(memory) == [3, 3, 3, 3]


def test_trials_can_be_disabled() -> None:
    """With `confirm: 0` in the totem section, changes are final."""
    memory = make_cluster()
    change_config(memory, config_text(3, version=2, totem=" confirm: 0\n"))
    assert memory.hosts[1].node.trial_coordinator.no_trial_reason == "totem.confirm is 0"
    assert change_config(memory, config_text(3, version=3, totem=SLOWEST)) == [] and versions(memory) == [3, 3, 3]


def test_a_member_with_an_unreadable_report_prevents_trials(monkeypatch: pytest.MonkeyPatch) -> None:
    """The change is final, and the reason names that member."""
    memory = MemoryCluster(3)
    agreement = memory.hosts[2].node.agreement
    state = agreement.sync_state
    monkeypatch.setattr(agreement, "sync_state", lambda: state()[:-1], raising=True)
    memory.run(3.0)
    change_config(memory, config_text(3, version=2, totem=SLOWER))
    assert memory.hosts[1].node.trial_coordinator.no_trial_reason.endswith("report of n2")
    assert versions(memory) == [2, 2, 2]


@pytest.mark.slow
@pytest.mark.parametrize("version", [2, 3])
def test_a_node_that_already_has_the_settings_takes_part_in_the_trial(version: int) -> None:
    """A node that started with the new settings confirms them with the others once they are active everywhere.

    The text that activates them may have a new version number.
    """
    memory = make_cluster()
    memory.kill(1)
    memory.run(2.0)
    memory.text = config_text(3, version=2, totem=SLOWER)
    memory.boot(1, ring_seq=1000)
    memory.run(3.0)
    assert versions(memory) == [2, 1, 1]
    assert change_config(memory, config_text(3, version=version, totem=SLOWER)) == []
    memory.run(4.0)
    assert [ended_trials(memory, node)[0].kept for node in (1, 2, 3)] == [True] * 3


def change_alone(author: int, trial_seconds: float, off: float) -> MemoryCluster:
    """Return two nodes that have met again after a split.

    The author has made a change alone, and crashed during its trial or after it. The other node has continued without
    the change. off: seconds until the author started again.
    """
    old = config_text(2, extra="quorum {\n two_node: 1\n wait_for_all: 0\n}")
    memory = MemoryCluster(2, old)
    memory.calendar_runs = True
    memory.run(3.0)
    memory.cut = {(1, 2), (2, 1)}
    memory.run(3.0)
    memory.text = with_version(old, 2).replace(b"config_version: 2\n", b"config_version: 2\n token: 700\n")
    assert change_config(memory, memory.text, at=author) == []
    memory.run(trial_seconds)
    memory.kill(author)
    memory.run(off)
    memory.cut = set()
    trial, changes = decode(memory.files[author, NAME]), prepared.decode(memory.files[author, prepared.NAME])
    assert trial.state is (TrialState.KEPT if trial_seconds else TrialState.OPEN)
    memory.boot(author, trial=trial, prepared=changes, ring_seq=1000)
    memory.run(8.0)
    return memory


@pytest.mark.parametrize("trial_seconds", [0.0, 5.0])
@pytest.mark.parametrize("author", [1, 2])
def test_a_change_that_the_other_half_missed_is_tried_by_both(author: int, trial_seconds: float) -> None:
    """If one half of a split cluster missed a change, both halves confirm it when they meet."""
    memory = change_alone(author, trial_seconds, off=0.0)
    assert versions(memory) == [2, 2] and is_whole(memory)
    assert [ended_trials(memory, node)[-1].kept for node in (1, 2)] == [True, True]


@pytest.mark.slow
def test_a_failed_change_that_the_other_half_missed_is_rolled_back() -> None:
    """If one half missed a change that was not confirmed in time, both halves return to the settings before it."""
    memory = change_alone(1, 0.0, off=70.0)
    assert versions(memory) == [3, 3] and is_whole(memory)
    assert ended_trials(memory, 1)[-1].back


def test_the_trial_is_on_disk_before_the_configuration() -> None:
    """The record of a trial is written before the new configuration, since a node needs it to roll back."""
    memory = make_cluster()
    change_config(memory, config_text(3, version=2, totem=SLOWER))
    events = memory.hosts[1].events
    applied = next(place for place, event in enumerate(events) if isinstance(event, ConfigApplied))
    written = [place for place, event in enumerate(events) if getattr(event, "name", "") == NAME]
    assert written and written[0] < applied
    assert decode(memory.files[1, NAME]).state is TrialState.OPEN

"""The steps by which a sleeping node gives up its votes and gets them back."""

from __future__ import annotations

from functools import partial

import pytest

from clusterd.config import amend, device_section, sleep_plan
from clusterd.config.amend import Edit
from clusterd.config.draft import ConfigDraft
from clusterd.config.sleep_plan import SleepMark
from quorum import overlap
from tests.clusterd.config.samples import config_of, three
from tests.clusterd.config.test_device_section import drafted
from transport.errors import BadArgument

MAC = "02:00:00:00:00:03"


def to_sleep(node: int) -> Edit:
    return partial(sleep_plan.step_to_sleep, node=node, boot="b1", macs=(MAC,))


def run(draft: ConfigDraft, step: Edit) -> list[tuple[int, ...]]:
    """Repeat a step until it changes nothing. Return the votes of the nodes and of the device after each one."""
    found = []
    while True:
        before = config_of(draft.text.decode())
        step(draft)
        if (after := config_of(draft.text.decode())).text == before.text:
            return found
        assert not overlap.objection(before.quorum, 0, after.quorum, 0, [*before.votes, overlap.DEVICE])
        found.append((*after.votes.values(), after.quorum.votes_of_device))


def test_the_arbiter_has_no_vote_while_a_nodes_vote_changes() -> None:
    draft = drafted(3, votes="0")
    assert run(draft, to_sleep(3)) == [(1, 1, 0, 0), (1, 1, 0, 1)]
    assert run(draft, to_sleep(2)) == [(1, 1, 0, 0), (1, 0, 0, 0)]


def test_a_node_gets_back_all_of_its_votes_one_at_a_time() -> None:
    draft = ConfigDraft(three().encode())
    amend.set_votes(draft, 3, 2)
    original = draft.text
    assert run(draft, to_sleep(3)) == [(1, 1, 1, 0), (1, 1, 0, 0)]
    assert config_of(draft.text.decode()).sleeping == {3: SleepMark(2, "b1", (MAC,))}
    assert run(draft, partial(sleep_plan.step_to_wake, node=3, wanted=2)) == [(1, 1, 1, 0), (1, 1, 2, 0)]
    assert draft.text == original


def test_a_node_without_a_vote_sleeps_and_gets_none() -> None:
    draft = drafted(3, votes="1")
    amend.set_votes(draft, 3, 0)
    assert run(draft, to_sleep(3)) == [(1, 1, 0, 1)]
    assert run(draft, partial(sleep_plan.step_to_wake, node=3, wanted=0)) == [(1, 1, 0, 1)]
    assert not config_of(draft.text.decode()).sleeping


def test_the_vote_of_a_node_that_is_falling_asleep_does_not_count_for_the_last_one() -> None:
    draft = drafted(2)
    device_section.remove_device(draft)
    amend.set_votes(draft, 2, 2)
    to_sleep(2)(draft)
    with pytest.raises(BadArgument, match="n1 is the last node with a vote"):
        to_sleep(1)(draft)


def test_the_remaining_votes_include_the_arbiters_but_none_of_a_marked_node() -> None:
    draft = drafted(3, votes="0")
    assert sleep_plan.votes_without(draft.text, [3]) == 3
    assert sleep_plan.votes_without(draft.text, [2, 3]) == 1
    device_section.remove_device(draft)
    amend.set_votes(draft, 3, 3)
    to_sleep(3)(draft)  # it still has two votes
    assert sleep_plan.votes_without(draft.text, []) == 2


def test_a_sleeping_node_that_leaves_its_cluster_is_awake() -> None:
    draft = ConfigDraft(three().encode())
    run(draft, to_sleep(1))
    amend.make_standalone(draft, 1)
    assert not config_of(draft.text.decode()).sleeping

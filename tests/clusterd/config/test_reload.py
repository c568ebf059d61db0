"""The differences between two configurations, and changes that are refused at run time."""

import pytest

from clusterd.config.reload import compare_configs, excessive_times, renamed_cluster, renamed_nodes, replaced_nodes
from tests.clusterd.config.samples import BASE, config_of, identity, node, nodelist, three


def next_version(text: str) -> str:
    return text.replace("config_version: 3", "config_version: 4")


def test_equal_texts_have_no_difference():
    """The same text is never a change, whatever its version."""
    difference = compare_configs(config_of(three()), config_of(three()))
    assert difference.changed == () and difference.refused == ()


def test_added_and_removed_nodes_are_named():
    """An added or removed node is reported as one change, not key by key."""
    after = BASE + nodelist(node(1), node(2), node(4))
    difference = compare_configs(config_of(three()), config_of(next_version(after)))
    assert difference.changed == ("node n3 (id 3) removed", "node n4 (id 4) added")


@pytest.mark.parametrize(
    ("changes", "reasons"),
    [
        ([("nodeid: 2", "nodeid: 7")], ["the id of n2 cannot be changed from 2 to 7"]),
        ([("nodeid: 2", "nodeid: 7"), ("name: n2", "name: web")], ["the id of n2 cannot be changed from 2 to 7"]),
        ([("nodeid: 2", "nodeid: 7"), (identity(2), identity(9))], ["the id of n2 cannot be changed from 2 to 7"]),
        ([(identity(2), identity(9))], ["the identity of n2 cannot be changed"]),
        (
            [("nodeid: 2", "nodeid: x"), ("nodeid: 3", "nodeid: 2"), ("nodeid: x", "nodeid: 3")],
            ["the id of n2 cannot be changed from 2 to 3", "the id of n3 cannot be changed from 3 to 2"],
        ),
        ([("ring0_addr: 10.0.0.2", "ring0_addr: 10.0.0.9"), ("name: n2", "name: web")], []),
    ],
)
def test_a_node_is_not_replaced_by_an_edited_key(changes: list[tuple[str, str]], reasons: list[str]):
    """A node whose id or identity is edited would be removed, and a new one added."""
    text = three()
    for old, new in changes:
        text = text.replace(old, new)
    found = replaced_nodes(config_of(three()).transport.nodes, config_of(text).transport.nodes)
    assert found == [f"{reason}; remove the node and add it again" for reason in reasons]


def test_a_new_machine_can_have_the_address_of_an_old_one():
    """Nodes that share neither name nor identity are different nodes."""
    after = BASE + nodelist(node(1), node(2), node(4, "ring0_addr: 10.0.0.3"))
    nodes = config_of(three()).transport.nodes, config_of(after).transport.nodes
    assert replaced_nodes(*nodes) == renamed_nodes(*nodes) == []


def test_a_name_with_a_comment_is_corrected_by_a_command_that_works():
    """The shell must not take part of the name for a comment."""
    before, after = three().replace("name: n2", "name: n2 # second"), three()
    (reason,) = renamed_nodes(config_of(before).transport.nodes, config_of(after).transport.nodes)
    assert reason.endswith("run `clusterctl node rename 'n2 # second' n2`")


@pytest.mark.parametrize(
    ("extra", "sentence"),
    [
        ("totem {\n  token: 1000\n}\n", "totem.token: (not set) -> 1000"),
        (
            "totem {\n  interface {\n    linknumber: 0\n    knet_link_priority: 5\n  }\n}\n",
            "link 0: knet_link_priority",
        ),
    ],
)
def test_timing_and_links_change_at_run_time(extra: str, sentence: str):
    """Changes to timing and links need no restart."""
    difference = compare_configs(config_of(three()), config_of(next_version(three(extra))))
    assert any(sentence in changed for changed in difference.changed)
    assert difference.needs_restart == () and difference.refused == ()


def test_changes_that_need_a_restart_are_reported():
    """`wait_for_all` is only read when the daemon starts."""
    difference = compare_configs(config_of(three()), config_of(next_version(three("quorum {\n  wait_for_all: 1\n}\n"))))
    assert difference.needs_restart == ("quorum.wait_for_all: (not set) -> 1",)


def test_a_change_needs_a_higher_version():
    """The error contains the lowest valid version."""
    (reason,) = compare_configs(config_of(three()), config_of(three("totem {\n  token: 1000\n}\n"))).refused
    assert "raise it to 4" in reason


def test_a_running_cluster_can_be_renamed():
    """The cluster's name can be changed at run time, because no message between nodes contains it."""
    after = next_version(three()).replace("cluster_name: lab", "cluster_name: other")
    difference = compare_configs(config_of(three()), config_of(after))
    assert (difference.changed, difference.refused) == (("totem.cluster_name: lab -> other",), ())
    assert renamed_cluster(config_of(three()), config_of(after)) == []


def test_a_cluster_with_an_arbiter_is_not_renamed():
    """The arbiter would refuse its nodes after their next restart. Removing the arbiter at the same time is valid."""
    before = three("quorum {\n device {\n model: net\n net {\n host: pi\n }\n }\n}\n")
    after = before.replace("cluster_name: lab", "cluster_name: other")
    (reason,) = renamed_cluster(config_of(before), config_of(after))
    assert reason.startswith("the arbiter pi knows this cluster as lab: run `clusterctl arbiter remove`")
    without = three().replace("cluster_name: lab", "cluster_name: other")
    assert renamed_cluster(config_of(before), config_of(without)) == []


@pytest.mark.parametrize(
    ("totem", "reason"),
    [
        ("token: 99999999", "The token timeout must be at most 60000 ms, not 99999999 ms"),
        ("token_coefficient: 99999999", "The token timeout must be at most 60000 ms, not 100000599 ms"),
        ("consensus: 99999999", "The consensus timeout must be at most 72000 ms, not 99999999 ms"),
        ("merge: 99999999", "The merge timeout must be at most 60000 ms, not 99999999 ms"),
        (
            "interface {\n linknumber: 0\n knet_ping_timeout: 99999999\n }",
            "The ping timeout of link 0 must be at most 60000 ms, not 99999999 ms",
        ),
        (
            "interface {\n linknumber: 0\n knet_pong_count: 99999999\n }",
            "The time in which link 0 comes up must be at most 60000 ms, not 7199999928 ms",
        ),
        ("token: 60000", None),
    ],
)
def test_a_change_to_a_time_that_would_stop_the_cluster_is_refused(totem: str, reason: str | None):
    """With such a time, the ring does not recover from a lost message, and the change could not be rolled back.

    A cluster that already has such a time can keep or reduce it.
    """
    usual, long = config_of(three()).transport, config_of(three(f"totem {{\n {totem}\n}}\n")).transport
    assert excessive_times(usual, long) == ([reason] if reason else [])
    assert excessive_times(long, long) == excessive_times(long, usual) == []


def test_a_link_is_one_entry_of_the_summary():
    linked = BASE + nodelist(*(node(number, f"ring2_addr: 10.2.0.{number}") for number in (1, 2, 3)))
    added = compare_configs(config_of(three()), config_of(next_version(linked) + "system {\n sched_rr: no\n}\n"))
    assert added.summary == ("link 2 added (n1 10.2.0.1, n2 10.2.0.2, n3 10.2.0.3)", "system.sched_rr: (not set) -> no")
    assert len(added.changed) == len(added.paths) == 4
    assert compare_configs(config_of(linked), config_of(next_version(three()))).summary == ("link 2 removed",)

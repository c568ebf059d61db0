"""Problems and warnings about a joining host, and the limit on wrong secrets."""

from __future__ import annotations

import re
from dataclasses import replace

import pytest

from clusterd.auth.rate_limit import FAILURES, MAX_ADDRESSES, WINDOW, Attempts
from clusterd.control.requests.joining import JoiningHost
from clusterd.server.admission.checks import check_host, choose_id
from tests.clusterd.config.samples import config_of, three

CONFIG = config_of(three())  # node N has 10.0.0.N on link 0
GOOD = JoiningHost("hp4", {0: "10.0.0.4"}, b"\x04" * 32, version="0.1.0")


def problems_of(host: JoiningHost, *online: int) -> str:
    problems, _ = check_host(host, CONFIG, online, "0.1.0")
    return "; ".join(problem["message"] for problem in problems)


def test_a_suitable_host_has_no_problems():
    """A suitable host causes neither problems nor warnings."""
    assert check_host(GOOD, CONFIG, {1, 2, 3}, "0.1.0") == ([], [])


@pytest.mark.parametrize(
    "change, reason",
    [
        ({"name": "n2"}, "the name n2 belongs to an offline node.*clusterctl node remove n2"),
        ({"name": "n1"}, "the name n1 belongs to an online node"),
        ({"name": "N1"}, "the name N1 differs from the name of the node n1"),
        ({"nodeid": 2}, "node id 2 belongs to n2"),
        ({"links": {0: "10.0.0.2"}}, "10.0.0.2 is already the address of n2 on link 0"),
        ({"links": {}}, "no address for link 0.*--link0 .* own address in the network of n1 .10.0.0.1"),
        ({"links": {0: "10.0.0.4", 1: "10.1.0.4"}}, "the cluster has no link 1"),
        ({"links": {0: "fd00::4"}}, "link 0 requires an IPv4 address"),
        ({"skew": 61.0}, "the clock of the new host is 61.0 s ahead"),
        ({"guests": (100, 101)}, r"hp4 has guests \(100, 101\)"),
        ({"version": "1.0.0"}, "hp4 runs clusterd 1.0.0, but the cluster runs 0.1.0"),
    ],
)
def test_each_problem_is_reported(change: dict[str, object], reason: str):
    """Each problem is reported in one sentence, with its remedy."""
    assert re.search(reason, problems_of(replace(GOOD, **change), 1)), problems_of(replace(GOOD, **change), 1)  # type: ignore[arg-type]


def test_a_standalone_host_accepts_no_joining_host():
    """No further checks are made on a standalone host, because its network is not in use."""
    problems, warnings = check_host(GOOD, replace(CONFIG, standalone=True), {1}, "0.1.0")
    assert [problem["message"] for problem in problems] == [
        "n1 is not in a cluster: run `clusterctl create NAME` on n1 first"
    ]
    assert warnings == []


def test_a_two_node_cluster_accepts_no_third_node():
    """The message contains the command that disables two-node mode."""
    problems, _ = check_host(GOOD, replace(CONFIG, quorum=replace(CONFIG.quorum, two_node=True)), {1, 2}, "0.1.0")
    assert ["`clusterctl config set quorum.two_node --unset`" in problem["message"] for problem in problems] == [True]


def test_all_problems_are_reported_together():
    """All problems of a host are reported together."""
    problems, _ = check_host(replace(GOOD, name="n1", nodeid=2, skew=-90.0), CONFIG, {1}, "0.1.0")
    assert [problem["forced"] for problem in problems] == [False, False, True]


def test_small_differences_are_only_warnings():
    """A clock that is 2 s behind and another minor version do not prevent a join."""
    problems, warnings = check_host(replace(GOOD, skew=-2.0, version="0.2.0"), CONFIG, (), "0.1.0")
    assert problems == [] and len(warnings) == 2


def test_a_host_can_repeat_a_join_that_was_not_completed():
    """A host does not conflict with its own entry from a join that was not completed."""
    before = replace(GOOD, name="n3", links={0: "10.0.0.3"})
    assert check_host(before, CONFIG, (), "0.1.0", before=3) == ([], [])


def test_a_host_is_told_which_guests_it_takes_over():
    """A new host may have the name of an earlier node, whose guests are still in the cluster's files."""
    problems, warnings = check_host(GOOD, CONFIG, (), "0.1.0", known=(100,))
    assert problems == []
    assert warnings == ["/etc/pve contains guests of an earlier node named hp4 (100), which will belong to this host"]


def test_ids_of_removed_nodes_stay_reserved():
    """The id of a removed node is not reused, because the machine may be switched on again."""
    assert choose_id(CONFIG, None, ()) == 4
    assert choose_id(CONFIG, None, {4, 5}) == 6
    assert choose_id(CONFIG, 9, ()) == 9


def test_an_address_waits_after_five_failures_in_a_minute():
    """Five failures in a minute delay only the address that caused them."""
    attempts = Attempts()
    for second in range(FAILURES):
        assert attempts.wait("10.0.0.9", float(second)) == 0
        attempts.failed("10.0.0.9", float(second))
    assert attempts.wait("10.0.0.9", 10.0) == WINDOW - 10
    assert attempts.wait("10.0.0.8", 10.0) == 0
    assert attempts.wait("10.0.0.9", WINDOW) == 0


def test_the_number_of_stored_addresses_is_limited():
    """Failures from many addresses cannot exhaust the memory."""
    attempts = Attempts()
    for number in range(MAX_ADDRESSES * 2):
        attempts.failed(str(number), 0.0)
    assert len(attempts._failures) == MAX_ADDRESSES

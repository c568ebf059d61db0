"""Tests of `explain` on a served node, in 80 columns."""

from __future__ import annotations

from typing import Any

import pytest

from clusterd.admin.cluster.explain_quorum import QuorumReport
from clusterd.cli.cluster.explain import quorum_text
from clusterd.cli.render import to_text
from quorum.options import QuorumOptions
from tests.clusterd.cli.conftest import Ctl
from tests.clusterd.conftest import ServedNode
from tests.clusterd.fake import CONFIG, FakeBackend
from tests.quorum.test_outlook import world_after
from tests.quorum.world import options_of


def explained(chosen: QuorumOptions, *rings: tuple[int, ...]) -> QuorumReport:
    """Return the report of the first member after the cluster has formed these rings in order."""
    here = rings[-1]
    verdict = world_after(chosen, *rings).nodes[here[0]].status().verdict
    votes = {"expected": verdict.expected, "highest": verdict.highest_expected}
    votes |= {"total": verdict.total, "quorum": verdict.quorum}
    told: Any = {"time": 1.0, "members": list(here), "quorate": verdict.quorate, "reason": verdict.reason}
    nodes = [{"id": i, "name": f"n{i}", "votes": chosen.votes[i], "online": i in here} for i in chosen.votes]
    return QuorumReport(status_of({**told, "votes": votes, "flags": []}, nodes), chosen)


def status_of(quorum: Any, nodes: list[Any], device: Any = None) -> Any:
    """Return a status in which only the votes limit which nodes may fail."""
    status = FakeBackend().status()
    nodes = [status["nodes"][0] | node for node in nodes]
    return status | {"quorum": quorum, "nodes": nodes, "qdevice": device}


def text_of(told: QuorumReport, monkeypatch: pytest.MonkeyPatch) -> str:
    monkeypatch.setenv("COLUMNS", "80")
    return to_text(quorum_text(told))


def test_three_nodes_survive_one_failure(ctl: Ctl):
    """The table has a row for each node and each pair."""
    run = ctl("explain", "quorum")
    assert (run.status, run.err) == (0, "")
    lines = run.out.splitlines()
    assert lines[:2] == ["Quorate: 3 of 3 votes, 2 needed.", "Quorum would survive the loss of any one node."]
    assert "n1                      2       2  stay quorate" in lines
    assert "n2 and n3               1       2  lose quorum" in lines
    assert len([line for line in lines if line.endswith(("quorate", "lose quorum"))]) == 6
    assert max(map(len, lines)) <= 80


def test_quorum_as_json(ctl: Ctl):
    """The object contains all nodes, all pairs and the two halves of a split."""
    found = ctl("explain", "quorum", "--json").json
    assert (found["quorate"], found["may_fail"], found["must_return"]) == (True, 1, 0)
    assert [node["quorate_without"] for node in found["nodes"]] == [True] * 3
    assert found["pairs"][0] == {"nodes": [1, 2], "quorate_without": False}
    assert [part["quorate"] for part in found["split"]["parts"]] == [False, True]


def test_without_quorum_names_missing_nodes(ctl: Ctl, node: ServedNode):
    """Without quorum, there is no table of failures."""
    node.backend.members, node.backend.quorate = [1], False
    run = ctl("explain", "quorum")
    assert run.out.splitlines() == [
        "Not quorate: 1 of 3 votes, 2 needed.",
        "To regain quorum, one of n2 and n3 must return.",
        "If the missing nodes are permanently lost, run: clusterctl recover",
    ]
    found = ctl("explain", "quorum", "--json").json
    assert (found["must_return"], found["pairs"], found["split"]) == (1, [], None)
    assert [node["quorate_without"] for node in found["nodes"]] == [None] * 3


def test_without_quorum_but_with_all_nodes(ctl: Ctl, node: ServedNode):
    """A node without quorum may still list all members, because the lease of a verdict expires before the membership
    changes."""
    node.backend.quorate = False
    run = ctl("explain", "quorum")
    assert (run.status, run.out.splitlines()[0]) == (0, "Not quorate: 3 of 3 votes, 2 needed.")


def test_removed_node_is_not_told_to_recover(ctl: Ctl, node: ServedNode):
    """`recover` on a removed node would create a second cluster."""
    node.backend.members, node.backend.quorate = [1], False
    status = node.backend.status

    def removed() -> Any:
        now = status()
        now["cluster"]["removed"] = {"time": 1.0, "by": "n2"}
        return now

    node.backend.status = removed
    assert ctl("explain", "quorum").out.splitlines() == [
        "Not quorate: 1 of 3 votes, 2 needed.",
        "n2 removed this node from the cluster, which continues without it.",
        "To use this host again, run `clusterctl leave`, then `clusterctl join`",
    ]


def test_uses_active_options(ctl: Ctl, node: ServedNode):
    """The report uses the daemon's active options, not those in the file."""
    node.backend.config = CONFIG.replace("votequorum\n", "votequorum\n  last_man_standing: 1\n")
    told = " ".join(ctl("explain", "quorum").out.split())
    assert "last_man_standing: 10 s after a failure, only the votes of the remaining nodes are expected" in told


def test_unreadable_configuration(ctl: Ctl, node: ServedNode):
    node.backend.config = "totem {\n"
    run = ctl("explain", "quorum")
    assert run.status == 1
    assert run.err.startswith("clusterctl: clusterctl cannot read the daemon's configuration: active configuration:1: ")


def test_two_nodes_are_advised_to_add_a_third(monkeypatch: pytest.MonkeyPatch):
    """Two votes without a quorum device tolerate no failure."""
    told = " ".join(text_of(explained(options_of(2), (1, 2)), monkeypatch).split())
    assert "Quorum would be lost if any node failed." in told
    assert "two nodes cannot tolerate a failure; high availability requires three nodes or an arbiter" in told


def test_equivalent_nodes_share_a_row(monkeypatch: pytest.MonkeyPatch):
    """Equivalent nodes share a row, because there could be hundreds of rows otherwise. The tie breaker has its own
    row."""
    everybody = tuple(range(1, 9))
    plain = text_of(explained(options_of(8), everybody), monkeypatch).splitlines()
    assert [line.split("  ")[0] for line in plain if line.endswith(" stay quorate")] == ["any node", "any two"]
    chosen = options_of(8, auto_tie_breaker="lowest")
    rows = text_of(explained(chosen, everybody, everybody[2:]), monkeypatch)
    assert "n3 and another           4       5  lose quorum" in rows
    assert "any two others           4       5  stay quorate: n3 breaks the tie" in rows


@pytest.mark.parametrize(
    "chosen, said",
    [
        (options_of(4), "(n1, n2 | n3, n4), neither partition has a majority"),
        (
            options_of(4, auto_tie_breaker="highest"),
            "(n1, n2 | n3, n4), n3 and n4 continue, because n4 breaks the tie.",
        ),
        (options_of(2, two_node=True), "(n1 | n2), both partitions continue"),
        (options_of(3), "(n1 | n2, n3), n2 and n3 continue."),
    ],
)
def test_network_split(chosen: QuorumOptions, said: str, monkeypatch: pytest.MonkeyPatch):
    told = explained(chosen, tuple(chosen.votes))
    assert said in " ".join(text_of(told, monkeypatch).split())


def test_failover_uses_active_timeouts(ctl: Ctl, node: ServedNode):
    """Each timeout is shown with the key that sets it. A longer token timeout delays everything."""
    plain = ctl("explain", "failover")
    assert (plain.status, plain.err) == (0, "")
    lines = plain.out.splitlines()
    assert "the token is lost                      0.60 s  totem.token (not set)" in lines
    assert "in total, until the node is excluded   0.84 s" in lines
    assert "- n2 and n3: data uses link 0; 0.37 s after a failure, it switches to link 1" in lines
    assert max(map(len, lines)) <= 80
    node.backend.config = CONFIG.replace("config_version: 1\n", "config_version: 1\n  token: 3000\n")
    slow = ctl("explain", "failover").out
    assert "the token is lost                      3.00 s  totem.token\n" in slow
    assert "a pause of up to 2.57 s has no effect" in slow


def test_failover_as_json(ctl: Ctl, node: ServedNode):
    """Times are in seconds. Each peer has its links in the order in which they take over."""
    found = ctl("explain", "failover", "--json").json
    assert {term["name"]: term["seconds"] for term in found["terms"]} == {
        "token": 0.6,
        "forming": 0.24,
        "detection": node.backend.status()["ring"]["detection_s"],
        "consensus": 0.72,
        "lease": 0.48,
    }
    assert found["peers"] == [{"id": i, "name": f"n{i}", "active": [0], "next": [1]} for i in (2, 3)]


def test_links_take_over_by_priority(ctl: Ctl, node: ServedNode):
    """If only one link is left, the report says so."""
    rows = node.backend.links
    node.backend.links = lambda: {**rows(), "links": [row for row in rows()["links"] if row["link"] == 0]}
    told = " ".join(ctl("explain", "failover").out.split())
    assert "n2 and n3: data uses link 0; if it fails, no other link is up to take over" in told
    three = CONFIG.replace("ring1_addr: 127.77.1.", "ring2_addr: 127.77.2.X\n    ring1_addr: 127.77.1.")
    for number in (1, 2, 3):
        three = three.replace("127.77.2.X", f"127.77.2.{number}", 1)
    node.backend.config = three.replace(
        "config_version: 1\n", "config_version: 1\n  interface {\n    linknumber: 2\n    knet_link_priority: 9\n  }\n"
    )
    order = [link["link"] for link in ctl("explain", "failover", "--json").json["links"]]
    assert order == [2, 0, 1]


def with_arbiter(*members: int, connected: tuple[int, ...] = (1, 2), votes_for: bool = True) -> QuorumReport:
    """Return the report of two nodes and an arbiter.

    connected: the nodes that can reach it.
    votes_for: whether it votes for the members.
    """
    chosen = QuorumOptions(votes={1: 1, 2: 1}, device=True, device_votes=1, device_address="arbiter:5403")
    total = len(members) + votes_for
    votes = {"expected": 3, "highest": 3, "total": total, "quorum": 2}
    told = {
        "time": 1.0,
        "members": list(members),
        "quorate": total >= 2,
        "reason": "counted",
        "votes": votes,
        "flags": [],
    }
    nodes = [
        {"id": i, "name": f"n{i}", "votes": 1, "online": i in members, "qdevice": "A,V" if i in connected else "A,NV"}
        for i in (1, 2)
    ]
    device = {"state": "connected" if members[0] in connected else "connecting", "reason": "connection refused"}
    status = status_of(told, nodes, {**device, "casting": votes_for, "witness": None})
    return QuorumReport(status, chosen)


def test_the_arbiter_is_one_of_those_that_may_fail(monkeypatch: pytest.MonkeyPatch):
    """Any one of two nodes and the arbiter may fail, but no two of them."""
    told = with_arbiter(1, 2)
    lines = text_of(told, monkeypatch).splitlines()
    assert "It would also survive the loss of the arbiter." in lines
    rows = [line for line in lines if line.endswith(("stay quorate", "lose quorum"))]
    assert [row.split("  ")[0] for row in rows if row.endswith("stay quorate")] == ["n1", "n2", "the arbiter"]
    assert [row.split("  ")[0] for row in rows if row.endswith("lose quorum")] == [
        "n1 and the arbiter",
        "n2 and the arbiter",
    ]
    assert told.answer()["arbiter"] == {"quorate_without": True}


def test_the_last_node_needs_the_arbiter(monkeypatch: pytest.MonkeyPatch):
    told = with_arbiter(1)
    text = text_of(told, monkeypatch)
    assert "This is the only online node. If it or the arbiter fails, quorum is lost." in text
    assert told.answer()["arbiter"] == {"quorate_without": False}


def test_the_only_node_that_reaches_the_arbiter_must_not_fail(monkeypatch: pytest.MonkeyPatch):
    """Without it, the other one has no vote from the arbiter."""
    told = with_arbiter(1, 2, connected=(2,))
    lines = text_of(told, monkeypatch).splitlines()
    assert [line.endswith("stay quorate") for line in lines if line.startswith(("n1  ", "n2  "))] == [True, False]
    assert [node["quorate_without"] for node in told.answer()["nodes"]] == [True, False]
    assert told.answer()["may_fail"] == 0


def test_either_the_node_or_the_arbiter_must_return(monkeypatch: pytest.MonkeyPatch):
    """One of them is enough. An arbiter that can be reached, but does not vote, would not help."""
    text = text_of(with_arbiter(1, connected=(), votes_for=False), monkeypatch)
    assert "To regain quorum, n2 or the arbiter must return." in text
    assert "the arbiter does not vote for these nodes: connection refused" in text
    assert "To regain quorum, n2 must return." in text_of(with_arbiter(1, votes_for=False), monkeypatch)

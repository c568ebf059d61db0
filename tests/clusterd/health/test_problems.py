"""Tests of the list of problems."""

from __future__ import annotations

from functools import partial
from typing import Any

import pytest

from cfs.events import DiskState
from clusterd.control.responses.status import Problem
from clusterd.health import problems
from clusterd.health.problems import FailedLink, NodeReport
from tests.clusterd.fake import FakeBackend
from tests.clusterd.memory import MemoryCluster, MemoryHost, config_text
from tests.clusterd.server.handlers.views import views_of
from transport.link.reasons import PathCode
from transport.link.status import PathRow


def name(node: int) -> str:
    return f"n{node}"


def texts(found: list[Problem]) -> list[str]:
    return [one["text"] for one in found]


def down(members: int, *pairs: tuple[int, int], link: int = 1) -> list[str]:
    reports = {
        node: NodeReport(tuple(FailedLink(link, peer, "no response") for one, peer in pairs if one == node))
        for node in range(1, members + 1)
    }
    return texts(problems.link_problems(reports, name))


def test_a_lossy_link_is_one_problem_even_while_it_is_down_at_one_end():
    reports = {
        1: NodeReport.decode(NodeReport(lossy=((0, 3),)).encode()),
        2: NodeReport(lossy=((0, 3),)),
        3: NodeReport((FailedLink(0, 1, "no response"),)),
    }
    (found,) = problems.link_problems(reports, name)
    assert (found["code"], found["node"], found["text"]) == ("link_lossy", 3, "link 0 of n3 loses many packets")


def test_failed_links_are_grouped():
    """A dead switch, card or cable is one problem, however many pairs of nodes it separates."""
    everywhere = [(one, other) for one in range(1, 5) for other in range(1, 5) if one != other]
    assert down(4, *everywhere) == ["link 1 is down between all nodes: no response"]
    assert down(4, *[pair for pair in everywhere if 3 in pair]) == ["link 1 of n3 is down: no response"]
    assert down(4, (1, 2), (2, 1)) == ["link 1 between n1 and n2 is down: no response"]
    assert down(4, (2, 1)) == ["link 1 between n1 and n2 is down: no response"]  # seen by one end only
    assert down(2, (1, 2)) == ["link 1 between n1 and n2 is down: no response"]
    assert down(2, (1, 7)) == []  # not a member


@pytest.mark.parametrize(
    "ahead, expected",
    [
        ({1: 0.0, 2: 0.1, 3: -0.9}, []),
        ({1: 0.0}, []),
        ({1: 0.0, 2: 0.1, 3: 3.2}, ["the clock of n3 is 3.1 s ahead of the others"]),
        ({1: 0.0, 2: 5.0, 3: 5.1}, ["the clock of n1 is 5.1 s behind the others"]),
        ({1: 0.0, 2: -4.0}, ["the clock of n1 is 4.0 s ahead of n2's"]),
    ],
)
def test_wrong_clocks(ahead: dict[int, float], expected: list[str]):
    """The clocks of most nodes are right, whichever node compares them."""
    assert texts(problems.clock_problems(ahead, name)) == expected


def test_settings_that_need_a_restart():
    """One problem names all nodes that lack the same settings."""
    reports = {node: NodeReport(restart=("system.sched_rr: yes -> no",)) for node in (1, 2)} | {3: NodeReport()}
    (found,) = problems.restart_problems(reports, name)
    assert found["text"] == "n1 and n2 must restart to apply: system.sched_rr: yes -> no"
    assert found["fix"] == "on one node at a time: clusterctl node restart"
    (found,) = problems.restart_problems({1: NodeReport(), 2: reports[2]}, name)
    assert (found["node"], found["fix"]) == (2, "on n2: clusterctl node restart")


def test_short_token_with_programs_that_fence():
    """Only a token timeout below corosync's default gets healthy nodes fenced."""
    reports = {1: NodeReport(), 2: NodeReport(fencing=("Pacemaker", "sbd")), 3: NodeReport(fencing=("Pacemaker",))}
    found = problems.fencing_problem(reports, 1.0, name)
    assert found is not None
    assert found["text"] == (
        "Pacemaker and sbd on n2 and n3 may fence healthy nodes: an unresponsive node is excluded after only 1 s"
    )
    assert found["fix"] == "clusterctl config set totem.token 3000"
    assert problems.fencing_problem(reports, 3.0, name) is None
    assert problems.fencing_problem({1: NodeReport()}, 0.6, name) is None


def test_mixed_versions():
    assert problems.version_problems({1: "0.1.0", 2: "0.1.0"}, name) == []
    (found,) = problems.version_problems({1: "0.1.0", 2: "0.1.0", 3: "0.2.0"}, name)
    assert found["text"] == "the nodes run different versions: 0.1.0 on n1, n2; 0.2.0 on n3"


def test_members_that_cannot_read_the_files():
    """A member that does not support the store's level receives no files, so it is named."""
    assert problems.level_problems({1: 2, 2: 2}, 2, name) == []
    (found,) = problems.level_problems({1: 2, 2: 1}, 2, name)
    assert (found["severity"], found["node"], found["text"]) == (
        "error",
        2,
        "clusterd on n2 is too old to read the cluster file system",
    )


def path_to_n3(code: PathCode, reason: str) -> PathRow:
    return PathRow(3, "n3", 0, None, "", "down", False, 1, None, None, None, 0.0, 1500, 0.0, reason, 0, 0, 0, 0, code)


@pytest.mark.parametrize(
    "code, text, fix",
    [
        (PathCode.REFUSED, "n3 is reachable, but clusterd is not running there", "on n3: clusterctl start"),
        (
            PathCode.SILENT,
            "n3 is offline: any words",
            "Power on n3. If it is already running, on n3: clusterctl doctor",
        ),
        (PathCode.ONE_WAY, "n3 is offline: n3 does not receive n1's packets on link 0", "on n3: clusterctl doctor"),
        (PathCode.WRONG_KEY, "n3 is offline: n3 and n1 use different cluster keys", "Copy authkey from a member"),
    ],
)
def test_the_code_of_a_path_decides_what_helps(code: PathCode, text: str, fix: str):
    backend = FakeBackend()
    backend.members = [1, 2]
    (found,) = problems.quorum_problems(backend.status(), {3: path_to_n3(code, "any words")})
    assert found["text"] == text and (found["fix"] or "").startswith(fix)


@pytest.mark.parametrize(("state", "severity"), [("disk_failed", "error"), ("disk_recovering", "warning")])
@pytest.mark.parametrize(("members", "away"), [([1, 2], 3), ([1], 1)], ids=["another node", "this node"])
def test_a_node_that_gives_way_is_not_called_offline(members: list[int], away: int, state: Any, severity: str):
    """Neither are the others, on that node."""
    backend = FakeBackend()
    backend.members, backend.quorate = members, len(members) > 1
    status = backend.status()
    status["nodes"][away - 1]["gives_way"] = state
    (found,) = problems.quorum_problems(status, {})
    assert (found["severity"], found["node"], found["code"]) == (severity, away, "node_gives_way")


def test_offline_nodes():
    """An offline node is an error only if the others have lost their quorum."""
    backend = FakeBackend()
    assert problems.quorum_problems(backend.status(), {}) == []
    backend.members = [1, 2]
    (found,) = problems.quorum_problems(backend.status(), {})
    assert (found["severity"], found["node"], found["code"]) == ("warning", 3, "node_offline")
    status = backend.status()
    status["nodes"][2]["reason"] = "keeps failing: may rejoin once stable for 4 s"
    held = "(keeps failing: may rejoin once stable for 4 s)"
    assert texts(problems.quorum_problems(status, {})) == [f"n3 is offline {held}"]
    assert texts(problems.quorum_problems(status, {3: path_to_n3(PathCode.SILENT, "no response")})) == [
        f"n3 is offline: no response {held}"
    ]
    backend.members, backend.quorate = [1], False
    assert [one["severity"] for one in problems.quorum_problems(backend.status(), {})] == ["error", "error"]


@pytest.mark.parametrize(
    "part, values, text",
    [
        ("cluster", {"removed": {"time": 1.0, "by": "n2"}}, "n2 removed this node from the cluster"),
        ("cluster", {"standalone": True}, "this host is not in a cluster"),
        ("store", {"alarm": True}, "two histories of /etc/pve conflict"),
        ("store", {"writable": False, "reason": "catching up"}, "files are read-only on n1: catching up"),
        ("quorum", {"quorate": False, "reason": "lease expired"}, "not quorate: lease expired"),
    ],
)
def test_states_of_this_node(part: str, values: dict[str, Any], text: str):
    status = FakeBackend().status()
    status[part].update(values)
    assert texts(problems.quorum_problems(status, {})) == [text]


@pytest.mark.parametrize("quorate, start", [(True, "clusterctl updatecerts"), (False, "First restore the quorum")])
def test_a_fix_that_needs_quorum_says_so(quorate: bool, start: str):
    backend = FakeBackend()
    backend.quorate = quorate
    found = [problems.certificate_problem(1, "n1", "timeout"), problems.identity_problem(1, "n1")]
    changes, local = (one["fix"] or "" for one in problems.postpone_fixes(found, backend.status()))
    assert changes.removeprefix("on n1: ").startswith(start) and local == "on the clone: clusterctl stop"


def test_node_without_its_address():
    """The other nodes are not to blame. A clone with a new address is in this state, for example."""
    memory = MemoryCluster(2)
    memory.run_action(1, lambda: memory.hosts[1].node.set_link_down(0, "cannot use 10.0.0.1", memory.now))
    memory.run(2.0)
    found = texts(views_of(memory, memory.hosts[1].node).status()["problems"])
    assert found == ["link 0 of n1 is disabled: cannot use 10.0.0.1"]


def test_machine_whose_identity_another_one_uses():
    """The other nodes accept only one of two machines with the same identity and address. The other one says why."""
    memory = MemoryCluster(3)
    memory.run(3.0)
    first, bound = memory.hosts[3].node, memory.hosts[3].bound
    memory.boot(3, ring_seq=int.from_bytes(memory.files[3, "ringseq"]))  # the clone has a copy of the disk
    memory.hosts[4] = MemoryHost(first, {**bound, (4, 0): bound[3, 0]})
    carry = memory._carry

    def carry_to_both(sender: int, link: int, address: tuple[str, int], data: bytes) -> None:
        carry(sender, link, address, data)
        if address == bound[3, 0]:
            received = [(link, bound[sender, link], data)]
            memory.schedule(memory.now, lambda: memory.run_action(4, lambda: first.receive(received, memory.now)))

    memory._carry = carry_to_both  # type: ignore[method-assign]
    memory.run(5.0)
    views = [views_of(memory, memory.hosts[host].node) for host in (3, 4)]
    for view in views:
        view.problems.update()
    (cut_off,) = [status for view in views if len((status := view.status())["quorum"]["members"]) == 1]
    assert [(one["code"], one["node"]) for one in cut_off["problems"]] == [("node_cloned", 3)]


def test_unconfirmed_change():
    status = FakeBackend().status()
    status["cluster"]["trial"] = {"until": status["time"] + 43.2, "missing": ["no contact with n3"]}
    (found,) = problems.quorum_problems(status, {})
    assert found["text"] == "configuration version 1 will be rolled back in 43 s: no contact with n3"


def test_a_change_that_only_waits_for_a_disk_is_not_said_to_be_rolled_back():
    status = FakeBackend().status()
    status["cluster"]["trial"] = {"until": 1.0, "missing": ["n3 cannot write to its disk"], "stays": True}
    (found,) = problems.quorum_problems(status, {})
    assert (
        found["text"] == "configuration version 1 stays active, but blocks other changes: n3 cannot write to its disk"
    )


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"\xff",
        b"7",
        b"[]",
        b"{}",
        b'{"links": [[1]]}',
        b'{"links": [[1e999, 1, ""]]}',
        b'{"links": [], "restart": ["a"], "problems": [7], "fencing": [], "onsets": {}, "lossy": []}',
        b'{"links": [], "restart": ["\\ud800"], "problems": [], "fencing": [], "onsets": {}, "lossy": []}',
        b'{"links": [], "restart": ["a"], "problems": [], "fencing": 7, "onsets": {}, "lossy": []}',
    ],
)
def test_report_in_unknown_format(data: bytes):
    assert NodeReport.decode(data) == NodeReport()


def test_report_fits_a_status_value():
    """Hundreds of failed links and long texts do not exceed the limit."""
    report = NodeReport(
        tuple(FailedLink(1, peer, "x" * 500) for peer in range(500)),
        tuple(f"{'z' * 500}{number}" for number in range(50)),
        tuple(
            problems.warning("firewall", 1, f"{'y' * 500}{number}", "z" * 100, code="link_filtered")
            for number in range(500)
        ),
        onsets={f"{'k' * 35}/{number}": 1800000000.123 for number in range(500)},
    )
    assert len(report.encode()) < 32 << 10
    assert NodeReport.decode(report.encode()).links[0] == FailedLink(1, 0, "x" * 150)


def test_worst_first_without_duplicates():
    clock = problems.warning("clocks", 1, "clock", None, code="clock_wrong")
    disk = problems.error("disk space", 3, "disk", None, code="disk_space_low")
    link = problems.warning("links", None, "link", None, code="link_down")
    assert texts(problems.sort_problems([clock, link, disk, link])) == ["disk", "link", "clock"]


def test_all_nodes_show_a_failed_link():
    """A node that is not affected shows the link too, until it is up again."""
    memory = MemoryCluster(3, config_text(3, links=2))
    memory.run(3.0)
    views = {node: views_of(memory, host.node) for node, host in memory.hosts.items()}

    def seconds(count: int) -> None:
        for _ in range(count):
            memory.run(1.0)
            for node, view in views.items():
                own, report = memory.hosts[node].node, view.problems.update().encode()
                memory.run_action(node, partial(own.set_value, problems.KEY, report, memory.now))

    seconds(2)
    assert [view.status()["problems"] for view in views.values()] == [[], [], []]
    memory.cut_links = {(1, 2, 1), (2, 1, 1)}
    seconds(4)
    shown = [texts(view.status()["problems"]) for view in views.values()]
    assert shown[0] == shown[1] == shown[2]
    assert len(shown[2]) == 1 and shown[2][0] == "link 1 between n1 and n2 is down: no response"
    memory.cut_links = set()
    seconds(4)
    assert views[3].status()["problems"] == []


@pytest.mark.parametrize(
    ("disk", "words"),
    [
        (DiskState(False, 0.0, 0.0, (1.7, 1.8)), "is slow: a write takes 1.8 s"),
        (DiskState(False, 7.2, 0.0, (0.0, 0.0)), "for 7 s"),
        (DiskState(False, 0.0, 0.0, (0.0, 6.0)), ""),
        (DiskState(True, 0.0, 0.0, (1.7, 1.8)), ""),
    ],
    ids=["slow", "hangs", "one stall", "errors"],
)
def test_a_slow_disk_is_named_with_its_time(disk: DiskState, words: str):
    found = problems.slow_disk_problem(1, "n1", disk, 1.0)
    assert (found and words in found["text"] and "space" not in found["fix"]) if words else found is None

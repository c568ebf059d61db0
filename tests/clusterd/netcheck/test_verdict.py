"""Findings about a network, based on measured paths (clusterd/netcheck/findings.py)."""

from __future__ import annotations

from typing import Any
from unittest.mock import Mock

import pytest

from clusterd.admin.cluster.join import _report_network
from clusterd.admin.link.check import describe_network
from clusterd.client import Failed
from clusterd.host.interfaces import InterfaceAddress
from clusterd.netcheck.findings import judge_network, list_hosts
from clusterd.text import format_milliseconds
from tests.clusterd.fake_network import row


def judged(*rows: Any, nodes: int | None = 3) -> list[dict[str, Any]]:
    return describe_network(list(rows), judge_network(rows, nodes, {}, []))["findings"]


def test_a_good_link_has_one_finding():
    """A good link has a single finding, with the highest latency of its paths."""
    found = judged(row("n2", 0), row("n3", 0, latency_s=0.0021), row("n2", 1))
    assert [(each["level"], each["message"]) for each in found] == [
        ("good", "Link 0 is good: latency 2.1 ms, no packet loss."),
        ("good", "Link 1 is good: latency 0.2 ms, no packet loss."),
    ]


@pytest.mark.parametrize("losses, fit", [((), "good"), ((0.0,), "good"), ((0.0, 0.02), "usable"), ((0.3, 0.02), "bad")])
def test_the_worst_link_decides(losses: tuple[float, ...], fit: str):
    rows = [row("n2", link, loss_there=loss) for link, loss in enumerate(losses)]
    assert describe_network(rows, judge_network(rows, 3, {}, []))["fit"] == fit


@pytest.mark.parametrize(
    "latency, nodes, level",
    [
        (0.0049, 32, "good"),
        (0.0051, 32, "usable"),
        (0.3000, 5, "usable"),  # the cluster adapts its timeouts
        (0.0500, None, "usable"),  # the number of nodes is unknown
    ],
)
def test_high_latency_is_only_a_warning(latency: float, nodes: int | None, level: str):
    """A latency below 5 ms is good. A higher one makes writes slower."""
    (found,) = judged(row(latency_s=latency, latency_max_s=latency), nodes=nodes)
    assert found["level"] == level


@pytest.mark.parametrize(
    "changed, level, words, command",
    [
        ({"answered": 0, "state": "refused"}, "bad", "no program is listening on UDP port 5405 there", ""),
        (
            {"answered": 0, "state": "silent", "loss_there": 1.0},
            "bad",
            "no packet from this host arrives there",
            "5405",
        ),
        ({"answered": 0, "state": "silent", "loss_there": 0.1, "loss_back": 1.0}, "bad", "no reply comes back", "5405"),
        ({"answered": 0, "state": "silent", "loss_there": None, "loss_back": None}, "bad", "no answer", "5405"),
        (
            {
                "answered": 0,
                "state": "unmeasured",
                "reason": "the node did not answer the request to measure the path",
                "too_old": True,
            },
            "usable",
            "did not answer the request",
            "",
        ),
        ({"answered": 0, "state": "unmeasured", "reason": "hp9 is no address"}, "bad", "hp9 is no address", ""),
        ({"loss_there": 0.02}, "usable", "loses 2 % of the packets on the way there", ""),
        ({"loss_back": 0.3}, "bad", "loses 30 % of the packets on the way back", ""),
        ({"loss_back": 0.0004}, "usable", "loses 1 % of", ""),
        ({"latency_max_s": 0.2}, "usable", "one packet took 200 ms", ""),
        ({"mtu_there": 1400, "mtu_back": 1400}, "usable", "packets of up to 1400 bytes, but the local interface", ""),
        ({"mtu_there": None, "mtu_back": None}, "bad", "stopped replying during the measurement", ""),
        ({"mtu_back": 1100}, "bad", "packets of up to 1100 bytes", ""),
    ],
)
def test_each_problem_has_its_own_finding(changed: dict[str, Any], level: str, words: str, command: str):
    """The finding names the link, the node and the problem. Other links are still reported as good."""
    found, other = judged(row("n2", 0, **changed), row("n2", 1))
    assert (found["level"], other["level"]) == (level, "good")
    assert found["message"].startswith("Link 0 to n2 ") and words in found["message"]
    assert found["command"] == (f"nft insert rule inet filter input udp dport {command} accept" if command else "")


@pytest.mark.parametrize(
    "there, back, words",
    [(False, True, "on the way there"), (None, False, "on the way back"), (False, False, "in both directions")],
)
def test_lost_trains_are_reported_with_their_direction(there: bool | None, back: bool, words: str):
    """The network is usable, because clusterd then sends packets one by one. The advice helps to find the filter."""
    (found,) = judged(row(trains_there=there, trains_back=back), row("n3", trains_there=True, trains_back=None))
    assert (found["level"], found["nodes"]) == ("usable", ["n2"])
    assert f"loses packets that are sent together {words}, but single packets arrive" in found["message"]
    assert found["command"] == "nft list ruleset | grep length"


def test_nodes_with_the_same_problem_share_a_finding():
    """A finding lists the first five nodes and the number of the others."""
    rows = [row(f"n{number}", 0, answered=0, state="silent", loss_there=1.0) for number in range(2, 31)]
    (found,) = judged(*rows)
    assert found["message"].startswith("Link 0 to n2, n3, n4, n5, n6 and 24 more does not work")
    assert len(found["nodes"]) == 29
    assert [list_hosts(names) for names in (["a"], ["a", "b"], ["a", "b", "c"])] == ["a", "a and b", "a, b and c"]


def held(ip: str, interface: str, loopback: bool = False) -> InterfaceAddress:
    return InterfaceAddress(interface, ip, 24, 1500, loopback)


def test_links_on_one_network_are_not_redundant():
    """Links on the same interface or in the same subnet are reported.

    Loopback addresses are ignored, because labs use them.
    """
    own = {0: "10.0.0.1", 1: "10.0.0.2"}
    one = [held("10.0.0.1", "eth0"), held("10.0.0.2", "eth0")]
    two = [held("10.0.0.1", "eth0"), held("10.0.0.2", "eth1")]
    apart = [held("10.0.0.1", "eth0"), held("10.0.1.2", "eth1")]
    lab = [held("127.0.0.1", "lo", loopback=True)]
    assert [each["text"] for each in judge_network([], 3, own, one)] == ["Links 0 and 1 are on one interface, eth0."]
    assert [each["text"] for each in judge_network([], 3, own, two)] == [
        "Links 0 and 1 are in one subnet, 10.0.0.0/24."
    ]
    assert judge_network([], 3, {0: "10.0.0.1", 1: "10.0.1.2"}, apart) == []
    assert judge_network([], 3, {0: "127.77.0.1", 1: "127.77.1.1"}, lab) == []


def test_durations_have_two_digits():
    """Durations are rounded to two significant digits, without trailing zeros."""
    assert [format_milliseconds(s) for s in (0.00021, 0.005, 0.0124, 0.00995, 1.5, 0)] == [
        "0.21 ms",
        "5 ms",
        "12 ms",
        "10 ms",
        "1500 ms",
        "0 ms",
    ]


def test_a_join_reports_good_links_and_refuses_a_bad_one_unless_forced():
    good, bad, report = [row("n2", 0), row("n2", 1)], [row("n2", 0), row("n2", 1, loss_back=0.3)], Mock()
    _report_network(good, judge_network(good, 2, {}, []), False, report)
    with pytest.raises(Failed, match=r"^Link 1 to n2 loses 30 % of the packets on the way back\. Check cables"):
        _report_network(bad, judge_network(bad, 2, {}, []), False, report)
    _report_network(bad, judge_network(bad, 2, {}, []), True, report)
    report.assert_called_once_with("; ".join(f"Link {n} is good: latency 0.2 ms, no packet loss" for n in (0, 1)))
    report.warn.assert_called_once()

"""The advice for a host that needs a reboot."""

from __future__ import annotations

from typing import Any, cast

from clusterd.health.reboot import adapt_reboot_fix, reboot_problem

PROBLEM = reboot_problem(1, "n1", "an update")


def advice(online: list[bool], may_fail: list[int], quorate: bool = True) -> str:
    nodes = [
        {"id": number, "name": f"n{number}", "online": is_online, "mode": "normal"}
        for number, is_online in enumerate(online, 1)
    ]
    status = {"nodes": nodes, "may_fail": {"nodes": may_fail}, "quorum": {"quorate": quorate}}
    return adapt_reboot_fix(PROBLEM, cast(Any, status))["fix"] or ""


def test_a_node_that_may_fail_goes_into_maintenance() -> None:
    assert advice([True, True, True], [1, 2, 3]) == PROBLEM["fix"]


def test_a_single_node_has_no_use_for_maintenance() -> None:
    assert "maintenance" not in advice([True], [])


def test_a_cluster_of_two_is_told_what_the_reboot_costs() -> None:
    assert "accepts no changes while n1 is down" in advice([True, True], [])


def test_missing_nodes_must_return_first() -> None:
    assert advice([True, True, False], []).startswith("First bring back n3")
    assert advice([True, False, False], [], quorate=False).startswith("First restore the quorum")

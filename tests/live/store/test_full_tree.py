"""A new lab raises no alarm, a full tree does, and the hints of everyday mistakes work."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from tests.harness.cluster import Cluster, clusterctl
from tests.harness.waiting import wait_until

Lab = Callable[..., Cluster]


@pytest.mark.system
def test_a_full_tree_is_reported_until_files_are_deleted(lab: Lab) -> None:
    cluster = lab(1)

    def problems() -> list[tuple[str, bool]]:
        return [(one["code"], one["fix"].endswith(" apps/logs")) for one in cluster.status(1)["problems"]]

    assert not problems()
    with cluster.client(1, 30.0) as client:
        client.mkdir("apps/logs", parents=True)
        for number in range(128):
            client.put(f"apps/logs/{number}", bytes((1 << 20) - 1))
            if number == 116:
                wait_until(lambda: problems() == [("tree_almost_full", True)], "the warning")
        wait_until(lambda: problems() == [("tree_full", True)], "the error")
        fix = cluster.status(1)["problems"][0]["fix"]
        assert len(cluster.ctl(1, *fix.partition(": clusterctl ")[2].split())[1]["entries"]) == 128
        client.remove("apps/logs", recursive=True)
    assert not problems()


@pytest.mark.slow
def test_everyday_mistakes_get_hints_that_work(lab: Lab) -> None:
    cluster = lab(1)
    assert cluster.ctl(1, "fs", "put", "/etc/pve/a", stdin=b"x")[1]["path"] == "a"
    assert cluster.ctl(1, "config", "set", "totem.token", "900")[0] == 0
    cluster.wait_confirmed()
    status, answer, _ = cluster.ctl(1, "config", "undo")
    assert status == 1 and "`clusterctl log`" in answer["error"]["message"]
    assert b"(not set) -> 900" in clusterctl("--socket", cluster.lab.socket(1), "log").stdout
    status, answer, _ = cluster.ctl(1, "backup", "list")
    assert status == 2 and "./list" in answer["error"]["message"]
    checks = {one["name"]: one for one in cluster.ctl(1, "doctor")[1]["checks"]}
    assert checks["certificates"]["state"] is None and checks["capacity"]["state"] == "ok"

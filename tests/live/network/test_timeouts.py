"""Real daemons choose their timeouts on slow lines, or say why they cannot (docs/reference/guarantees.md, L10)."""

from __future__ import annotations

import json
import re
import time
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from clusterd.node.timeouts import INTERVAL
from tests.harness.cluster import Cluster, clusterctl
from tests.harness.hosts import hosts
from tests.harness.relay import Relay
from tests.harness.waiting import wait_until
from tests.live.joining.test_manual import KNOWN, NEW

pytestmark = pytest.mark.full
Lab = Callable[..., Cluster]


def output(cluster: Cluster, *words: str) -> str:
    return " ".join(clusterctl("--socket", cluster.lab.socket(1), *words).stdout.decode().split())


@pytest.mark.system
def test_a_line_that_becomes_slow_raises_the_timeouts(lab: Lab) -> None:
    """The commands give the figure and its reason. It survives a restart of all nodes, but is not in corosync.conf.

    Six rotations need 2.4 s. The choice is usually 3.1 s, but one that a late ping has caused earlier may be enough.
    """
    cluster = lab(2, links=1)
    assert "600 ms (adaptive:" in output(cluster, "status", "--verbose")
    cluster.delay("1", "2", 400)
    wait_until(lambda: all(cluster.status(node)["ring"]["token_s"] > 2.3 for node in (1, 2)), "longer timeouts", 40)
    cluster.wait_complete(40)
    reason = r"adaptive: [\w ]+ \d{3,4} ms"
    assert re.search(rf"Token timeout:? [2-4]\d00 ms \({reason}", output(cluster, "status"))
    assert re.search(rf"[2-4]\.\d+ s .* {reason}", output(cluster, "explain", "failover"))
    cluster.kill(1, 2)
    cluster.start(1)
    assert cluster.status(1)["ring"]["token_s"] > 2.3
    assert "token" not in cluster.config(1).read_text()


def test_only_a_cable_that_is_pulled_repeatedly_raises_the_timeouts(lab: Lab) -> None:
    cluster = lab(3, links=1)

    def tokens() -> set[float]:
        return {cluster.status(node)["ring"]["token_s"] for node in (1, 2, 3)}

    def pull_cable() -> None:
        """Disconnect node 3 until it is excluded, and wait until the nodes have judged that."""
        cluster.cut("1,2", "3")
        cluster.wait_ring(1, 2)
        cluster.heal()
        cluster.wait_complete()
        judged_at = time.monotonic() + 3 * INTERVAL
        wait_until(lambda: tokens() != {0.6} or time.monotonic() > judged_at, "the nodes' next measurements")

    pull_cable()
    assert tokens() == {0.6}
    pull_cable()
    wait_until(lambda: min(tokens()) > 0.6, "longer timeouts")
    assert max(tokens()) <= 3.0
    assert "has stalled for" in output(cluster, "status")


def test_the_way_out_of_timeouts_that_are_too_short_needs_no_quorum(lab: Lab) -> None:
    cluster = lab(2, "totem.token=600", links=1)
    cluster.delay("1", "2", 400)
    for node in (1, 2):
        wait_until(lambda node=node: cluster.members(node) == [node], "two rings")
        wait_until(lambda node=node: cluster.links(node)["links"][0]["reason_code"] == "slow", "late answers")
        (problem,) = [one for one in cluster.status(node)["problems"] if one["check"] == "quorum"]
        assert re.search(r"a round trip takes 4\d\d ms, .* is 300 ms", problem["text"])
        assert "remove `token`" in problem["fix"]
        assert cluster.links(node)["links"][0]["loss"] == 0.0
    assert "offline" not in output(cluster, "status")
    for node in (1, 2):
        text = re.sub(r" *token: 600\n", "", cluster.config(node).read_text())
        cluster.config(node).write_text(text.replace("config_version: 1", "config_version: 2"))
        cluster.stop(node)
        cluster.start(node)
    cluster.wait_complete(40)


@pytest.mark.system
def test_a_host_that_keeps_stalling_is_named_with_the_cure(lab: Lab) -> None:
    cluster = lab(3, links=1)

    def stalls() -> list[Any]:
        return [one for one in cluster.status(1)["problems"] if one["code"] == "stalls"]

    for _ in range(3):
        assert not stalls()
        cluster.pause(3)
        cluster.wait_ring(1, 2)
        cluster.resume(3)
        cluster.wait_complete()
    (problem,) = stalls()
    assert "contact with n3" in problem["text"]
    assert cluster.ctl(1, *problem["fix"].partition(": clusterctl ")[2].split())[0] == 0
    assert not stalls()


@pytest.mark.needs("root")
@pytest.mark.hardware("tap devices")
@pytest.mark.timeout(300)
def test_a_fourth_host_joins_at_30_ms(tmp_path: Path) -> None:
    with (
        hosts(tmp_path, [f"hp{number}" for number in range(1, 5)]) as (first, *others),
        closing(Relay({host.cable(): host.name for host in (first, *others)}, 0.03)),
    ):
        assert first.run_interactively("pvecm create far", NEW)[0] == 0
        for host in others:
            code, screen = host.run_interactively(f"clusterctl join {first.address()}", KNOWN, timeout=120)
            assert code == 0, screen
            assert re.search(r"detected after \d\.\d s", " ".join(screen.split()))
        assert json.loads(first.ctl("status", "--json").stdout)["ring"]["members"] == [1, 2, 3, 4]
        assert json.loads(first.ctl("link", "check", "--json", check=False).stdout)["fit"] == "usable"


@pytest.mark.needs("root")
@pytest.mark.hardware("tap devices")
@pytest.mark.timeout(600)
def test_five_sites_at_300_ms_are_built_with_join_and_stay(tmp_path: Path) -> None:
    with (
        hosts(tmp_path, [f"hp{number}" for number in range(1, 6)]) as (first, *others),
        closing(Relay({host.cable(): host.name for host in (first, *others)}, 0.3)) as relay,
    ):
        assert first.run_interactively("pvecm create far", NEW)[0] == 0
        for host in others:
            code, screen = host.run_interactively(f"clusterctl join {first.address()}", KNOWN, timeout=120)
            assert code == 0, screen
        before = json.loads(first.ctl("status", "--json").stdout)["ring"]
        for _ in range(3):
            relay.stall(1.0)
            time.sleep(5.0)
        others[-1].ctl("fs", "put", "far", stdin="away")
        after = json.loads(first.ctl("status", "--json").stdout)["ring"]
        assert (after["id"], after["members"]) == (before["id"], [1, 2, 3, 4, 5])

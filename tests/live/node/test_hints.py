"""Hints are followed literally, on real daemons."""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable

import pytest

from tests.harness.cluster import Cluster, clusterctl
from tests.harness.waiting import wait_until

pytestmark = pytest.mark.full


def ask(cluster: Cluster, *words: str) -> str:
    """Return what a person sees after a command for node 1."""
    done = clusterctl("--lab", cluster.lab.name, "--node", "1", *words)
    return (done.stdout + done.stderr).decode()


def follow(hint: str) -> str:
    """Run the commands of a hint, and return their output."""
    output = ""
    for command in hint.split(" && "):
        program, *words = shlex.split(command)
        done = clusterctl(*words)
        assert (program, done.returncode) == ("clusterctl", 0), done.stderr
        output += done.stdout.decode()
    return output


def find(pattern: str, text: str) -> str:
    found = re.search(pattern, text)
    assert found, text
    return found[1]


def test_a_crashed_node_has_not_left_and_is_started_as_status_says(lab: Callable[..., Cluster]) -> None:
    cluster = lab(3)
    wait_until(lambda: "n1 started" in ask(cluster, "log"), "the first entry")
    for end, words in (cluster.kill, "n3 stopped responding"), (cluster.stop, "n3 left"):
        assert words not in ask(cluster, "log")
        ended = end(3)
        wait_until(lambda words=words: words in ask(cluster, "log"), words)
        wait_until(lambda: len({cluster.status(node)["problems"][0]["since"] for node in (1, 2)}) == 1, "one time")
        assert ended < cluster.status(1)["problems"][0]["since"]
        follow(find(r"\(since \d\d:\d\d\)\s+> (.*\S)", ask(cluster, "status")))
        cluster.wait_complete()
        wait_until(lambda words=words: "n3 joined" in ask(cluster, "log").rpartition(words)[2], "its return")


@pytest.mark.parametrize("nodes, moved", [(2, 2), (3, 2), (2, 1)])
def test_an_address_changes_without_quorum(lab: Callable[..., Cluster], nodes: int, moved: int) -> None:
    """All links of the node have moved."""
    cluster = lab(nodes)
    cluster.kill(*range(2, nodes + 1))
    wait_until(lambda: cluster.members(1) == [1], "the loss of quorum")
    old = cluster.lab.addresses(moved)
    new = [f"{address}0" for address in old]
    refusal = ask(cluster, "node", "set", f"n{moved}", "--address", new[0])
    assert f"make this change in n{moved}'s corosync.conf" in refusal
    text, version = cluster.config(moved).read_text(), find(r"set config_version to (\d+)", refusal)
    for before, after in zip(old, new, strict=True):
        text = text.replace(f"{before}\n", f"{after}\n")
    cluster.config(moved).write_text(re.sub(r"config_version: \d+", f"config_version: {version}", text))
    follow(find(r"and then, (.*)\. When", refusal))
    cluster.start(2)
    cluster.wait_writable(1, 2)
    follow(find(r"When it has quorum, (.*)\)", refusal))
    wait_until(
        lambda: all(cluster.status(n)["nodes"][moved - 1]["addresses"] == new for n in (1, 2)), "the new address"
    )


def test_reload_reports_that_the_others_have_adopted_a_newer_file(lab: Callable[..., Cluster]) -> None:
    """A majority keeps its configuration until then."""
    cluster = lab(3)
    cluster.stop(1)
    cluster.config(1).write_text(cluster.config(1).read_text().replace("config_version: 1", "config_version: 2"))
    cluster.start(1)
    cluster.wait_writable(1, 2, 3)
    assert "the other members now use this node's configuration" in ask(cluster, "reload")
    assert cluster.status(2)["cluster"]["config_version"] == 2


def test_a_refused_change_is_possible_after_its_hint(lab: Callable[..., Cluster]) -> None:
    cluster = lab(3)
    cluster.kill(2, 3)
    wait_until(lambda: cluster.members(1) == [1], "the loss of quorum")
    changes = (
        "set totem.token 2000",
        "node set n1 --votes 2",
        "link remove 1",
        "rename --cluster new",
        "key rotate",
        "fs mkdir a",
    )
    refusals = [ask(cluster, *change.split()) for change in changes]
    (recover,) = {find(r"n2 and n3, .* run `(.*)`\)", one) for one in refusals}
    follow(f"{recover} --yes {cluster.status(1)['store']['revision']}")
    cluster.wait_writable(1)
    assert cluster.ctl(1, "fs", "mkdir", "a")[0] == 0

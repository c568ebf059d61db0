"""Changes to the cluster's configuration through its own tree, and their effect on all disks."""

from __future__ import annotations

import re
import shutil
from collections.abc import Callable

import pytest

from clusterd.paths import CONFIGURATION
from tests.harness.cluster import Cluster
from tests.harness.waiting import wait_until

pytestmark = pytest.mark.full
NEW = f"{CONFIGURATION}.new"


def next_version(text: str, old: str = "", new: str = "") -> str:
    """Return the next version of a text, with one replacement."""
    assert old in text
    return re.sub(r"config_version: (\d+)", lambda at: f"config_version: {int(at[1]) + 1}", text.replace(old, new, 1))


def config_files(cluster: Cluster, *nodes: int) -> set[str]:
    return {cluster.config(node).read_text() for node in nodes or cluster.lab.ids}


def read_from_tree(cluster: Cluster, node: int) -> str:
    with cluster.client(node) as client:
        return client.cat(CONFIGURATION)["data"].decode()


def test_corosync_conf_in_the_tree(lab: Callable[..., Cluster]) -> None:
    """A valid text that is saved in the tree becomes active on all nodes, and an invalid one changes nothing."""
    cluster = lab(3, "totem.token=1000")
    first = cluster.config(1).read_text()
    second = next_version(first, "token: 1000", "token: 1200")
    code, answer, stderr = cluster.ctl(2, "fs", "put", CONFIGURATION, "-", stdin=second.encode())
    assert code == 0, stderr
    wait_until(lambda: config_files(cluster) == {second}, "the same files")
    wait_until(lambda: {read_from_tree(cluster, node) for node in (1, 2, 3)} == {second}, "in the tree")
    assert "config: version 2 is active, changed by n2: totem.token: 1000 -> 1200" in cluster.log(3)

    # The usual way of administrators: edit a copy, then rename it.
    third = next_version(second, "token: 1200", "token: 1500")
    assert cluster.ctl(1, "fs", "put", NEW, "-", stdin=third.encode())[0] == 0
    assert config_files(cluster) == {second}
    assert cluster.ctl(3, "fs", "mv", NEW, CONFIGURATION)[0] == 0
    wait_until(lambda: config_files(cluster) == {third}, "the same files")
    assert cluster.ctl(1, "fs", "cat", NEW)[0] == 7

    # An invalid text, an older one, and another one with the same version are refused with all reasons.
    wrong = next_version(third, "transport: knet", "transport: pigeon").replace("secauth: on", "secauth: perhaps")
    older, same = second, third.replace("token: 1500", "token: 1700")
    for text, reasons in ((wrong, 2), (older, 1), (same, 1)):
        assert cluster.ctl(1, "fs", "put", NEW, "-", stdin=text.encode())[0] == 0
        code, answer, stderr = cluster.ctl(1, "fs", "mv", NEW, CONFIGURATION)
        assert (code, answer["error"]["code"], len(answer["error"]["problems"])) == (2, "CONFIG", reasons), stderr
        if text is wrong:
            assert all(re.match(rf"{CONFIGURATION}:\d+: ", problem) for problem in answer["error"]["problems"])
        elif text is older:
            assert "clusterctl config edit" in answer["error"]["problems"][0]
        else:
            assert "raise it to 4 or more" in answer["error"]["problems"][0]
        assert answer["error"]["problems"][0] in cluster.log(1)
    assert cluster.ctl(1, "fs", "rm", CONFIGURATION)[0] == 8
    assert config_files(cluster) == {third}
    assert {read_from_tree(cluster, node) for node in (1, 2, 3)} == {third}

    # A local file has no effect until it is reloaded. Then the tree follows.
    fourth = next_version(third, "token: 1500", "token: 1600")
    cluster.config(2).write_text(fourth)
    assert read_from_tree(cluster, 1) == third
    assert cluster.ctl(2, "reload")[0] == 0
    wait_until(lambda: read_from_tree(cluster, 1) == fourth, "in the tree")
    cluster.wait_confirmed()

    # Node 3 misses a change and loses its tree. It can still start with its own file.
    cluster.stop(3)
    wait_until(lambda: cluster.members(1) == [1, 2], "two left")
    fifth = next_version(fourth, "token: 1600", "token: 1000")
    assert cluster.ctl(1, "fs", "put", CONFIGURATION, "-", stdin=fifth.encode())[0] == 0
    assert config_files(cluster, 3) == {fourth}
    shutil.rmtree(cluster.state_dir(3) / "store")
    cluster.start(3)
    cluster.wait_complete()
    wait_until(lambda: config_files(cluster) == {fifth}, "the same files")
    wait_until(lambda: read_from_tree(cluster, 3) == fifth, "in the tree")
    cluster.wait_equal()

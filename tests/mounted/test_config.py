"""Changes to the cluster's configuration with ordinary tools, in corosync.conf at the root of the mounted tree."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path

import pytest

from tests.harness.mounts import ON_MOUNTS, Nodes
from tests.harness.waiting import wait_until

pytestmark = ON_MOUNTS
EDIT = "sed -i 's/config_version: .*/config_version: {}/' {}"
WAYS = {
    "an edited copy is renamed": f"cp corosync.conf corosync.conf.new; {EDIT.format('{0}', 'corosync.conf.new')}; "
    "cp corosync.conf corosync.conf.bak; mv corosync.conf.new corosync.conf; rm corosync.conf.bak",
    "an editor replaces the file": EDIT.format("{0}", "corosync.conf"),
    "the file is overwritten": f"cp corosync.conf $OUT/x; {EDIT.format('{0}', '$OUT/x')}; cat $OUT/x > corosync.conf",
}


def version(text: str) -> int:
    found = re.search(r"config_version: (\d+)", text)
    return int(found[1]) if found else 0


def versions(nodes: Nodes) -> set[int]:
    """Return the versions in the tree of each node and in the files with which the daemons start."""
    texts = [(nodes[node] / "corosync.conf").read_text() for node in (1, 2, 3)]
    return {version(text) for text in (*texts, *(nodes.cluster.config(node).read_text() for node in (1, 2, 3)))}


def bash(script: str, where: Path, out: Path) -> subprocess.CompletedProcess[str]:
    environment = {"PATH": "/usr/bin:/bin", "OUT": str(out), "LC_ALL": "C.UTF-8"}
    command = ["bash", "-eu", "-c", script]
    return subprocess.run(command, cwd=where, env=environment, capture_output=True, text=True, timeout=50, check=False)


@pytest.mark.system
@pytest.mark.parametrize("way", WAYS.values(), ids=WAYS.keys())
def test_a_saved_version_becomes_active(way: str, nodes: Nodes, tmp_path: Path) -> None:
    """A new version becomes active on all nodes when it is saved in the tree, with any tool."""
    following = version((nodes[2] / "corosync.conf").read_text()) + 1
    done = bash(way.format(following), nodes[2], tmp_path)
    assert done.returncode == 0, done.stderr
    wait_until(lambda: versions(nodes) == {following}, "the next version everywhere")
    assert not list(nodes[2].glob("corosync.conf.*"))


@pytest.mark.parametrize(
    ("script", "message"),
    [
        ("echo 'totem {' > new; mv new corosync.conf", "Operation not permitted"),
        ("echo 'totem {' > new; cp new corosync.conf", "Operation not permitted"),
        ("rm corosync.conf", "Permission denied"),
        ("mv corosync.conf new", "Permission denied"),
    ],
)
def test_an_invalid_configuration_is_refused(script: str, message: str, nodes: Nodes, tmp_path: Path) -> None:
    """Saving an invalid text fails without changing the file, and the reason is logged."""
    before, logged = (nodes[3] / "corosync.conf").read_bytes(), nodes.cluster.log(3).count("corosync.conf not changed")
    done = bash(script, nodes[3], tmp_path)
    assert done.returncode == 1
    assert message in done.stderr
    assert nodes.cluster.log(3).count("corosync.conf not changed") == logged + 1
    assert (nodes[3] / "corosync.conf").read_bytes() == before
    (nodes[3] / "new").unlink(missing_ok=True)


@pytest.mark.parametrize(("old", "new"), [("n1", "a-longer-name"), ("a-longer-name", "n1")])
def test_links_follow_a_renamed_node(old: str, new: str, nodes: Nodes) -> None:
    """After a node has been renamed, its links lead to its files under the new name."""
    root = nodes[1]
    (root / f"nodes/{old}/lxc").mkdir(parents=True, exist_ok=True)
    (root / "lxc/file").write_bytes(b"text")
    status, _, error = nodes.cluster.ctl(1, "rename", "--node", old, new)
    assert status == 0, error
    wait_until(lambda: str((root / "local").readlink()) == f"nodes/{new}", "the new target")
    assert (root / "local").lstat().st_size == len(f"nodes/{new}")
    assert (root / "lxc/file").read_bytes() == b"text"

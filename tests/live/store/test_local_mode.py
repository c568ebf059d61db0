"""`clusterd --local` with real processes: a node is repaired without its cluster and returns to it."""

from __future__ import annotations

import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.harness.cluster import Cluster
from tests.harness.local_mode import local_command, run_locally
from tests.harness.processes import ROOT

pytestmark = pytest.mark.full


def network_sockets(pid: int) -> set[str]:
    """Return the inodes of the process's UDP and TCP sockets."""
    links = [path.readlink() for path in Path(f"/proc/{pid}/fd").iterdir() if path.is_symlink()]
    own = {str(link).removeprefix("socket:[").removesuffix("]") for link in links if str(link).startswith("socket:")}
    tables = [Path(f"/proc/{pid}/net/{kind}").read_text() for kind in ("udp", "udp6", "tcp", "tcp6")]
    return own & {line.split()[9] for table in tables for line in table.splitlines()[1:]}


def small_files(cluster: Cluster, node: int) -> dict[str, bytes]:
    """Return the content of the state directory, except the store."""
    return {path.name: path.read_bytes() for path in cluster.state_dir(node).iterdir() if path.is_file()}


def test_local_mode_does_not_hide_that_the_store_is_gone(lab: Callable[..., Cluster]):
    """It would leave a new store behind, with which the next ordinary start would begin an empty tree."""
    cluster = lab(1)
    cluster.stop(1)
    shutil.rmtree(cluster.state_dir(1) / "store")
    done = subprocess.run(local_command(cluster, 1), cwd=ROOT, capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode
    cluster.start(1)
    assert cluster.status(1)["store"]["state"] == "damaged"


def test_a_store_that_is_gone_can_be_replaced_by_an_empty_tree(lab: Callable[..., Cluster], tmp_path: Path):
    cluster = lab(1)
    cluster.stop(1)
    shutil.rmtree(cluster.state_dir(1) / "store")
    with run_locally(cluster, 1, tmp_path / "log", "--empty-tree"), cluster.client(1) as client:
        client.put("file", b"new")


@pytest.mark.system
def test_a_node_can_be_repaired_in_local_mode(three: Cluster, tmp_path: Path):
    """In local mode, a node serves its tree without a network. When it rejoins, its own changes are quarantined."""
    second = subprocess.run(local_command(three, 3), cwd=ROOT, capture_output=True, text=True, timeout=60, check=False)
    assert (second.returncode, "another clusterd is using this store" in second.stderr.splitlines()[-1]) == (1, True)

    with three.client(1) as client:
        client.put("both", b"before")
    three.wait_equal()
    three.stop(3)
    config, files = three.config(3).read_bytes(), small_files(three, 3)
    three.config(3).write_text("totem {\n")
    with run_locally(three, 3, tmp_path / "log") as pid:
        assert network_sockets(pid) == set()
        with three.client(3) as client:
            client.put("both", b"alone")
            client.put("alone", b"written alone")
            status = client.status()
        assert (status["store"]["kind"], status["quorum"]["flags"]) == ("forced", ["Quorate", "Forced"])
        assert [node["online"] for node in status["nodes"]] == [False, False, True]
        for change in (["reload"], ["expected", "1"], ["key", "rotate"]):
            code, answer, _ = three.ctl(3, *change)
            assert (code, "local mode" in answer["error"]["message"]) == (1, True)
        with three.client(1) as client:
            client.put("both", b"together")
    assert "using this node's last configuration" in (tmp_path / "log").read_text()
    assert small_files(three, 3) == files

    three.config(3).write_bytes(config)
    three.start(3)
    three.wait_complete()
    three.wait_equal()
    with three.client(3) as client:
        assert client.cat("both")["data"] == b"together"
    code, answer, _ = three.ctl(3, "fs", "discarded")
    (aside,) = answer["discarded"]

    shutil.copytree(aside["file"], tmp_path / "old" / "store" / "gen-00000001")
    three.stop(3)
    old = ("--state", str(tmp_path / "old"), "--node", "n3")
    with run_locally(three, 3, tmp_path / "log", *old), three.client(3) as client:
        assert client.cat("both")["data"] == b"alone"
        assert client.cat("alone")["data"] == b"written alone"

"""A node with damaged, missing or outdated state never leads (docs/reference/guarantees.md, S6)."""

from __future__ import annotations

import shutil
from collections.abc import Callable
from itertools import product
from pathlib import Path
from typing import Any

import pytest

from tests.harness.cluster import Cluster
from tests.harness.damage import DAMAGES
from tests.harness.waiting import wait_until

pytestmark = pytest.mark.full
Lab = Callable[..., Cluster]


def flip_bit(path: Path) -> None:
    data = bytearray(path.read_bytes())
    data[len(data) // 2] ^= 0x10
    path.write_bytes(data)


def newest_file(cluster: Cluster, pattern: str) -> Path:
    found = sorted(cluster.state_dir(2).glob(pattern))
    assert found, (pattern, sorted(cluster.state_dir(2).rglob("*")))
    return found[-1]


def test_a_node_survives_damage_to_each_file(lab: Lab) -> None:
    """A node with a flipped bit in any file of its state directory recovers, and has the same data as the others."""
    cluster = lab(3)
    with cluster.client(1) as client:
        for number in range(30):
            client.put(f"f{number:02}", b"%d" % number * 300)
    code, answer, _ = cluster.ctl(1, "key", "rotate")
    assert code == 0, answer
    wait_until(lambda: (cluster.state_dir(2) / "keyring").exists(), "keyring saved")
    rounds: list[dict[str, str]] = [
        {
            "store/gen-*/tree.db": "",
            "keyring": "keyring is damaged: restored from its spare",
        },  # rebuilt from the log
        {"store/MARKER": "MARKER: checksum", "ringseq": "ringseq is damaged: restored from its spare"},
        {"store/gen-*/log/*.log": ".log: checksum", "store/CURRENT": ""},
    ]
    for number, files in enumerate(rounds):
        cluster.stop(2)
        with cluster.client(1) as client:
            client.put("meanwhile", b"%d" % number)
        for pattern in files:
            flip_bit(newest_file(cluster, pattern))
        known = len(cluster.log(2))
        cluster.start(2)
        cluster.wait_ring(1, 2, 3)
        cluster.wait_writable(1, 2, 3)
        cluster.wait_equal()
        with cluster.client(2) as client:
            assert client.cat("f07")["data"] == b"7" * 300
            assert client.cat("meanwhile")["data"] == b"%d" % number
        lines = cluster.log(2)[known:]
        for pattern, words in files.items():
            assert words in lines, (pattern, lines)
        assert "Traceback" not in lines
    assert (cluster.state_dir(2) / "ringseq.damaged").exists()
    assert (cluster.state_dir(2) / "keyring.damaged").exists()
    assert list((cluster.state_dir(2) / "store" / "discarded").glob("*/store/log/*.log"))


def test_lost_and_outdated_state_never_leads(lab: Lab) -> None:
    """A node whose store is outdated or lost waits for a good one, and no acknowledged write is lost."""
    cluster = lab(3)
    with cluster.client(1) as client:
        client.put("old", b"1")
    cluster.stop(2)
    store = cluster.state_dir(2) / "store"
    copy = Path(cluster.lab.directory) / "copy"
    shutil.copytree(store, copy)
    cluster.start(2)
    cluster.wait_complete()
    assert cluster.ctl(1, "key", "rotate")[0] == 0
    with cluster.client(1) as client:
        client.put("new", b"2")
    # Nodes 1 and 2 are enough to acknowledge it, but then it could be lost with both.
    wait_until(lambda: 3 in cluster.status(1)["store"]["durable_on"], "on node 3's disk")
    cluster.kill(1, 2, 3)

    shutil.rmtree(store)
    shutil.copytree(copy, store)  # an older backup is restored, with an older marker
    cluster.start(2, 3)
    cluster.wait_ring(2, 3)
    cluster.wait_writable(2, 3)
    with cluster.client(2) as client:
        assert client.cat("new", linearizable=True)["data"] == b"2"
    cluster.wait_equal(2, 3)

    # Two of three have lost their state, so node 3 may not be complete. The cluster waits, and reports for which node.
    cluster.stop(2)
    shutil.rmtree(cluster.state_dir(2))
    cluster.start(2)
    cluster.wait_ring(2, 3)
    store_now = wait_until(lambda: (now := cluster.status(3))["quorum"]["quorate"] and now["store"], "quorate")
    assert not store_now["writable"] and store_now["reason"]
    code, answer, _ = cluster.ctl(3, "fs", "put", "x", stdin=b"x")
    assert (code, answer["error"]["code"]) == (4, "NO_QUORUM")
    cluster.start(1)
    cluster.wait_complete()
    cluster.wait_equal()
    with cluster.client(2) as client:
        assert client.cat("new", linearizable=True)["data"] == b"2"


def test_running_nodes_repair_rot_that_all_of_them_have(lab: Lab) -> None:
    """`doctor --deep` finds and repairs it without a new ring. The result survives a restart.

    See docs/reference/guarantees.md, S7.
    """
    cluster = lab(3, "totem.token=3000")
    with cluster.client(1) as client:
        for number in range(10):
            client.put(f"f{number}", b"content %d" % number)
    cluster.wait_equal()
    ring = cluster.ring()
    for node in (1, 2, 3):
        (segment,) = cluster.state_dir(node).glob("store/gen-*/log/*.log")
        with segment.open("r+b") as file:
            file.seek(file.read().index(b"content 3"))
            file.write(b"rotten")
        (check,) = [one for one in cluster.ctl(node, "doctor", "--deep")[1]["checks"] if one["name"] == "store"]
        assert check["state"] == "warning" and "but repaired" in check["message"]
        assert "store: the files on disk are damaged" in cluster.log(node)
    assert cluster.ring() == ring
    cluster.kill(1, 2, 3)
    cluster.start(1, 2, 3)
    cluster.wait_complete()
    assert cluster.status(1)["store"]["verified"]["repaired"]
    with cluster.client(1) as client:
        assert client.cat("f3")["data"] == b"content 3"
        assert client.verify_store()["damage"] is None


@pytest.mark.timeout(600)  # it starts a daemon for each file and each kind of damage
def test_no_damaged_file_is_a_dead_end_for_a_single_node(lab: Lab, tmp_path: Path) -> None:
    """The node starts, or all commands name `recover`, which brings the files back (docs/reference/guarantees.md, S7).

    tests/cfs/io/test_damaged_files.py has the same table for several nodes.
    """
    cluster = lab(1)
    store, saved = cluster.state_dir(1) / "store", tmp_path / "saved"
    with cluster.client(1) as client:
        client.put("kept", b"first")
        client.put("kept", b"second")
        (store / "CURRENT").unlink()
        assert client.verify_store()["repaired"]  # puts something into the quarantine
        client.put("kept", b"third")
    cluster.stop(1)
    cluster.start(1)
    cluster.wait_writable(1)
    with cluster.client(1) as client:
        client.history("kept")
    cluster.kill(1)
    shutil.copytree(store, saved)
    (tmp_path / "passphrase").write_text("secret")
    names = sorted(path.relative_to(saved) for path in saved.rglob("*") if path.is_file())
    assert {"MARKER", "VERIFIED", "tree.db", "history.db", "history.db-wal"} <= {name.name for name in names}
    for name, (damage, inflict) in product(names, DAMAGES.items()):
        if damage != "missing" and not (saved / name).stat().st_size:
            continue
        shutil.rmtree(store)
        shutil.copytree(saved, store)
        inflict(store / name)
        cluster.start(1)
        wait_until(lambda: (now := cluster.status(1))["store"]["writable"] or fixes(now), f"{name} {damage}")
        loss = ""
        if fixes(cluster.status(1)):
            assert fixes(cluster.status(1)) == ["on n1: clusterctl recover"]
            backup = ("backup", str(tmp_path / "backup"), "--passphrase-file", str(tmp_path / "passphrase"))
            for command in (("fs", "cat", "kept"), backup):
                assert "clusterctl recover" in cluster.ctl(1, *command)[2]
            revision = cluster.ctl(1, "recover", "--dry-run")[1]["revision"]
            code, answer, _ = cluster.ctl(1, "recover", "--yes", str(revision))
            loss = answer.get("loss", "")
            assert code == 0 and loss, (name, damage, answer)
        with cluster.client(1) as client:
            assert loss.startswith("the database") or client.cat("kept")["data"] == b"third", (name, damage)
            client.put("later", b"x")
            assert len(client.discarded()["discarded"]) >= 1
        cluster.kill(1)
        assert "Traceback" not in cluster.log(1), (name, damage)


def test_a_node_whose_whole_store_is_gone_does_not_begin_an_empty_one(lab: Lab) -> None:
    """It needs an operator's confirmation, also after another restart."""
    cluster = lab(1)
    cluster.stop(1)
    shutil.rmtree(cluster.state_dir(1) / "store")
    for _ in range(2):
        cluster.kill(1)
        cluster.start(1)
        wait_until(lambda: (now := cluster.status(1))["store"]["writable"] or fixes(now), "started")
        assert fixes(cluster.status(1)) == ["on n1: clusterctl recover"]
    assert "no file is readable" in cluster.ctl(1, "recover", "--yes", "0")[1]["loss"]
    cluster.wait_writable(1)


def fixes(status: Any) -> list[str]:
    return [one["fix"] for one in status["problems"] if one["code"] == "store_damaged" and "recover" in one["fix"]]

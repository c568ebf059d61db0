"""Tests that a running node finds damage in its store's files, and repairs it (docs/reference/guarantees.md, S7)."""

from __future__ import annotations

import errno
import os
import shutil
import sqlite3
from collections.abc import Callable
from contextlib import closing
from dataclasses import replace
from itertools import count, product
from pathlib import Path

import pytest

from cfs.io import verify
from cfs.io.discarded import list_discarded
from cfs.log.disk_requests import CHECKPOINT_RECORDS, ReplaceStore, StoreHealth
from cfs.tree.state import TreeState
from tests.cfs.building import whole
from tests.cfs.calls import watching
from tests.cfs.io.test_damaged_files import Scene, ended_cluster
from tests.cfs.io.test_failing_calls import Driver, memory_folder, open_again, replay
from tests.cfs.scenes import settled
from tests.harness.damage import DAMAGES, flip_bit
from tests.harness.tiers import first_are_fast


def find_damage(scene: Scene, n: int = 1) -> str:
    at_rest = scene.cluster.replica(n).files_at_rest()
    assert at_rest is not None
    return verify.find_damage(scene.folder / str(n), at_rest[1])


def repair(scene: Scene, n: int, damage: str) -> None:
    cluster = scene.cluster
    cluster._call(cluster.nodes[n], lambda replica: replica.repair(damage, cluster.now))


def rot(scene: Scene, name: str, damage: str, n: int = 1) -> None:
    """Damage a file where it has content: the middle of a database or a running log may be unused."""
    path = scene.find(n, name)
    if damage == "flipped" and name == "tree.db":
        flip_bit(path, path.read_bytes().rindex(scene.written["old1"]))
    elif damage != "missing" and damage != "empty" and name == "log/-1":
        flip_bit(path, 100) if damage == "flipped" else os.truncate(path, 100)
    else:
        DAMAGES[damage](path)


CASES = list(product(("log/-2", "tree.db", "MARKER", "CURRENT", "log/-1", "origin"), reversed(DAMAGES)))


@pytest.mark.parametrize(("name", "damage"), first_are_fast(5, CASES))
def test_all_nodes_repair_themselves_from_memory(name: str, damage: str) -> None:
    """Writes continue during the repair, and the damaged files are quarantined."""
    with ended_cluster("all at once", clean=True, compacted=False) as scene:
        scene.start()
        scene.write("more")
        assert not find_damage(scene)
        rings = scene.cluster.counts["rings"]
        for n in scene.cluster.nodes:
            rot(scene, name, damage, n)
            found = find_damage(scene, n)
            assert found
            attempt = scene.cluster.put(n, f"during{n}", b"x")
            scene.cluster.run(0.003)
            repair(scene, n, found)
            scene.cluster.run(0.1)
            assert attempt.result and not find_damage(scene, n) and not scene.cluster.replica(n).damage_on_disk
            assert found in list_discarded(scene.folder / str(n))[-1].reason
            scene.written[f"during{n}"] = b"x"
        assert scene.cluster.counts["rings"] == rings
        scene.write("after")
        scene.end(clean=True)
        scene.start()
        assert scene.cluster.settled() and not scene.missing()


@pytest.mark.parametrize("where", ["one of three", "alone"])
def test_corrupt_memory_is_not_used_for_a_repair(where: str) -> None:
    """The node fetches the tree from another member. Alone, it keeps its files and reports the damage."""
    with ended_cluster(where, clean=True, compacted=False) as scene:
        scene.start()
        rot(scene, "MARKER", "empty")
        scene.cluster.replica(1).state.stat("old1").data = b"rotten"
        repair(scene, 1, "MARKER is damaged")
        scene.cluster.run(2.0)
        if where == "alone":
            assert scene.cluster.replica(1).damage_on_disk and len(list_discarded(scene.folder / "1")) == 1
        else:
            assert scene.cluster.settled() and not scene.missing() and not find_damage(scene)
            assert len(list_discarded(scene.folder / "1")) == 2


def test_damaged_index_of_the_database_is_found() -> None:
    """No read uses the index of the paths, but the next checkpoint would."""
    with ended_cluster("alone", clean=True, compacted=False) as scene:
        scene.start()
        path = scene.find(1, "tree.db")
        with closing(sqlite3.connect(path)) as sql:
            (page,) = sql.execute("SELECT rootpage FROM sqlite_schema WHERE name LIKE '%index_tree%'").fetchone()
        flip_bit(path, path.read_bytes().index(b"older2", (page - 1) * 4096))
        assert "tree.db" in find_damage(scene)


def test_checkpoints_wait_while_the_files_are_read() -> None:
    cluster = settled(1)
    cluster.replica(1)._store._checkpointed = -CHECKPOINT_RECORDS
    cluster.replica(1).hold_checkpoints(True)
    for held in (True, False):
        cluster.replica(1).hold_checkpoints(held)
        cluster.put(1, "a")
        cluster.run(0.1)
        assert ("Checkpoint" in cluster.counts) != held


def test_files_are_read_from_the_disk_and_not_from_the_cache(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each file is dropped from the cache before it is checked. Here, that reveals a damaged copy."""
    with ended_cluster("alone", clean=True, compacted=False) as scene:
        scene.start()
        for name in ("MARKER", "tree.db", "log/-2"):
            path, cached = scene.find(1, name), scene.find(1, name).read_bytes()

            def drop(fd: int, offset: int, length: int, advice: int, path: Path = path, name: str = name) -> None:
                if Path(f"/proc/self/fd/{fd}").readlink() == path and (length, advice) == (0, os.POSIX_FADV_DONTNEED):
                    rot(scene, name, "flipped")

            monkeypatch.setattr(os, "posix_fadvise", drop)
            assert path.name in find_damage(scene)
            path.write_bytes(cached)


def test_unreadable_block_does_not_prevent_the_start(monkeypatch: pytest.MonkeyPatch) -> None:
    """A disk reports most rot as an I/O error."""
    with ended_cluster("alone", clean=False, compacted=False) as scene:
        bad, read_bytes, pread = min(scene.folder.glob("1/gen-*/log/*.log")), Path.read_bytes, os.pread

        def fail_at(path: Path) -> Path:
            if path == bad:
                raise OSError(errno.EIO, os.strerror(errno.EIO))
            return path

        monkeypatch.setattr(Path, "read_bytes", lambda path: read_bytes(fail_at(path)))
        monkeypatch.setattr(
            os, "pread", lambda fd, *more: fail_at(Path(f"/proc/self/fd/{fd}").readlink()) and pread(fd, *more)
        )
        scene.start()
        assert scene.cluster.settled() and not scene.missing()


def _repair_at_start(root: Path) -> None:
    Driver(root).crash()


def _replace_by_own_image(root: Path) -> None:
    """Replace a store as a recovery does or, if it is in use, as a repair from memory does."""
    driver = Driver(root)
    image = driver.image
    request = ReplaceStore(1, image.state, image.position, image.lineage, image.tail, image.commit_index, True)
    assert not driver.execute(replace(request, repair=image.health is StoreHealth.OK))
    driver.crash()


@pytest.mark.parametrize("step", first_are_fast(1, [11, 1]))
@pytest.mark.parametrize(
    ("name", "damage", "action"),
    [
        ("log/-2", "flipped", _repair_at_start),
        ("MARKER", "empty", _replace_by_own_image),
        ("replaces", "empty", _replace_by_own_image),
    ],
)
def test_repair_survives_a_power_cut(name: str, damage: str, action: Callable[[Path], None], step: int) -> None:
    """After a power cut at any call, all files are readable, and the damaged store is in use or in quarantine."""
    with ended_cluster("alone", clean=False, compacted=True) as scene, memory_folder() as place:
        rot(scene, name, damage)
        numbers = count()
        with watching(scene.folder / "1") as calls:

            def cut_power() -> None:
                if (number := next(numbers)) % step == 0:
                    (place / str(number)).mkdir()
                    calls.after_power_loss(place / str(number))

            calls.before = cut_power
            action(calls.root)
            step = 1
            cut_power()
        assert next(numbers) > 40
        for root in sorted(place.glob("*/1"), key=lambda path: int(path.parent.name)):
            image, aside = open_again(root)
            assert whole(replay(TreeState(image.state), image.tail)) == scene.written
            assert (root / "gen-00000001").exists() != (len(aside) == 2)
            assert image.health is StoreHealth.OK or name == "MARKER"
            shutil.rmtree(root)
        assert image.health is StoreHealth.OK

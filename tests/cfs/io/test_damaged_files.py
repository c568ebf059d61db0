"""Damages each file of a real store in four ways, and checks that there is a way out.

See docs/reference/guarantees.md, S6 and S7.

The nodes start, or refuse all writes and name the node on which a recovery brings back what is readable. No node writes
without an acknowledged write unless an operator has confirmed the loss.
"""

from __future__ import annotations

import shutil
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from itertools import product
from pathlib import Path

import pytest

from cfs.io import logfile
from cfs.io.discarded import FOLDER, list_discarded, quarantine_tail, read_contents
from cfs.io.salvage import fill_from_log, salvage
from cfs.log.dropped_tail import entries_written
from cfs.log.records import START
from cfs.tree.digest import make_entry
from cfs.tree.entries import FILE, StateImage
from cfs.tree.operations import Code, Result
from tests.cfs import arbitrated
from tests.cfs.arbitrated import ArbitratedCluster
from tests.cfs.building import put, records, rm, whole
from tests.cfs.cluster import Cluster
from tests.cfs.io.test_failing_calls import memory_folder
from tests.cfs.stored import start_on_files
from tests.harness.damage import DAMAGES, flip_bit

VICTIMS = {"alone": (1,), "only current": (1,), "one of three": (1,), "all at once": (1, 2, 3)}


@dataclass
class Scene:
    """A cluster after its nodes have ended. written: the acknowledged files."""

    cluster: Cluster
    folder: Path
    written: dict[str, bytes] = field(default_factory=dict)

    def write(self, prefix: str) -> None:
        for number in range(4):
            path, data = f"{prefix}{number}", f"{prefix}{number}".encode() * 90
            attempt = self.cluster.put(1, path, data)
            self.cluster.run(0.05)
            assert attempt.result is not None and attempt.result.ok
            self.written[path] = data

    def start(self) -> None:
        for n, node in self.cluster.nodes.items():
            node.shown = 0
            self.cluster.start(n)
        self.cluster.run_until(self.cluster.settled, 2.0)

    def end(self, clean: bool) -> None:
        for n in self.cluster.up:
            (self.cluster.stop if clean else self.cluster.crash)(n)

    def find(self, n: int, name: str) -> Path:
        """Return the file with a name from `files`."""
        return dict(zip(self.files(n), self._paths(n), strict=True))[name]

    def _paths(self, n: int) -> list[Path]:
        return sorted(path for path in (self.folder / str(n)).rglob("*") if path.is_file())

    def files(self, n: int) -> list[str]:
        """Return the names of all files of a store. Segments are numbered from the last one, which is log/-1."""
        paths = self._paths(n)
        segments = [path for path in paths if path.parent.name == "log"]
        return [f"log/{segments.index(path) - len(segments)}" if path in segments else path.name for path in paths]

    def recover(self) -> str:
        """Run a recovery on the node that all members name. Return what it reports as possibly missing."""
        cluster = self.cluster
        (n,) = {cluster.replica(n).node_to_recover() for n in cluster.up}
        assert n is not None
        survey = cluster.replica(n).survey()
        assert survey.needed and not survey.objection
        self.recover_on(n)
        return survey.loss or "the writes of the other nodes" * survey.outvoted

    def recover_on(self, n: int) -> None:
        cluster = self.cluster
        if isinstance(cluster, ArbitratedCluster):
            arbitrated.recover(cluster, n)
        else:
            cluster._call(cluster.nodes[n], lambda replica: replica.request_recovery(cluster.now))
            cluster._break(cluster.nodes[n].ring)  # type: ignore[arg-type]
            cluster._reform()
        assert cluster.run_until(cluster.settled, 5.0)

    def missing(self) -> set[str]:
        """Return the acknowledged files that the cluster lacks. The others must be intact, and equal on all nodes."""
        first, *others = (whole(self.cluster.replica(n).state) for n in self.cluster.nodes)
        assert all(other == first for other in others)
        assert first.items() <= self.written.items()
        return self.written.keys() - first.keys()

    def quarantined(self) -> set[str]:
        """Return the acknowledged files that are intact in the quarantine of any node."""
        found = [read_contents(folder)[0] for folder in self.folder.glob(f"*/{FOLDER}/*-gen-*")]
        return {path for one in found for path, entry in one.items() if entry.data == self.written.get(path)}


@contextmanager
def ended_cluster(where: str, clean: bool, compacted: bool) -> Iterator[Scene]:
    """Yield a cluster whose stores have a checkpoint, several segments, and a quarantined tail.

    clean:     True if the nodes were stopped; otherwise, the power failed, and the last writes are only in the log.
    compacted: True if the log no longer reaches back to the first record.
    """
    with memory_folder() as folder, pytest.MonkeyPatch.context() as patch:
        patch.setattr(logfile, "SEGMENT_BYTES", 2000)
        patch.setattr(logfile, "RETAIN_RECORDS", 1 if compacted else 1000)
        cluster = (
            ArbitratedCluster(1, start=False, strict=False)
            if where == "only current"
            else Cluster(1, 1 if where == "alone" else 3, start=False, strict=False)
        )
        scene = Scene(cluster, folder)
        start_on_files(cluster, folder)
        assert cluster.run_until(cluster.settled, 5.0)
        cluster.run(0.5)
        scene.write("old")
        scene.write("older")
        scene.end(clean=True)
        for n in cluster.nodes:
            quarantine_tail(folder / str(n), START, records([put("aside")]), "an earlier conflict")
        scene.start()
        if isinstance(cluster, ArbitratedCluster):
            arbitrated.run_alone(cluster, 1)
        scene.write("new")
        scene.end(clean)
        try:
            yield scene
        finally:
            scene.end(clean=False)


def play(where: str, clean: bool, compacted: bool, name: str, damage: str) -> None:
    with ended_cluster(where, clean, compacted) as scene:
        cluster = scene.cluster
        for n in VICTIMS[where]:
            if name in scene.files(n):
                DAMAGES[damage](scene.find(n, name))
        scene.start()
        if cluster.settled():
            # The limit of S6: after a crash, a cut of the last segment looks like an interrupted write.
            undetectable = (name, damage, clean) == ("log/-1", "cut", False) and where != "one of three"
            assert scene.missing() <= ({path for path in scene.written if "new" in path} if undetectable else set())
        else:
            assert where != "one of three"
            assert all(cluster.put(n, "early").refused for n in cluster.up)
            assert scene.recover()
            needed = (name == "tree.db" and compacted) or (
                name.startswith("log/") and not clean and damage != "flipped"
            )
            assert needed or not scene.missing()
            if name != "tree.db":
                assert all("new" in path for path in scene.missing())
            elif not clean:  # these are in the log
                assert not {path for path in scene.missing() if "new" in path} - scene.quarantined()
        missing = scene.missing()
        if name != "description.json" and not name.endswith("1.log"):
            assert "an earlier conflict" in [item.reason for item in list_discarded(scene.folder / "1")]
        assert any("-tail-" in item.id for item in list_discarded(scene.folder / "1"))
        scene.write("after")
        scene.end(clean=False)
        scene.start()
        assert cluster.settled() and scene.missing() == missing


@pytest.mark.full
@pytest.mark.parametrize(("where", "clean", "compacted"), list(product(VICTIMS, (True, False), (True, False))))
def test_no_damaged_file_is_a_dead_end(where: str, clean: bool, compacted: bool) -> None:
    with ended_cluster(where, clean, compacted) as scene:
        names = scene.files(1)
    assert {"MARKER", "CURRENT", "tree.db", "origin", "log/-1", "description.json"} <= set(names)
    for name, damage in product(names, DAMAGES):
        try:
            play(where, clean, compacted, name, damage)
        except AssertionError as error:
            raise AssertionError(f"{name} {damage}: {error}") from error


def play_split(where: str, clean: bool, name: str, damage: str) -> None:
    with ended_cluster(where, clean, compacted=True) as scene:
        cluster = scene.cluster
        for n in VICTIMS[where]:
            if name in scene.files(n):
                DAMAGES[damage](scene.find(n, name))
        rest = cluster.nodes.keys() - {1}
        cluster.partition({1}, rest)
        scene.start()
        undetectable = (name, damage, clean) == ("log/-1", "cut", False) and where != "one of three"
        writers = {n for n in cluster.up if not cluster.put(n, f"split{n}").refused}
        assert writers == rest if where == "one of three" else writers in (set(), {1} if len(rest) == 1 else rest)
        for n in writers:
            assert undetectable or scene.written.items() <= whole(cluster.replica(n).state).items()


@pytest.mark.full
@pytest.mark.parametrize(("where", "clean"), list(product(list(VICTIMS)[1:], (True, False))))
def test_no_damaged_file_lets_a_second_or_outdated_part_write(where: str, clean: bool) -> None:
    """The nodes start in a split network, in which each of them reaches the arbiter (Q1, Q5 and S1)."""
    with ended_cluster(where, clean, compacted=True) as scene:
        names = scene.files(1)
    for name, damage in product(names, DAMAGES):
        try:
            play_split(where, clean, name, damage)
        except AssertionError as error:
            raise AssertionError(f"{name} {damage}: {error}") from error


@pytest.mark.parametrize(
    "case",
    [
        ("alone", False, False, "MARKER", "empty"),
        ("alone", False, True, "tree.db", "missing"),
        ("alone", False, False, "log/-1", "missing"),
        ("alone", True, False, "description.json", "cut"),
        ("only current", True, True, "MARKER", "flipped"),
        ("only current", False, True, "tree.db", "cut"),
        ("all at once", True, False, "log/-1", "empty"),
    ],
    ids=str,
)
def test_some_damaged_files_are_no_dead_end(case: tuple[str, bool, bool, str, str]) -> None:
    play(*case)


@pytest.mark.parametrize("damage", [flip_bit, DAMAGES["cut"]])
def test_damage_before_the_checkpoint_needs_no_operator(damage: Callable[[Path], None]) -> None:
    """The database and the rest of the log prove that nothing is lost, even if all nodes have the same damage."""
    with ended_cluster("all at once", clean=False, compacted=False) as scene:
        for n in scene.cluster.nodes:
            damage(min((scene.folder / str(n)).glob("gen-*/log/*.log")))
        scene.start()
        assert scene.cluster.settled() and not scene.missing()
        assert [item.kind for item in list_discarded(scene.folder / "1")] == ["tail", "damaged"]


def test_damaged_row_is_repaired_from_an_incomplete_log() -> None:
    with ended_cluster("alone", clean=True, compacted=True) as scene:
        database = scene.find(1, "tree.db")
        flip_bit(database, database.read_bytes().rindex(scene.written["new3"]))
        scene.start()
        assert scene.cluster.settled() and not scene.missing()


@pytest.mark.parametrize("page", [None, 2, 3, 4, 5, 6, 7])
def test_rows_that_the_database_has_lost_are_taken_from_the_log(page: int | None, tmp_path: Path) -> None:
    """The origin of the log is unknown. page: the one that is zeroed; None cuts the file in half."""
    cluster = Cluster(1, 1, start=False, strict=False)
    scene = Scene(cluster, tmp_path)
    start_on_files(cluster, tmp_path)
    assert cluster.run_until(cluster.settled, 5.0)
    for prefix in "abcdefghij":
        scene.write(prefix * 2)
    scene.end(clean=True)
    database = scene.find(1, "tree.db")
    data, size = database.read_bytes(), 4096
    start = len(data) // 2 if page is None else (page + 2) * size
    database.write_bytes(data[:start] if page is None else data[:start] + bytes(size) + data[start + size :])
    found = salvage(database.parent, None).image.state.entries
    assert {path: bytes(entry.data) for path, entry in found.items()} == scene.written
    assert len({entry.created for entry in found.values()}) == len(found)


def test_a_database_whose_first_sector_is_lost_keeps_its_rows() -> None:
    with ended_cluster("alone", clean=True, compacted=True) as scene:
        database = scene.find(1, "tree.db")
        database.write_bytes(bytes(512) + database.read_bytes()[512:])
        scene.start()
        assert scene.cluster.settled() and not scene.missing()


def test_a_removal_that_must_have_been_refused_deletes_nothing() -> None:
    log = records([put("new/a"), rm("new"), rm("old"), put("gone/a"), rm("gone/a"), rm("gone"), rm("all", True)])
    written = entries_written(log, existing=["old/a", "gone/a", "all/a"])
    assert {path: one.type for path, one in written.items()} == {"new/a": "file", "gone": "removed", "all": "removed"}


def test_the_log_adds_no_refused_write_and_no_second_file_of_a_guest() -> None:
    guest, moved = "nodes/a/qemu-server/100.conf", "nodes/b/qemu-server/100.conf"
    writes = [put("refused"), put("file/below"), put(moved), put("lost"), replace(put("lost"), condition=6)]
    log = records(writes)
    kept = {
        path: make_entry(path, FILE, b"x", revision=number, created=number, mtime=0, writer=1)
        for number, path in enumerate((guest, "file"), 1)
    }
    state = StateImage(4, 9, entries=kept, outcomes={writes[0].id: Result(Code.CONFLICT, 1).encode()})
    fill_from_log(state, log[:4], log[4:])
    assert state.entries.keys() == {guest, "file", "lost"}
    assert (state.entries["lost"].revision, state.revision) == (6, 9)  # the conditional write that follows succeeds


def test_older_node_refuses_to_recover_while_a_damaged_one_has_later_writes() -> None:
    with ended_cluster("only current", clean=True, compacted=False) as scene:
        DAMAGES["empty"](scene.find(1, "MARKER"))
        scene.start()
        assert scene.cluster.replica(2).survey().objection.startswith("node 1 has later writes")
        assert "whose store is damaged" in scene.cluster.replica(2).status().reason


def test_damaged_store_is_not_recovered_while_others_can_restore_it() -> None:
    with ended_cluster("one of three", clean=True, compacted=False) as scene:
        DAMAGES["empty"](scene.find(1, "MARKER"))
        for n in scene.cluster.nodes:
            scene.cluster.start(n)
        replica = scene.cluster.replica(1)
        while replica.survey().leader is None:
            scene.cluster.run(0.0001)
        assert "are restoring" in replica.survey().objection and replica.node_to_recover() is None


def test_partial_tree_replaces_an_older_one_only_after_that_is_quarantined() -> None:
    """The logs are equal up to a point, but the trees are not. So the other node must not catch up by the log."""
    with ended_cluster("only current", clean=False, compacted=True) as scene:
        database = scene.find(1, "tree.db")
        flip_bit(database, database.read_bytes().rindex(scene.written["old0"]))
        scene.start()
        assert scene.cluster.replica(1).node_to_recover() == 2
        assert "old0 may be missing" in scene.cluster.replica(1).survey().loss
        scene.recover_on(1)
        assert scene.missing() == {"old0"} and "old0" in scene.quarantined()


def test_writes_behind_a_gap_in_the_log_are_named_and_quarantined() -> None:
    with ended_cluster("alone", clean=False, compacted=False) as scene:
        for segment in scene.folder.glob("1/gen-*/log/*.log"):
            segment.write_bytes(segment.read_bytes().replace(scene.written["new1"], bytes(360)))
        scene.start()
        assert "changes to new2, new3 follow a gap" in scene.recover()
        assert scene.missing() == {"new1", "new2", "new3"} and {"new2", "new3"} <= scene.quarantined()


def test_records_of_a_segment_without_a_header_are_used_only_if_they_match_the_chain() -> None:
    with ended_cluster("alone", clean=False, compacted=True) as scene:
        scene.find(1, "tree.db").unlink()
        for segment in scene.folder.glob("1/gen-*/log/*.log"):
            segment.write_bytes(bytes(20) + segment.read_bytes()[20:].replace(scene.written["new1"], bytes(360)))
        scene.start()
        scene.recover()
        assert {"new0", "new1", "new2", "new3"} & scene.missing() == {"new1"}


def test_node_without_any_generation_recovers_to_an_empty_tree() -> None:
    with ended_cluster("alone", clean=True, compacted=False) as scene:
        shutil.rmtree(scene.find(1, "tree.db").parent)
        scene.start()
        assert "no file is readable" in scene.recover()
        scene.write("after")


def test_recovery_says_that_no_file_is_left_if_the_log_had_them_all() -> None:
    with memory_folder() as folder:
        scene = Scene(Cluster(1, 1, start=False, strict=False), folder)
        start_on_files(scene.cluster, folder)
        assert scene.cluster.run_until(scene.cluster.settled, 5.0)
        scene.write("new")
        scene.end(clean=False)
        DAMAGES["empty"](scene.find(1, "log/-1"))
        scene.start()
        assert "no file is readable" in scene.recover()
        scene.end(clean=False)

"""The file operations of the suite `mount` work on any file system, and recorded figures are marked as such."""

from pathlib import Path
from threading import get_ident

import pytest

from bench.contest import Figures
from bench.filling import SIZE, WIDE, entries, one_directory
from bench.mount import files, recorded
from bench.place import Trouble
from bench.report import Report


def test_a_file_is_replaced_whole_and_nothing_is_left_beside_it(tmp_path: Path) -> None:
    """A file is replaced atomically by renaming, and no temporary file is left behind."""
    files.write(tmp_path / "a", b"old")
    files.replace(tmp_path / "a", b"new one", sync=True)
    assert (tmp_path / "a").read_bytes() == b"new one"
    assert files.list_names(tmp_path) == 1
    assert files.list_whole(tmp_path) == files.read(tmp_path / "a", 2) == 7


def test_threads_share_the_turns() -> None:
    """Each operation is carried out exactly once, by any of the threads."""
    turns: list[tuple[int, int]] = []
    took, rate = files.together(lambda turn: turns.append((turn, get_ident())), threads=4, count=20)
    assert sorted(turn for turn, _ in turns) == list(range(20))
    assert len(took) == 20
    assert rate > 0


def test_an_error_in_a_thread_is_raised(tmp_path: Path) -> None:
    """An error in a thread is raised with its reason, so that the round is repeated."""
    missing = tmp_path / "missing"
    with pytest.raises(Trouble, match="missing: No such file"), files.troubled():
        files.together(lambda _: files.read(missing), threads=2, count=2)
    with pytest.raises(FileNotFoundError), files.again(lambda: files.read(missing)):
        pass


def test_parallel_operations_end_with_the_block() -> None:
    """Every parallel operation runs and is timed."""
    done: list[str] = []
    with files.again(lambda: done.append("a"), lambda: done.append("b")) as took:
        while len(set(done)) < 2:
            pass
    assert [len(each) for each in took] == [done.count("a"), done.count("b")]


def test_a_large_directory_goes_with_other_entries() -> None:
    """All entries together have consecutive revisions, starting at 1."""
    tree = {**entries(600), **one_directory(30, first=601)}
    assert sorted(entry.revision for entry in tree.values()) == list(range(1, 632))
    inside = [entry for path, entry in tree.items() if path.startswith(f"{WIDE}/")]
    assert {len(entry.data) for entry in inside} == {SIZE}
    assert len(inside) == 30


def test_recorded_figures_are_marked(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """Recorded figures are marked, and their ratio uses only figures that both subjects have."""
    report = Report(tmp_path / "out.jsonl")
    found = Figures(report, "mount")
    found.times("create 1 kB", "clusterd", "", 1, [830_000] * 10)
    found.recorded("create 1 kB", recorded.NAME, 1, recorded.CREATE_1_KB)
    found.print_table("Files", "")
    (line,) = [row for row in report.rows if "ratio" in row]
    assert (line["peer"], line["of"], round(line["ratio"]["median"], 2)) == ("pmxcfs", "p50", 0.5)
    assert "pmxcfs, recorded" in capsys.readouterr().out

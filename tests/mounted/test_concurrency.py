"""Programs on several nodes that use the same file at the same time.

The mount gives programs on all nodes the guarantees that a disk gives to programs on one machine. Therefore most of
these tests also run on a disk.
"""

from __future__ import annotations

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.harness.waiting import wait_until
from tests.mounted import tree
from tests.mounted.concurrency import (
    Places,
    append,
    is_first,
    reading_all,
    run_on_all,
    wait_for_contents,
    wait_for_file,
    wait_for_names,
)


def test_only_one_node_creates_a_file(places: Places) -> None:
    """If several nodes create the same file with O_EXCL at the same time, exactly one of them succeeds."""
    for name in map(str, range(20)):

        def create(directory: Path, _: int, name: str = name) -> bool:
            return is_first(lambda: (directory / name).touch(exist_ok=False))

        won = run_on_all(places, create)
        assert won.count(True) == 1, (name, won)


def test_only_one_node_renames_a_file(places: Places) -> None:
    """If several nodes rename the same file at the same time, exactly one of them succeeds."""
    first = places[0]
    for name in map(str, range(20)):
        (first / name).write_bytes(b"x")
        for directory in places:
            wait_for_file(directory / name, b"x")

        def move(directory: Path, number: int, name: str = name) -> bool:
            return is_first(lambda: (directory / name).rename(directory / f"{name}.{number}"))

        won = run_on_all(places, move)
        assert won.count(True) == 1, (name, won)
        wait_for_names(first, f"{name}.{won.index(True)}")
        (first / f"{name}.{won.index(True)}").unlink()


def test_a_directory_works_as_a_lock(places: Places) -> None:
    """No change to a counter is lost if programs use a directory as a lock."""
    (places[0] / "count").write_bytes(b"0")
    wait_for_file(places[1] / "count", b"0")
    wait_for_file(places[2] / "count", b"0")

    def count(directory: Path, _: int) -> None:
        for _ in range(10):
            wait_until(lambda: is_first((directory / "lock").mkdir), "the lock")
            number = int((directory / "count").read_bytes())
            (directory / "count").write_bytes(b"%d" % (number + 1))
            (directory / "lock").rmdir()

    run_on_all(places, count)
    wait_for_file(places[0] / "count", b"30")


def test_all_nodes_can_start_the_same_log(places: Places) -> None:
    """No line is lost if all nodes append to a missing file at the same time."""
    for name in map(str, range(20)):

        def append_line(directory: Path, number: int, name: str = name) -> None:
            append(directory / name, b"%d\n" % number)

        run_on_all(places, append_line)
        log = places[0] / name
        wait_until(lambda log=log: sorted(log.read_bytes()) == sorted(b"0\n1\n2\n"), "all three lines")  # type: ignore[misc]


@pytest.mark.parametrize("held_open", [False, True], ids=["opened each time", "held open"])
def test_appended_lines_are_never_lost(places: Places, held_open: bool) -> None:
    """Lines that all nodes append with O_APPEND are complete, and those of each writer are in order."""

    def append_lines(directory: Path, number: int) -> None:
        lines = [b"%d: line %d\n" % (number, line) for line in range(20)]
        if not held_open:
            for line in lines:
                append(directory / "log", line)
            return
        with (directory / "log").open("ab", buffering=0) as file:
            for line in lines:
                file.write(line)
                os.fsync(file.fileno())

    (places[0] / "log").touch()
    for directory in places:
        wait_for_file(directory / "log", b"")
    run_on_all(places, append_lines)
    for directory in places:
        log = directory / "log"
        wait_until(lambda log=log: log.read_bytes().count(b"\n") >= 60, "60 lines")  # type: ignore[misc]
        found = log.read_bytes().splitlines()
        for number in range(3):
            mine = [line for line in found if line.startswith(b"%d: " % number)]
            assert mine == [b"%d: line %d" % (number, line) for line in range(20)]
        assert len(found) == 60


def test_writes_to_different_ranges_are_both_kept(places: Places) -> None:
    """Two nodes that have opened the same file do not undo each other's writes to different ranges."""
    first, second, third = places
    (first / "file").write_bytes(b"........")
    wait_for_file(second / "file", b"........")
    with (first / "file").open("r+b", buffering=0) as one, (second / "file").open("r+b", buffering=0) as two:
        os.pwrite(one.fileno(), b"11", 1)
        os.pwrite(two.fileno(), b"22", 5)
    wait_for_file(third / "file", b".11..22.")


def test_a_file_replaced_by_rename_is_always_complete(places: Places) -> None:
    """If a file is replaced by renaming a new one, as most programs do, readers find only complete versions."""
    first, second, _ = places
    versions = [bytes([letter]) * 50_000 for letter in b"abcdefghij"]
    (first / "file").write_bytes(versions[0])
    wait_for_file(second / "file", versions[0])
    with reading_all(second / "file") as found:
        for version in versions * 3:
            (first / "new").write_bytes(version)
            (first / "new").rename(first / "file")
    assert found <= set(versions)


@pytest.mark.slow
def test_changes_appear_although_everything_is_being_read(places: Places) -> None:
    """The kernel's caches of names, sizes and contents are updated even if everything is read during the changes."""
    first, second, third = places
    with reading_all(second, second, third):
        for number in range(60):
            made = first / str(number)
            tree.make(made, {"replaced": b"old", "longer": b"old", "shorter": b"older", "removed": b"old", "same": b""})
            tree.make(made, {"replaced": b"new", "longer": b"older", "shorter": b"old"})
            (made / "removed").unlink()
            for place in (second, third):
                wait_for_contents(
                    place / made.name, {"replaced": b"new", "longer": b"older", "shorter": b"old", "same": b""}
                )
            shutil.rmtree(made)


@pytest.mark.parametrize("gone", ["removed", "replaced", "removed elsewhere", "replaced elsewhere"])
def test_an_open_file_can_still_be_read(places: Places, gone: str) -> None:
    """An open file can still be read after being removed or replaced, and no other name appears for it."""
    first, second, _ = places
    (first / "file").write_bytes(b"old")
    (first / "new").write_bytes(b"new")
    wait_for_file(second / "new", b"new")
    other = second if gone.endswith("elsewhere") else first
    with (first / "file").open("rb", buffering=0) as file:
        if gone.startswith("removed"):
            (other / "file").unlink()
            wait_until(lambda: not (first / "file").exists(), "no file at the first node")
        else:
            (other / "new").rename(other / "file")
            wait_for_file(first / "file", b"new")
        assert file.read() == b"old"
        assert os.fstat(file.fileno()).st_size == 3
        for directory in places:
            wait_for_names(directory, "new" if gone.startswith("removed") else "file")


@pytest.mark.full
@pytest.mark.needs("root")
@pytest.mark.hardware("FUSE")
@pytest.mark.parametrize("user", ["root", "nobody"])
def test_an_open_directory_can_still_be_queried(mounts: Places, user: str) -> None:
    """Programs of every user can query a directory that they have open after another node has removed it."""
    first, second, _ = mounts
    (first / "directory").mkdir()
    wait_until((second / "directory").exists, "the directory on the other node")
    script = "cd directory && echo ready && read -r removed && stat --format=%F . && stat --format=%F - <&3"
    command = ["setpriv", f"--reuid={user}", "--clear-groups", "sh", "-c", f"exec 3<directory; {script}"]
    with subprocess.Popen(command, cwd=second, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdin is not None and process.stdout is not None
        assert process.stdout.readline() == "ready\n"
        (first / "directory").rmdir()
        wait_until(lambda: not (second / "directory").exists(), "no directory on the other node")
        process.stdin.write("removed\n")
        process.stdin.close()
        assert process.stdout.read() == "directory\ndirectory\n"


def test_a_removed_file_can_hold_temporary_data(places: Places) -> None:
    """A program can write and read a file that it has removed, and closing it does not restore the name."""
    first = places[0]
    with (first / "file").open("w+b", buffering=0) as file:
        (first / "file").unlink()
        file.write(b"scratch")
        file.seek(0)
        assert file.read() == b"scratch"
    assert list(first.iterdir()) == []


def test_a_writer_can_read_its_changes_at_once(places: Places) -> None:
    """A writer sees the content and size of its changes through its own descriptor before it closes the file."""
    with (places[0] / "file").open("w+b", buffering=0) as file:
        file.write(b"0123456789")
        assert os.pread(file.fileno(), 4, 3) == b"3456"
        file.truncate(5)
        assert os.pread(file.fileno(), 10, 0) == b"01234"
        assert file.seek(0, os.SEEK_END) == 5
    assert (places[0] / "file").read_bytes() == b"01234"


def test_a_renamed_directory_keeps_its_users(places: Places) -> None:
    """Programs that work in a directory or write to a file in it can continue after the directory has been renamed."""
    first, second, _ = places
    (first / "old/below").mkdir(parents=True)
    (first / "old/below/file").write_bytes(b"text")
    inside = os.open(first / "old/below", os.O_RDONLY | os.O_DIRECTORY)
    file = os.open(first / "old/below/file", os.O_WRONLY | os.O_APPEND)
    try:
        (first / "old").rename(first / "new")
        os.write(file, b" and more")
        assert [path.name for path in Path(f"/proc/self/fd/{inside}").iterdir()] == ["file"]
    finally:
        os.close(file)
        os.close(inside)
    wait_for_file(second / "new/below/file", b"text and more")
    assert not (second / "old").exists()


@pytest.mark.needs("root")
@pytest.mark.hardware("FUSE")
@pytest.mark.full
def test_writes_follow_a_renamed_file(mounts: Places) -> None:
    """If another node renames a file that is being written, no second file with the old name appears."""
    first, second, _ = mounts
    (first / "old").write_bytes(b"one\n")
    wait_for_file(second / "old", b"one\n")
    with (first / "old").open("ab", buffering=0) as file:
        file.write(b"two\n")
        (second / "old").rename(second / "new")
        wait_until((first / "new").exists, "the new name")
    wait_for_file(second / "new", b"one\ntwo\n")
    wait_for_names(first, "new")

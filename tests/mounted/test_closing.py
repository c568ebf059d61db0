"""A file changes when it is closed: as a whole, and for all readers at the same time. Disks do not guarantee that."""

from __future__ import annotations

import os
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.harness.mounts import ON_MOUNTS
from tests.harness.waiting import wait_until
from tests.mounted.concurrency import Places, append, reading_all, wait_for_file

pytestmark = [*ON_MOUNTS, pytest.mark.system]


@pytest.mark.parametrize("end", ["close", "fsync"])
def test_readers_see_the_old_content_until_a_file_is_closed(mounts: Places, end: str) -> None:
    """Readers on all nodes see the old content of a file until its writer calls close or fsync."""
    first, second, _ = mounts
    (first / "file").write_bytes(b"old")
    wait_for_file(second / "file", b"old")
    file = os.open(first / "file", os.O_WRONLY | os.O_TRUNC)
    try:
        os.write(file, b"new")
        os.write(file, b"er")
        for directory in (first, second):
            assert (directory / "file").read_bytes() == b"old"
            size = subprocess.run(["stat", "-c", "%s", directory / "file"], capture_output=True, check=True).stdout
            assert size == b"3\n"  # only the writer sees the new size
        if end == "fsync":
            os.fsync(file)
            assert (first / "file").read_bytes() == b"newer"
    finally:
        os.close(file)
    assert (first / "file").read_bytes() == b"newer"
    wait_for_file(second / "file", b"newer")


def test_only_its_writer_sees_a_new_file_grow(mounts: Places) -> None:
    """The writer of a new file sees it grow with every write. Other programs see an empty file until it is closed."""
    path = mounts[0] / "file"
    file = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC)
    try:
        for size in range(3):
            assert (os.fstat(file).st_size, path.stat().st_size) == (size, size)
            size_for_others = subprocess.run(["stat", "-c", "%s", path], capture_output=True, check=True).stdout
            assert size_for_others == b"0\n"
            os.write(file, b"x")
    finally:
        os.close(file)
    assert path.stat().st_size == 3


def test_the_last_to_close_wins(mounts: Places) -> None:
    """If two nodes write a whole file at the same time, the last one to close it wins."""
    first, second, third = mounts
    (first / "file").touch()
    wait_for_file(second / "file", b"")
    files = [os.open(directory / "file", os.O_WRONLY | os.O_TRUNC) for directory in (first, second)]
    for part in range(3):
        os.write(files[0], b"first %d " % part)
        os.write(files[1], b"second %d, " % part)
    os.close(files[1])
    os.close(files[0])
    wait_for_file(third / "file", b"first 0 first 1 first 2 ")


def test_a_reader_never_finds_a_partial_file(mounts: Places) -> None:
    """Readers on two nodes find only complete versions of a file that is repeatedly truncated and rewritten."""
    first, second, _ = mounts
    versions = [bytes([letter]) * 300_000 for letter in b"abcd"]
    (first / "file").write_bytes(versions[0])
    wait_for_file(second / "file", versions[0])
    with reading_all(first / "file", second / "file") as found:
        for version in versions * 5:
            (first / "file").write_bytes(version)
    assert found <= set(versions)


def test_a_file_that_a_shell_overwrites_is_never_empty(mounts: Places) -> None:
    """Readers never find an empty file during `echo > file`, although the shell truncates it first."""
    first, second, _ = mounts
    (first / "file").write_bytes(b"0\n")
    wait_for_file(second / "file", b"0\n")
    with reading_all(first / "file", second / "file") as found:
        subprocess.run(["sh", "-c", "for i in 1 2 3 4 5 6 7 8 9; do echo $i > file; done"], cwd=first, check=True)
    assert found <= {b"%d\n" % number for number in range(10)}


def test_a_shell_can_empty_a_file(mounts: Places) -> None:
    """A file is empty after `: > file`, which opens it but writes nothing."""
    (mounts[0] / "file").write_bytes(b"old\n")
    done = subprocess.run(["sh", "-c", ": > file; wc -c < file"], cwd=mounts[0], capture_output=True, check=True)
    assert done.stdout.strip() == b"0"


def test_a_time_set_before_close_is_kept(mounts: Places) -> None:
    """A file keeps a time that was set before it was closed, as cp -a, tar and rsync do."""
    with (mounts[0] / "file").open("wb", buffering=0) as file:
        file.write(b"text")
        os.utime(file.fileno(), (86400, 86400))
    assert (mounts[0] / "file").stat().st_mtime == 86400
    wait_for_file(mounts[1] / "file", b"text")
    wait_until(lambda: (mounts[1] / "file").stat().st_mtime == 86400, "the time on another node")


def test_closing_a_copied_descriptor_stores_the_content(mounts: Places) -> None:
    """Closing a copy of a descriptor stores everything written so far, as in `(echo a; echo b) > file`."""
    first, _, _ = mounts
    file = os.open(first / "file", os.O_WRONLY | os.O_CREAT)
    try:
        for text, whole in ((b"a\n", b"a\n"), (b"b\n", b"a\nb\n")):
            copy = os.dup(file)
            os.write(copy, text)
            os.close(copy)
            assert (first / "file").read_bytes() == whole
    finally:
        os.close(file)
    assert (first / "file").read_bytes() == b"a\nb\n"


def test_an_open_file_grows_for_its_readers(mounts: Places) -> None:
    """A program that holds a file open, such as `tail -f`, sees the lines that another node appends."""
    first, second, _ = mounts
    (first / "log").write_bytes(b"one\n")
    wait_for_file(second / "log", b"one\n")
    with (second / "log").open("rb", buffering=0) as file:
        assert file.read() == b"one\n"
        append(first / "log", b"two\n")
        wait_until(lambda: file.read() == b"two\n", "the second line")


def test_close_reports_an_error_to_any_thread(mounts: Places) -> None:
    """A thread that closes a file gets its error, even if other threads have opened and written the file."""
    (mounts[0] / "d").mkdir()
    with ThreadPoolExecutor(1) as pool:
        file = pool.submit(os.open, mounts[0] / "d/new", os.O_WRONLY | os.O_CREAT | os.O_TRUNC).result()
        pool.submit(os.write, file, b"text").result()

    def remove_directory() -> bool:
        """Remove the directory on another node, which may not see it at first."""
        subprocess.run(["rmdir", mounts[1] / "d"], capture_output=True, check=False)
        return not (mounts[0] / "d").exists()

    wait_until(remove_directory, "the directory removed")
    with pytest.raises(FileNotFoundError):
        os.close(file)

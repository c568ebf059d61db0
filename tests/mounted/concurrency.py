"""Helpers for tests with several writers: start them together, and wait until another node has a change."""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.harness.waiting import wait_until
from tests.mounted.tree import Contents, contents

Places = tuple[Path, Path, Path]
"""One directory as three nodes see it."""


def run_on_all(places: Places, work: Callable[[Path, int], object]) -> list[object]:
    """Start `work(directory, number)` on all nodes at the same time. Return the results."""
    start = threading.Barrier(len(places))

    def wait_and_work(directory: Path, number: int) -> object:
        start.wait(10)
        return work(directory, number)

    with ThreadPoolExecutor(len(places)) as pool:
        return list(pool.map(wait_and_work, places, range(len(places))))


def is_first(call: Callable[[], object]) -> bool:
    """Return False if another writer was faster."""
    try:
        call()
    except (FileExistsError, FileNotFoundError):
        return False
    return True


def wait_for_file(path: Path, data: bytes) -> None:
    """Wait until the file has this content on the node of `path`."""
    wait_for_contents(path.parent, {path.name: data}, others=True)


def wait_for_contents(directory: Path, wanted: Contents, others: bool = False) -> None:
    """Wait until the directory has exactly this content.

    others: other files may exist too.
    """

    def found() -> Contents:
        try:
            return {name: (directory / name).read_bytes() for name in wanted} if others else contents(directory)
        except FileNotFoundError:  # removed in the meantime
            return {}

    wait_until(lambda: found() == wanted, f"{', '.join(wanted)} in {directory} as written")


def wait_for_names(directory: Path, *names: str) -> None:
    """Wait until the directory has exactly these names."""
    wait_until(lambda: {path.name for path in directory.iterdir()} == set(names), f"only {names} in {directory}")


def append(path: Path, data: bytes) -> None:
    with path.open("ab", buffering=0) as file:
        file.write(data)


@contextlib.contextmanager
def reading_all(*paths: Path) -> Iterator[set[bytes]]:
    """Read each file repeatedly in its own thread. After the block, the yielded set contains everything that was read.

    A directory is read with everything below it. Its contents are not collected, since it may change during a read.
    """
    done, found = threading.Event(), set[bytes]()

    def read(path: Path) -> None:
        while not done.is_set():
            if path.is_dir():
                with contextlib.suppress(FileNotFoundError):
                    contents(path)
            else:
                found.add(path.read_bytes())

    with ThreadPoolExecutor(len(paths)) as pool:
        readers = [pool.submit(read, path) for path in paths]
        try:
            yield found
        finally:
            done.set()
        for reader in readers:
            reader.result()

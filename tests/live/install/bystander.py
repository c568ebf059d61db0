"""Uses the mounted tree in all the usual ways until the file STOP exists, and then prints what it has noticed.

Usage: bystander.py NAME STOP. It runs on an installed host, with the standard library only. BOUND must be a bind mount
of the tree, and BOUND_FOLDER one of its directory `trial`.
"""

from __future__ import annotations

import json
import os
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path

TREE, BOUND, BOUND_FOLDER = Path("/etc/pve"), Path("/run/bound"), Path("/run/bound-folder")
TEXT = "unchanged\n"


class Bystander:
    """Repeats each of its actions on a thread of its own. An action raises if its result is wrong."""

    def __init__(self, name: str) -> None:
        self._own = TREE / "trial" / name
        self._own.mkdir(exist_ok=True)
        os.chdir(TREE / "trial")
        self._reading = os.open("fixed", os.O_RDONLY)
        self._log = os.open(self._own / "log", os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_APPEND)

    def read(self, _: int) -> None:
        for folder in (TREE / "trial", BOUND / "trial", BOUND_FOLDER, Path()):
            assert (folder / "fixed").read_text() == TEXT
        assert os.pread(self._reading, 100, 0) == TEXT.encode()

    def list_folders(self, _: int) -> None:
        assert (TREE / "trial/fixed") in (TREE / "trial").iterdir() and (BOUND / "trial") in BOUND.iterdir()

    def read_special(self, number: int) -> None:
        assert "version" in json.loads((TREE / ".vmlist").read_text())

    def overwrite(self, number: int) -> None:
        (self._own / "whole").write_text(str(number))
        assert (self._own / "whole").read_text() == str(number)

    def replace(self, number: int) -> None:
        temporary = self._own / f"config.tmp.{os.getpid()}"
        with temporary.open("x") as file:
            file.write(str(number))
        temporary.rename(self._own / "config")
        assert (self._own / "config").read_text() == str(number)

    def append(self, number: int) -> None:
        os.write(self._log, f"{number}\n".encode())
        os.fsync(self._log)
        assert (self._own / "log").read_text().split() == [str(each) for each in range(number + 1)]

    def lock(self, _: int) -> None:
        (TREE / "priv/lock" / self._own.name).mkdir()
        (TREE / "priv/lock" / self._own.name).rmdir()


def repeat(action: Callable[[int], None], stop: Path, result: dict[str, object]) -> None:
    count, longest = 0, 0.0
    while not count or not stop.exists():
        start = time.monotonic()
        try:
            action(count)
        except Exception as error:
            result["error"] = f"{time.strftime('%T')}: {error!r}"
            break
        count, longest = count + 1, max(longest, time.monotonic() - start)
        time.sleep(0.15)
    result |= {"count": count, "longest": round(longest, 2)}


def main(name: str, stop: str) -> None:
    one = Bystander(name)
    actions = one.read, one.list_folders, one.read_special, one.overwrite, one.replace, one.append, one.lock
    results: dict[str, dict[str, object]] = {action.__name__: {} for action in actions}
    threads = [threading.Thread(target=repeat, args=(each, Path(stop), results[each.__name__])) for each in actions]
    for thread in threads:
        thread.start()
    print("started", flush=True)
    for thread in threads:
        thread.join()
    print(json.dumps(results))


if __name__ == "__main__":
    main(*sys.argv[1:])

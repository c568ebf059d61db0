"""Manages compiled copies of the sources.

A copy is a directory named after the state of the sources, so each state is compiled once. A process with the copy
first on its path uses it. Copies are never committed.
"""

from __future__ import annotations

import fcntl
import hashlib
import shutil
import subprocess
import sys
import sysconfig
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from importlib.metadata import PackageNotFoundError, version
from importlib.util import find_spec
from pathlib import Path
from tempfile import mkdtemp

from compile.build import compiler_command

ROOT = Path(__file__).resolve().parents[2]
_SCRIPTS = ("build", "constants", "cores", "imports", "lines", "lookups", "rewrite")
BUILT_BY = (
    *(f"packaging/compile/{name}.py" for name in _SCRIPTS),
    "packaging/locks/base.lock",  # the compiler reads the types of these packages
    "packaging/locks/build.lock",
)
KEPT = 6  # maximum number of copies; the most recently used ones are kept
LOCK = "lock"
MAKING = "making-"

Report = Callable[[str], None]


def source_key(root: Path, names: Iterable[str]) -> str:
    """Return a name that changes if the sources, the way they are compiled, Python or a compiler changes."""
    tools = (sys.version, sysconfig.get_config_var("EXT_SUFFIX"), _mypyc(), _c_compiler())
    made = hashlib.sha256(repr(tools).encode())
    for name in (*names, *BUILT_BY):
        made.update(f"\0{name}\0".encode() + (root / name).read_bytes())
    return made.hexdigest()[:16]


def _mypyc() -> str:
    try:
        return version("mypy")  # mypyc is part of mypy
    except PackageNotFoundError:
        return ""


def _c_compiler() -> str:
    """Return the C compiler's name and version, or "" if there is none."""
    try:
        done = subprocess.run([compiler_command(), "--version"], capture_output=True, text=True, check=False)
    except OSError:
        return ""
    return done.stdout.partition("\n")[0]


def missing_compiler() -> str:
    """Return what this host lacks to compile the sources, apart from Python packages, or "" if it lacks nothing."""
    if shutil.which(compiler_command()) is None:
        return f"no C compiler found ({compiler_command()}; apt install gcc)"
    if not (Path(sysconfig.get_path("include")) / "Python.h").is_file():
        return "Python's C headers are missing (apt install python3-dev)"
    return ""


def missing_requirement() -> str:
    """Return a description of the first missing prerequisite for compiling the sources, or "" if there is none."""
    if lacking := missing_compiler():
        return lacking
    missing = [name for name in ("mypyc", "setuptools") if find_spec(name) is None]
    return f"{missing[0]} is not installed (packaging/venv.sh dev)" if missing else ""


class CompiledCopies:
    """The compiled copies of one set of sources.

    place:  the directory with the copies.
    key:    returns the name for the current state of the sources.
    module: `python -m module DIRECTORY` creates a copy.
    """

    def __init__(self, place: Path, key: Callable[[], str], module: str) -> None:
        self.place = place
        self.key = key
        self.module = module
        self.command = [sys.executable, "-m", module]

    def find(self) -> Path | None:
        """Return the copy for these sources if it exists."""
        copy = self.place / self.key()
        return copy if copy.is_dir() else None

    def find_or_create(self, report: Report = print) -> Path | None:
        """Return the copy for these sources, creating it if necessary. Return None if that fails.

        report: receives progress messages and the reason for a failure.
        """
        copy = self.find()
        if copy is None:
            if why := missing_requirement():
                report(f"not compiled: {why}; using pure Python instead (same results, but slower)")
                return None
            with self._lock(report):
                copy = self.find() or self._create(report)  # another process may have created it meanwhile
        if copy is not None:
            copy.touch()
        return copy

    @contextmanager
    def _lock(self, report: Report) -> Iterator[None]:
        """Let only one process compile at a time. The lock is released when that process exits."""
        self.place.mkdir(parents=True, exist_ok=True)
        with (self.place / LOCK).open("w") as lock:
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                report("waiting for another process that is compiling ...")
                fcntl.flock(lock, fcntl.LOCK_EX)
            yield

    def _create(self, report: Report) -> Path | None:
        for left in self.place.glob(f"{MAKING}*"):  # left by a killed process
            shutil.rmtree(left, ignore_errors=True)
        report("compiling these sources (only once) ...")
        started = time.monotonic()
        folder = Path(mkdtemp(prefix=MAKING, dir=self.place))
        name = self.key()
        try:
            done = subprocess.run(
                [*self.command, str(folder)],
                cwd=ROOT,
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                text=True,
                errors="replace",
                check=False,
            )
            if done.returncode != 0:
                lines = [line for line in done.stdout.splitlines() if "warning:" not in line]
                report("\n".join(["compilation failed; using pure Python:", *lines[-12:], self.full_output_hint]))
                return None
            if name != self.key():
                text = "not compiled: the sources changed during compilation; using pure Python"
                report(f"{text}; the next run will try again")
                return None
            self._forget_old()
            report(f"compiled in {time.monotonic() - started:.0f} s")
            return folder.rename(self.place / name)
        finally:
            shutil.rmtree(folder, ignore_errors=True)

    @property
    def full_output_hint(self) -> str:
        return f"for the complete output, and the sources that it refers to, run: python -m {self.module} DIRECTORY"

    def _forget_old(self) -> None:
        """Delete the least recently used copies to make room for one more."""
        copies = [each for each in self.place.iterdir() if each.name != LOCK and not each.name.startswith(MAKING)]
        for each in sorted(copies, key=lambda each: each.stat().st_mtime, reverse=True)[KEPT - 1 :]:
            shutil.rmtree(each, ignore_errors=True)

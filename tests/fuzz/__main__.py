"""Fuzzes all decoders and cores: python -m tests.fuzz [--minutes M] [--seed S] [--properties] [TARGET ...]

The targets share M minutes and run two at a time, each in its own process, guided by coverage (atheris). Imports take a
few additional seconds. Each target starts with the inputs in tests/fuzz/corpus/TARGET. If it runs for ten seconds or
longer, inputs that reach new code are stored in .fuzz/corpus/TARGET (outside git), and the next long run starts with
them too.

An input that makes a target raise an exception, or that takes ten seconds or a gigabyte, is printed and stored in
.fuzz/found. The exit code is then 1. Commit such an input as tests/fuzz/corpus/TARGET/broke-..., together with the fix,
to make it a test.

If atheris is not installed (it has wheels for x86-64 only), the targets run with their corpus and random bytes.
--properties runs the property tests of the whole suite afterwards, with 100 times as many examples.
"""

from __future__ import annotations

import argparse
import multiprocessing.connection
import os
import random
import re
import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass
from multiprocessing.process import BaseProcess
from pathlib import Path

from tests.fuzz import worker
from tests.fuzz.targets import CORPUS, NAMES, TARGETS

ROOT = Path(__file__).resolve().parents[2]
AT_ONCE = 2
LONG = 10  # seconds; a target that runs this long stores its new inputs for the next run
GRACE = 600.0  # seconds a target may take beyond its time on a busy machine, for one slow input
PRINTED = 1000  # bytes printed of an input that breaks a target
_FIGURES = re.compile(r"cov: (\d+).*corp: (\d+)")
_EXECUTED = re.compile(r"number_of_executed_units:\s*(\d+)")


@dataclass
class Running:
    """A running target, and the time at which it is killed."""

    name: str
    process: BaseProcess
    until: float


class Fuzzing:
    """A fuzzing run over the selected targets.

    place:   directory for inputs that are kept or that break a target.
    scratch: directory for temporary files.
    """

    def __init__(self, place: Path, scratch: Path, seconds: int, seed: int) -> None:
        self.found = place / "found"
        self.found.mkdir(parents=True, exist_ok=True)
        self._place, self._scratch, self._seconds, self._seed = place, scratch, seconds, seed
        self._known = set(self.found.iterdir())
        self.passed = True

    def run_with_coverage(self, names: list[str]) -> None:
        waiting, running = list(names), list[Running]()
        while waiting or running:
            while waiting and len(running) < AT_ONCE:
                running.append(self._start(waiting.pop(0)))
            now = time.monotonic()
            patience = max(0.0, min(each.until for each in running) - now)
            multiprocessing.connection.wait([each.process.sentinel for each in running], patience)
            for each in list(running):
                late = each.process.is_alive() and time.monotonic() > each.until
                if late:
                    print(f"{each.name}: still running {GRACE:g} s after its time, killed")
                    each.process.kill()
                if late or not each.process.is_alive():
                    each.process.join()
                    running.remove(each)
                    self._report_end(each.name, each.process.exitcode == 0)

    def _start(self, name: str) -> Running:
        work = (self._place / "corpus" if self._seconds >= LONG else self._scratch) / name
        corpus = CORPUS / name
        for folder in (work, corpus):
            folder.mkdir(parents=True, exist_ok=True)
        found = f"{self.found}/{name}-"
        process = worker.start(TARGETS[name], self._seconds, work, corpus, found, self._log_path(name), self._seed)
        return Running(name, process, time.monotonic() + self._seconds + GRACE)

    def _log_path(self, name: str) -> Path:
        return self._scratch / f"{name}.log"

    def _report_end(self, name: str, passed: bool) -> None:
        text = self._log_path(name).read_text(errors="replace")
        figures, executed = _FIGURES.findall(text), _EXECUTED.findall(text)
        covered, kept = figures[-1] if figures else ("?", "?")
        count = executed[-1] if executed else "?"
        print(f"{name:14}{count:>9} inputs  {covered:>6} branches  {kept:>5} kept", flush=True)
        if not passed:
            print(text[-4000:])
            self._report_failures(name)

    def _report_failures(self, name: str) -> None:
        self.passed = False
        for file in sorted(set(self.found.iterdir()) - self._known):
            data = file.read_bytes()
            self._known.add(file)
            print(f"{name}: broken by {file}: {len(data)} bytes, {data[:PRINTED].hex()}", flush=True)

    def run_at_random(self, names: list[str]) -> None:
        """Run the targets one after another in this process, with random inputs."""
        for name in names:
            draw = random.Random(self._seed or None)
            until, count = time.monotonic() + self._seconds, 0
            given = [file.read_bytes() for file in sorted((CORPUS / name).glob("*"))]
            while given or time.monotonic() < until:
                data = given.pop() if given else draw.randbytes(draw.choice((10, 40, 200, 1000)))
                count += 1
                try:
                    TARGETS[name](data)
                except Exception as error:
                    (self.found / f"{name}-{data[:8].hex()}").write_bytes(data)
                    print(f"{name}: {error!r}")
                    self._report_failures(name)
                    break
            print(f"{name:14}{count:>9} inputs", flush=True)


def run_property_tests() -> bool:
    """Run the property tests of the whole suite with 100 times as many examples."""
    print("running the property tests with 100 times as many examples", flush=True)
    command = [sys.executable, "-m", "pytest", "-n", "2", "-m", "hypothesis", "--ignore=tests/sim"]
    long = {**os.environ, "HYPOTHESIS_PROFILE": "long"}
    return subprocess.run([*command, "--timeout", "7200", "tests"], cwd=ROOT, env=long, check=False).returncode == 0


def main(arguments: list[str], place: Path = ROOT / ".fuzz") -> int:
    assert __doc__ is not None
    parser = argparse.ArgumentParser(prog="python -m tests.fuzz", description=__doc__.splitlines()[0])
    parser.add_argument("--minutes", type=float, default=5.0, help="minutes for all targets together (default: 5)")
    parser.add_argument(
        "--properties", action="store_true", help="then run the property tests with 100 times as many examples"
    )
    parser.add_argument("--seed", type=lambda text: int(text, 16), default=0, help="in hexadecimal (default: random)")
    parser.add_argument("targets", nargs="*", metavar="TARGET", help=f"one of {', '.join(NAMES)} (default: all)")
    options = parser.parse_args(arguments)
    unknown = [name for name in options.targets if name not in NAMES]
    if unknown:
        parser.error(f"unknown target {', '.join(unknown)}; choose from {', '.join(NAMES)}")
    names = options.targets or list(NAMES)
    reason = worker.load()
    share = 60 * options.minutes / len(names) * (1 if reason else min(AT_ONCE, len(names)))
    seconds = max(1, int(share))
    if reason:
        print(f"atheris is not available ({reason}): using random inputs, not guided by coverage")
    print(f"{len(names)} targets, {seconds} s each", flush=True)
    with tempfile.TemporaryDirectory() as scratch:
        run = Fuzzing(place, Path(scratch), seconds, options.seed)
        (run.run_at_random if reason else run.run_with_coverage)(names)
    passed = run.passed
    if options.properties:
        passed &= run_property_tests()
    return 0 if passed else 1


if __name__ == "__main__":
    try:
        sys.exit(main(sys.argv[1:]))
    except KeyboardInterrupt:
        sys.exit(130)

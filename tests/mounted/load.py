"""Runs many programs on many mounts and checks every answer: python -m tests.mounted.load [--seconds N] [DIR...]

Each DIR is the mount of a different node in one cluster or, with --disk, the same ordinary directory. Two processes per
DIR perform random operations. Some operations are in a private directory, where every answer is known in advance
(tests/mounted/private_load.py), and the others are on shared files (tests/mounted/shared_load.py). At the end, all
mounts must have the same content, with all acknowledged changes.

Without a DIR it starts a cluster of three nodes, and kills daemons and mounts during the whole run. The seed determines
the operations, but not how the processes interleave. Prints each violation and exits with 1 if there is one.
"""

from __future__ import annotations

import argparse
import multiprocessing
import os
import random
import shutil
import signal
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Sequence
from concurrent.futures import Future, ProcessPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from tests.harness.mounts import Nodes, Watchdog, mounted_cluster
from tests.harness.waiting import wait_until
from tests.mounted import tree
from tests.mounted.call_classifier import CallClassifier
from tests.mounted.failures import FailureInjector
from tests.mounted.files import Files
from tests.mounted.model import DISK, MOUNT, Rules, Tree, WrongAnswer
from tests.mounted.private_load import PrivateLoad
from tests.mounted.shared_load import FILES, SharedLoad
from tests.mounted.versions import Found, Lines, Version, Written, find_violations

ROOT = "load"
START = 60.0  # seconds within which all processes must have started
BEFORE = Version(0, 0)
"""The initial content of the shared files."""


@dataclass
class Report:
    """The result of a worker.

    trees: the possible contents of its private directory.
    wrong: a violation that it has found.
    """

    worker: int
    trees: list[Tree] = field(default_factory=list)
    written: list[Written] = field(default_factory=list)
    found: list[Found] = field(default_factory=list)
    logs: dict[str, Lines] = field(default_factory=dict)
    counts: Counter[str] = field(default_factory=Counter)
    wrong: str = ""


class Worker:
    """One program of the load.

    number: from 1.
    node:   the node whose mount it uses, from 1.
    files:  returns the files below a path on that mount.
    """

    def __init__(
        self, number: int, node: int, seed: int, rules: Rules, classifier: CallClassifier, files: Callable[[str], Files]
    ) -> None:
        self._number, self._classifier = number, classifier
        self._draw = random.Random(f"{seed}/{number}")
        self._own = PrivateLoad(files(f"{ROOT}/own/{number}"), rules, classifier, self._draw)
        self._shared = SharedLoad(files(f"{ROOT}/shared"), number, node, rules is MOUNT, classifier, self._draw)

    def step(self) -> None:
        """Do one random operation. Raises WrongAnswer."""
        (self._own if self._draw.random() < 0.5 else self._shared).step()

    def report(self, wrong: str = "") -> Report:
        shared = self._shared
        trees = self._own.trees()
        return Report(self._number, trees, shared.written, shared.found, shared.logs, self._classifier.counts, wrong)


@dataclass
class SharedState:
    """The state that the processes of a load share.

    absences: for each mount, how many times it has gone or come back; odd while it is absent.
    """

    start: Any  # a barrier
    stop: Any  # an event
    absences: Sequence[int]


_shared_state: SharedState


def _init_process(common: SharedState) -> None:
    """Store the shared state in a worker's process."""
    global _shared_state
    _shared_state = common


def _work(number: int, node: int, directory: Path, seed: int, rules: Rules, troubled: bool, seconds: float) -> Report:
    classifier = CallClassifier(troubled, lambda: _shared_state.absences[node])
    worker = Worker(number, node + 1, seed, rules, classifier, lambda path: Files(directory / path))
    _shared_state.start.wait(START)
    until = time.monotonic() + seconds
    while time.monotonic() < until and not _shared_state.stop.is_set():
        if _shared_state.absences[node] % 2:  # a call would only have an unknown outcome
            time.sleep(classifier.pause)
            continue
        try:
            worker.step()
        except WrongAnswer as wrong:
            _shared_state.stop.set()
            return worker.report(f"worker {number} on node {node + 1}: {wrong}")
    return worker.report()


def prepare(directories: Sequence[Path], workers: int) -> list[Written]:
    """Create the initial files and wait until all nodes have them."""
    root = directories[0] / ROOT
    start = time.monotonic()
    tree.make(root, {f"own/{number}": tree.DIRECTORY for number in range(1, workers + 1)})
    tree.make(root, {"shared/names": tree.DIRECTORY} | {f"shared/{name}": BEFORE.content(0) for name in FILES})
    for directory in directories:
        wait_until((directory / ROOT / "shared" / FILES[-1]).exists, f"the first files in {directory}")
    return [Written(1, name, BEFORE, start, time.monotonic()) for name in FILES]


def find_problems(directories: Sequence[Path], before: list[Written], reports: list[Report]) -> list[str]:
    """Return all violations, after all workers have finished."""
    problems = [report.wrong for report in reports if report.wrong]
    written = before + [write for report in reports for write in report.written]
    problems += find_violations(written, [found for report in reports for found in report.found])
    roots = [directory / ROOT for directory in directories]
    try:
        wait_until(lambda: all(tree.contents(root) == tree.contents(roots[0]) for root in roots[1:]), "equal trees")
    except AssertionError:
        problems += [f"{root} differs from {roots[0]}:\n{_describe_difference(roots[0], root)}" for root in roots[1:]]
    for report in reports:
        problems += _check_changes(roots[0], report)
    return problems


def _describe_difference(first: Path, second: Path) -> str:
    return tree.difference(tree.contents(first), tree.contents(second)) or "they are equal now, but it took too long"


def _check_changes(root: Path, report: Report) -> list[str]:
    """Return the acknowledged changes of this worker that are missing."""
    problems = []
    own = tree.contents(root / "own" / str(report.worker))
    if not report.wrong and own not in report.trees:
        problems.append(f"own/{report.worker} at the end:\n{tree.difference(dict(report.trees[0]), own)}")
    for name, lines in report.logs.items():
        path = root / "shared" / name
        try:
            lines.check(path.read_bytes() if path.exists() else b"", f"{name} at the end")
        except WrongAnswer as wrong:
            problems.append(str(wrong))
    return problems


def run(
    directories: Sequence[Path],
    seconds: float,
    seed: int,
    rules: Rules,
    each: int = 2,
    trouble: Callable[[Any, float], None] | None = None,
) -> tuple[list[str], Counter[str]]:
    """Run the load. Return the violations, and the number of calls of each kind.

    each:    workers per directory.
    trouble: causes failures until the given time and has repaired everything when it returns. It counts the absences of
             each mount in the array.
    """
    workers = each * len(directories)
    before = prepare(directories, workers)
    context = multiprocessing.get_context("spawn")
    absences = context.Array("L", len(directories), lock=False)
    common = SharedState(context.Barrier(workers + 1), context.Event(), absences)
    with ProcessPoolExecutor(workers, context, _init_process, (common,)) as pool:
        running: list[Future[Report]] = []
        for number in range(workers):
            node = number % len(directories)
            worker = (number + 1, node, directories[node])
            running.append(pool.submit(_work, *worker, seed, rules, trouble is not None, seconds))
        try:
            common.start.wait(START)
            if trouble is not None:
                trouble(absences, time.monotonic() + seconds)
        except BaseException:
            common.stop.set()
            raise
        reports = [future.result() for future in running]
    return find_problems(directories, before, reports), sum((report.counts for report in reports), Counter())


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.mounted.load", description=__doc__.splitlines()[0])
    parser.add_argument("--seconds", type=float, default=20.0, help="duration (default: %(default)g)")
    parser.add_argument(
        "--seed", type=int, default=int(time.time()), help="seed of the random operations (default: the time)"
    )
    parser.add_argument("--disk", action="store_true", help="the directories are on a disk, not mounts of a cluster")
    parser.add_argument("directories", nargs="*", type=Path, metavar="DIR", help="mount point of each node")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # as Ctrl-C: clean up
    print(f"seed {options.seed}, {options.seconds:g} s", flush=True)
    if options.directories:
        rules = DISK if options.disk else MOUNT
        problems, counts = run(options.directories, options.seconds, options.seed, rules)
        shutil.rmtree(options.directories[0] / ROOT)
    elif os.geteuid() != 0 or not Path("/dev/fuse").exists():
        print("cannot mount: this needs root and /dev/fuse", file=sys.stderr)
        return 2
    else:
        with tempfile.TemporaryDirectory() as directory, mounted_cluster(Path(directory), 3) as nodes:
            problems, counts = run_with_failures(nodes, options.seconds, options.seed)
    print(", ".join(f"{count} {kind}" for kind, count in sorted(counts.items())))
    print("\n".join(problems) or "all answers were correct")
    return 1 if problems else 0


def run_with_failures(nodes: Nodes, seconds: float, seed: int) -> tuple[list[str], Counter[str]]:
    """Run the load on all mounts of a cluster while its processes are being killed."""
    trouble = FailureInjector(nodes, random.Random(seed))
    with Watchdog(nodes, seconds + START):
        return run([nodes[node] for node in nodes.mounts], seconds, seed, MOUNT, trouble=trouble.inject)


if __name__ == "__main__":
    sys.exit(main())

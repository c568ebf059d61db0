"""Runs the checks and tests of `make check` and `make test`, one phase at a time, and prints a summary.

    python -m tests.all [check] [unit] [sim] [live] [mutants] [fuzz]

check:   ruff, mypy for the oldest supported Python and a newer one, the imports between folders, and that the blocking
         client matches the asynchronous one.
unit:    all tests that start no process, on two workers.
sim:     whole nodes under faults, on two workers: first the seeds that have ever failed, then at least 20 new ones, for
         at least 20 seconds.
live:    tests with real processes, on two workers, then those that need the machine to themselves.
mutants: small defects injected into the product, each of which its checker must find; each commit runs a third of them.
fuzz:    random input for every parser, for 15 seconds.

Without arguments, all phases run. If a phase fails, the later ones still run. The exit code is 0 only if all succeed.

Each commit runs only a share of similar cases, and of long tests for parts that seldom change (tests/share.py). With
WHOLE=1 in the environment, all of them run.

A test that this machine cannot run is reported as skipped, with the reason. When run as root, skipped tests are a
failure. Exceptions are the phase `unit` and tests that need the previous version from the git history, which a shallow
clone lacks.
"""

from __future__ import annotations

import json
import os
import re
import signal
import subprocess
import sys
import tempfile
import time
import xml.etree.ElementTree as ElementTree
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from tests.share import share

ROOT = Path(__file__).resolve().parent.parent
LINT_IMPORTS = "from importlinter.cli import lint_imports_command; lint_imports_command()"
HISTORY = "git and a clone with its whole history"
"""Appears in the reason of every test that is skipped because this is missing."""
NEWER = ("3.12", "3.13", "3.14")
"""The newer Pythons for which types are checked. They take turns."""
CHECKS = {
    "lint": ["-m", "ruff", "check", "."],
    "format": ["-m", "ruff", "format", "--check", "."],
    "types": ["-m", "mypy", "--strict"],  # for the oldest supported Python, see pyproject.toml
    **{f"py{newer}": ["-m", "mypy", "--strict", "--python-version", newer] for newer in share(NEWER, 3)},
    "layers": ["-c", LINT_IMPORTS],
    "client": ["-m", "native.unasync", "--check"],
    "prose": ["-m", "tests.language"],
}
PYTEST = {
    "unit": ["-n", "2", "--dist", "worksteal", "-m", "not live"],
    "live": ["-n", "2", "--dist", "loadfile", "--no-loadscope-reorder", "-m", "live and not alone", "-rs"],
    "alone": ["-m", "live and alone", "-p", "no:xdist", "-rs"],
}
SIMULATOR = ["--known", "--parts", "2", "--seconds", "20", "--least", "20", "--jobs", "2", "--nice", "0"]
MUTANTS = ["--known", "--parts", "3"]
FUZZ_MINUTES = "0.25"
NOTHING_COLLECTED = 5


@dataclass
class Phase:
    """The result of a phase. For a check, all counts are 0.

    excused: the number of tests skipped because HISTORY is missing.
    counts:  the phase consists of tests.
    """

    name: str
    ok: bool
    seconds: float = 0.0
    passed: int = 0
    failed: int = 0
    skipped: int = 0
    excused: int = 0
    counts: bool = True
    note: str = ""

    def __str__(self) -> str:
        counts = f"{self.passed} passed, {self.failed} failed, {self.skipped} skipped" if self.counts else ""
        result = "; ".join(filter(None, [counts, self.note]))
        return f"{self.name:8}{'ok' if self.ok else 'FAILED':8}{self.seconds:7.1f} s  {result}".rstrip()


def run_check(name: str, arguments: list[str]) -> Phase:
    done = subprocess.run([sys.executable, *arguments], cwd=ROOT, capture_output=True, text=True, check=False)
    ok = done.returncode == 0
    if not ok:
        print(f"--- {name}\n{done.stdout}{done.stderr}", flush=True)
    return Phase(name, ok, counts=False)


def environment_with_bytecode() -> dict[str, str]:
    """Return the environment without PYTHONDONTWRITEBYTECODE. Compiling the tests only once saves half a minute."""
    return {name: value for name, value in os.environ.items() if name != "PYTHONDONTWRITEBYTECODE"}


def live_paths() -> list[str]:
    """Return the files and folders with tests that are marked as live.

    Collecting all the other files would take longer than many of the tests. A mark outside a test file, as in a
    conftest.py, can apply to any test in its folder.
    """
    marked = [file for file in sorted((ROOT / "tests").rglob("*.py")) if "mark.live" in file.read_text()]
    places = {file if file.name.startswith("test_") else file.parent for file in marked} - {Path(__file__).parent}
    return [str(place) for place in sorted(places) if places.isdisjoint(place.parents)]


def run_pytest(name: str, arguments: list[str]) -> Phase:
    with tempfile.TemporaryDirectory() as folder:
        report = Path(folder) / "report.xml"
        places = [] if name == "unit" else live_paths()
        command = [sys.executable, "-m", "pytest", *arguments, f"--junitxml={report}", *places]
        code = subprocess.run(command, cwd=ROOT, env=environment_with_bytecode(), check=False).returncode
        phase = Phase(name, code in (0, NOTHING_COLLECTED))
        if report.exists():
            add_counts(phase, report)
    if not phase.ok and not phase.failed:
        phase.failed = 1
    return phase


def add_counts(phase: Phase, report: Path) -> None:
    """Add the counts from a pytest report."""
    for suite in ElementTree.parse(report).getroot().iter("testsuite"):
        bad = int(suite.get("failures", 0)) + int(suite.get("errors", 0))
        skipped = int(suite.get("skipped", 0))
        phase.failed += bad
        phase.skipped += skipped
        phase.excused += sum(HISTORY in one.get("message", "") for one in suite.iter("skipped"))
        phase.passed += int(suite.get("tests", 0)) - bad - skipped


def run_simulator() -> Phase:
    """Run the simulator. Each seed counts as a test, and a problem of the run as a whole as one failure."""
    with tempfile.TemporaryDirectory() as folder:
        result = Path(folder) / "result"
        lines = Path(folder) / "lines"
        command = [sys.executable, "-m", "tests.sim.sweep", *SIMULATOR, f"--result={result}", f"--file={lines}"]
        code = subprocess.run(command, cwd=ROOT, check=False).returncode
        made = (
            json.loads(result.read_text())
            if result.exists()
            else {"passed": 0, "failed": 1, "told": "the simulator did not finish"}
        )
    failed = made["failed"] or int(code != 0)
    return Phase("sim", code == 0, passed=made["passed"], failed=failed, note=made["told"])


def run_mutants() -> Phase:
    code, text = _run_and_print([sys.executable, "-m", "tests.mutants", *MUTANTS])
    found = re.search(r"^mutants: (\d+) of (\d+) detected", text, re.M)
    caught, all_ = (int(found[1]), int(found[2])) if found else (0, 1)
    return Phase("mutants", code == 0, passed=caught, failed=all_ - caught or int(code != 0))


def run_fuzz() -> Phase:
    """Run the fuzzer. Without atheris the phase is skipped and the reason printed."""
    asked = subprocess.run([sys.executable, "-c", "import atheris"], capture_output=True, text=True, check=False)
    if asked.returncode != 0:
        why = (asked.stderr.strip().splitlines() or ["it exits at once"])[-1]
        print(f"fuzz: skipped: atheris cannot be imported ({why}); requirements/venv.sh fuzz installs it", flush=True)
        return Phase("fuzz", True, skipped=1)
    code, text = _run_and_print([sys.executable, "-m", "tests.fuzz", "--minutes", FUZZ_MINUTES])
    found = re.search(r"^(\d+) targets", text, re.M)
    broken = len({line.split(":")[0] for line in text.splitlines() if ": broken by " in line}) or int(code != 0)
    return Phase("fuzz", code == 0, passed=max(0, (int(found[1]) if found else 0) - broken), failed=broken)


def _run_and_print(command: list[str]) -> tuple[int, str]:
    """Run a command and print its output as it arrives. Return its exit code and output."""
    lines = []
    with subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE, text=True, errors="replace") as process:
        assert process.stdout is not None
        for line in process.stdout:
            print(line, end="", flush=True)
            lines.append(line)
    return process.returncode, "".join(lines)


RUN: dict[str, list[Callable[[], Phase]]] = {
    "check": [partial(run_check, name, arguments) for name, arguments in CHECKS.items()],
    "unit": [partial(run_pytest, "unit", PYTEST["unit"])],
    "sim": [run_simulator],
    "live": [partial(run_pytest, name, PYTEST[name]) for name in ("live", "alone")],
    "mutants": [run_mutants],
    "fuzz": [run_fuzz],
}
ALWAYS = ("check", "unit", "sim", "live", "mutants", "fuzz")


def run_phase(name: str, root: bool) -> list[Phase]:
    """Run, time and judge all steps of a phase. Checks run two at a time, as each uses only one processor.

    root: skipped tests are a failure, except in the phase `unit`.
    """

    def run(step: Callable[[], Phase]) -> Phase:
        started = time.monotonic()
        phase = step()
        phase.seconds = time.monotonic() - started
        if root and phase.skipped > phase.excused and name != "unit":
            phase.ok = False
            phase.note = "as root nothing may be skipped"
        return phase

    if name != "check":
        return [run(step) for step in RUN[name]]
    with ThreadPoolExecutor(2) as pool:
        return list(pool.map(run, RUN[name]))


def main(names: list[str]) -> int:
    if unknown := [name for name in names if name not in RUN]:
        print(f"{', '.join(unknown)}: no such phase; there are {', '.join(RUN)}", file=sys.stderr)
        return 2
    signal.signal(signal.SIGINT, signal.default_int_handler)  # a shell ignores it for background processes
    root = os.geteuid() == 0
    phases = [phase for name in names or ALWAYS for phase in run_phase(name, root)]
    print()
    for phase in phases:
        print(phase)
    if any(phase.counts for phase in phases):
        passed, failed, skipped = (sum(getattr(p, what) for p in phases) for what in ("passed", "failed", "skipped"))
        print(f"{passed} passed, {failed} failed, {skipped} skipped")
    return 0 if all(phase.ok for phase in phases) else 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))

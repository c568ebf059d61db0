"""The load finds the faults of a file system, and reports none in a correct one."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.harness.mounts import Nodes
from tests.mounted.call_classifier import CallClassifier
from tests.mounted.faulty_files import FAULTY, FaultyFiles, LosesAnswers, RefusesAndDoes
from tests.mounted.files import Files
from tests.mounted.load import Worker, find_problems, prepare, run, run_with_failures
from tests.mounted.model import DISK, WrongAnswer


def run_alternately(directory: Path, files: type[Files], steps: int = 400, troubled: bool = False) -> list[str]:
    """Let two workers take turns in one process, so that each run is the same. Return the violations."""
    before = prepare([directory], 2)
    classifier = CallClassifier(troubled, pause=0.0)
    workers = [Worker(number, 1, 1, DISK, classifier, lambda path: files(directory / path)) for number in (1, 2)]
    for _ in range(steps):
        for worker in workers:
            try:
                worker.step()
            except WrongAnswer as wrong:
                return [str(wrong)]
    return find_problems([directory], before, [worker.report() for worker in workers])


@pytest.mark.slow
def test_a_correct_file_system_passes(tmp_path: Path) -> None:
    """The load finds no violation on an ordinary disk."""
    assert run_alternately(tmp_path, Files, 1500) == []


@pytest.mark.slow
def test_lost_answers_are_not_violations(tmp_path: Path) -> None:
    """The load finds no violation if every fifth change has no answer, whether or not it was made."""
    assert run_alternately(tmp_path, LosesAnswers, 1500, troubled=True) == []


@pytest.mark.parametrize("faulty", FAULTY, ids=lambda faulty: faulty.__name__)
def test_every_fault_is_found(faulty: type[FaultyFiles], tmp_path: Path) -> None:
    """The load finds a violation in each faulty file system."""
    problems = run_alternately(tmp_path, faulty, troubled=faulty is RefusesAndDoes)
    assert problems
    print(problems[0])


@pytest.mark.full
def test_several_processes_run_at_once(tmp_path: Path) -> None:
    """The load finds no violation if its workers run in several processes on one disk."""
    problems, counts = run([tmp_path] * 2, 2.0, 1, DISK)
    assert problems == []
    assert counts["read shared"] and counts["Edit"]


@pytest.mark.full
@pytest.mark.needs("root")
@pytest.mark.hardware("FUSE")
@pytest.mark.alone
def test_mounts_keep_their_guarantees_while_processes_are_killed(nodes_of_session: Nodes) -> None:
    """Mounts keep their guarantees while daemons and mounts are killed for 20 seconds."""
    problems, counts = run_with_failures(nodes_of_session.repair(), 20.0, 1)
    assert problems == [], "\n".join(problems)
    assert counts["Edit"] > 100

"""Tests the command line of the simulator: output, order, and refused arguments."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from tests.sim import __main__ as command
from tests.sim import shrink, stored_plan
from tests.sim.history import Violation
from tests.sim.plan import Plan
from tests.sim.report import Report


def lines_of(capsys: pytest.CaptureFixture[str]) -> list[str]:
    return capsys.readouterr().out.splitlines()


@pytest.mark.slow
def test_the_seed_and_its_plan_are_printed_first(capsys: pytest.CaptureFixture[str]) -> None:
    """The seed and its plan are printed before the run, so they are visible even if the simulator crashes."""
    assert command.main(["--seed", "0x1003", "--nodes", "1"]) == 0
    first = lines_of(capsys)
    assert re.match(r"seed 001003: 1 node, \d links?, (netmtu \d+, )?MTU .* operations/s on .*; faults: ", first[0])
    assert first[1].strip()[0].isdigit()  # the description of the plan
    assert command.main(["--seed", "1003", "--nodes", "1", "--trace", "1"]) == 0
    traced = lines_of(capsys)
    assert traced[0] == first[0]
    assert next(line for line in first if "trace " in line).split()[-1] in "".join(traced)
    assert sum("node 1" in line for line in traced) > 10


@pytest.mark.slow
def test_a_stored_plan_runs_like_its_seed(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """--store writes the plan without running it, and --plan runs it."""
    file = tmp_path / "kept.json"
    assert command.main(["--seed", "1003", "--nodes", "1", "--store", str(file)]) == 0
    assert lines_of(capsys) == []
    assert command.main(["--plan", str(file)]) == 0
    output = lines_of(capsys)
    assert output[0].startswith("plan kept: 1 node,")
    assert command.main(["--seed", "1003", "--nodes", "1"]) == 0
    fingerprint = next(line for line in output if line.startswith("  ok:")).split()[-1]
    assert fingerprint in capsys.readouterr().out


def test_an_invalid_plan_is_refused_with_its_name(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """An invalid plan is refused with its file name and the place in it, and the exit code is 2."""
    file = tmp_path / "bad.json"
    file.write_text('{"plan": {}}')
    assert command.main(["--plan", str(file)]) == 2
    assert "bad.json: plan: seed, nodes" in capsys.readouterr().err
    assert command.main(["--plan", str(tmp_path / "none.json")]) == 2


@pytest.mark.parametrize(
    "words",
    [["--seed", "xyz"], ["--runs", "0"], ["--plan", "a", "--seed", "1"], ["--shrink"], ["--store", "a"], ["--seed=-5"]],
)
def test_invalid_arguments_are_refused(words: list[str]) -> None:
    """Invalid arguments are refused without running anything."""
    with pytest.raises(SystemExit) as refused:
        command.main(words)
    assert refused.value.code == 2


def test_a_failure_is_printed_with_its_replay_and_reduced(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """A failure among several seeds is reduced automatically. The failure of a single seed is reduced only with
    --shrink, so that a replay is quick."""

    def fails(plan: Plan, *rest: object, **options: object) -> Report:
        bad = plan.seed == 0x1003
        return Report(plan.seed, len(plan.nodes), Violation(4.0, "S3", "node 1 lost it") if bad else None, wall=0.1)

    for module in (command, shrink):
        monkeypatch.setattr(module, "run_plan", fails)
    monkeypatch.setattr(command, "success_line", lambda report: "ok")
    monkeypatch.setattr(shrink, "FOUND", tmp_path)
    assert command.main(["--seed", "1003", "--runs", "2"]) == 1
    output = lines_of(capsys)
    assert "seed 001003 failed at 4.000 s: S3: node 1 lost it" in output
    assert "replay: python -m tests.sim --seed 001003 --trace 1" in output
    assert "reducing the failure, for at most 120 s ..." in output
    assert stored_plan.load(tmp_path / "s3-001003.json").promise == "S3"
    assert command.main(["--seed", "1003"]) == 1
    assert "reducing the failure" not in capsys.readouterr().out
    assert command.main(["--shrink", "1003", "--seconds", "5"]) == 1
    assert "reducing the failure, for at most 5 s ..." in lines_of(capsys)
    assert command.main(["--shrink", "0x1004"]) == 0
    assert "no failure: nothing to reduce" in lines_of(capsys)

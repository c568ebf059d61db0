"""Tests the mutants themselves: each can be applied, and is described and known; a harmless change is not detected."""

from __future__ import annotations

import pickle
import subprocess
import sys

import pytest

from tests.mutants import runs
from tests.mutants.mutant import ROOT, DoesNotApply, Mutant, module_name, patched

LEAST = 36


@pytest.mark.slow
def test_every_mutant_applies_and_compiles() -> None:
    """Every mutant still applies and compiles, because otherwise it would prove nothing."""
    assert runs.problems_of_texts(runs.mutants()) == []
    for mutant in runs.mutants():
        for file, text in patched(mutant).items():
            assert text != (ROOT / file).read_text(), mutant.name
            compile(text, file, "exec")


def test_there_are_enough_mutants_with_unique_names() -> None:
    """At least 30 mutants exist, with unique names and a known seed each."""
    names = [mutant.name for mutant in runs.mutants()]
    assert len(set(names)) == len(names) >= LEAST
    assert set(runs.known_seeds()) == set(names), "python -m tests.mutants --refresh"


def test_every_mutant_is_described() -> None:
    """Every mutant has a description, and breaks one promise or has a reason for several."""
    for mutant in runs.mutants():
        assert all(mutant.promises) and mutant.promises, mutant.name
        assert mutant.several.endswith(".") if len(mutant.promises) > 1 else not mutant.several, mutant.name
        assert mutant.why.endswith("."), mutant.name


def test_a_missing_text_is_refused() -> None:
    with pytest.raises(DoesNotApply, match="0 times in cfs"):
        patched(Mutant("none", "cfs/log/log.py", "no such text", "", "S1", "None."))


@pytest.mark.full
def test_a_harmless_change_is_not_detected() -> None:
    """A change without effect is not reported as a broken promise."""
    old, new = "KEPT_EPOCHS,\n", "KEPT_EPOCHS,  # as it was\n"
    code = (
        "import pickle, sys; from tests.mutants import runs; "
        "print(runs.run_until_detected(pickle.loads(sys.stdin.buffer.read())))"
    )
    for harness in ("sim", "ring", "store:majority"):
        mutant = Mutant("none", "cfs/log/log.py", old, new, "S1", "Nothing.", within=2, harness=harness, nodes=2)
        done = subprocess.run(
            [sys.executable, "-c", code], input=pickle.dumps(mutant), capture_output=True, check=True, cwd=ROOT
        )
        assert b"UNDETECTED  2 seeds" in done.stdout and b"also" not in done.stdout, done.stdout


def test_a_mutant_changes_the_module_but_not_the_file() -> None:
    """A mutant changes a module in one process, and leaves the file unchanged."""
    code = (
        "from tests.mutants.mutant import Mutant, apply\n"
        "apply(Mutant('m', 'quorum/lease.py', 'SHARE = 0.8\\n', 'SHARE = 1.6\\n', 'Q4', 'Longer.'))\n"
        "import quorum.lease as lease\n"
        "print(lease.SHARE, lease.__name__, lease.__file__.endswith('quorum/lease.py'))"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True, cwd=ROOT)
    assert done.stdout.split() == ["1.6", "quorum.lease", "True"]
    assert "SHARE = 0.8\n" in (ROOT / "quorum/lease.py").read_text()


def test_module_names_are_derived_from_paths() -> None:
    assert module_name("transport/totem/ring.py") == "transport.totem.ring"


def test_every_mutant_has_a_row_in_the_list() -> None:
    """`python -m tests.mutants --list` can name and describe each mutant on one line."""
    for mutant in runs.mutants():
        row = runs.row(mutant)
        assert row.startswith(f"| `{mutant.name}` |") and "\n" not in row

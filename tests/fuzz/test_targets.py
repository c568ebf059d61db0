"""Runs each fuzz target with a few random inputs and its whole corpus, without atheris.

The corpus contains the inputs that once broke a target (`broke-...`), so a fixed bug does not return.
"""

from __future__ import annotations

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from tests.fuzz.targets import CORPUS, NAMES, load

TARGETS = load()
MOST_FILES, MOST_BYTES, IN_ALL = 60, 4096, 500_000


@pytest.mark.parametrize("name", NAMES)
@settings(max_examples=15, deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(data=st.binary(max_size=200))
def test_no_input_makes_a_target_raise(name: str, data: bytes) -> None:
    """No message from a peer or client, and no damaged file, makes a core raise an exception.

    See docs/reference/guarantees.md, X1.
    """
    TARGETS[name](data)


@pytest.mark.parametrize("name", NAMES)
def test_no_input_of_the_corpus_makes_a_target_raise(name: str) -> None:
    """No input that fuzzing found useful makes a target raise."""
    files = sorted((CORPUS / name).iterdir())
    assert files
    for file in files:
        try:
            TARGETS[name](file.read_bytes())
        except Exception as error:
            raise AssertionError(f"{file.relative_to(CORPUS)}: {error!r}") from error


def test_the_corpus_stays_small() -> None:
    """The committed corpus has at most a few dozen small files for each target, and no other files."""
    sizes = {file: file.stat().st_size for file in CORPUS.glob("*/*")}
    assert {file.parent.name for file in sizes} == set(NAMES)
    assert max(sizes.values()) <= MOST_BYTES
    assert sum(sizes.values()) < IN_ALL
    assert all(len(list((CORPUS / name).iterdir())) <= MOST_FILES for name in NAMES)

"""The steps after which the live tests kill a command that joins or leaves (tests/harness/cutting/sitecustomize.py)."""

from __future__ import annotations

from importlib import import_module

import pytest

from tests.harness.cutting.sitecustomize import STEPS


@pytest.mark.parametrize("module, of, name", STEPS, ids=lambda value: str(value))
def test_each_step_exists(module: str, of: str | None, name: str) -> None:
    """Every function that the live tests refer to by name exists."""
    found = import_module(module)
    assert callable(getattr(getattr(found, of) if of else found, name))

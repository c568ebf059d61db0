"""Checks that every example in the documentation is run by a test, or listed with the reason why it is not."""

from __future__ import annotations

import ast
from collections.abc import Iterator

from tests.harness.examples import example, examples
from tests.test_docs import ROOT, SORTED_PAGES, names

NOT_RUN = ROOT / "tests/examples_not_run.txt"


def select(page: str, part: str | None = None) -> set[tuple[str, str]]:
    """Return the page and the code of one example, or of all on the page."""
    return {(page, code) for code in (examples(page) if part is None else [example(page, part)])}


def requested() -> Iterator[list[str]]:
    """Yield the arguments of each call of `example` or `examples` in other tests."""
    for file in (ROOT / "tests").rglob("*.py"):
        if str(file) != __file__ and "from tests.harness.examples import" in (source := file.read_text()):
            for node in ast.walk(ast.parse(source)):
                if isinstance(node, ast.Call) and getattr(node.func, "id", "") in ("example", "examples"):
                    yield [ast.literal_eval(argument) for argument in node.args]


def test_every_example_is_run_or_has_a_reason() -> None:
    lines = [line for line in NOT_RUN.read_text().splitlines() if line and not line.startswith("#")]
    listed = {line: select(*line.split(maxsplit=1)) for line in lines}
    assert [line for line, found in listed.items() if not found] == []
    excused = {one for found in listed.values() for one in found}
    run = {one for arguments in requested() for one in select(*arguments)}
    shown = {one for page in ("README.md", *names(SORTED_PAGES)) for one in select(page)}
    assert sorted(shown - run - excused) == []
    assert sorted(run & excused) == []

"""Tests the table of entries against a dict (cfs/tree/entry_table.py)."""

from __future__ import annotations

import tracemalloc
from random import Random

import pytest

from cfs.tree.entries import FILE, Entry
from cfs.tree.entry_table import EntryTable, drain


def entry(path: str, revision: int = 1) -> Entry:
    return Entry(path, FILE, b"", revision, 1, 0, 1, 0)


def table_of(count: int) -> EntryTable:
    table = EntryTable()
    for number in range(count):
        table[f"f{number}"] = entry(f"f{number}")
    return table


@pytest.mark.parametrize("seed", range(3))
def test_tables_and_their_copies_behave_like_dicts(seed: int) -> None:
    """No change to a table, a copy or a copy of a copy affects any other one."""
    random = Random(seed)
    pairs: list[tuple[EntryTable, dict[str, Entry]]] = [(EntryTable(), {})]
    for step in range(3000):
        table, model = random.choice(pairs)
        path, choice = f"f{random.randrange(300)}", random.random()
        if choice < 0.004:
            pairs.append((table.copy(), dict(model)))
        elif choice < 0.005:
            assert {one.path: one for one in drain(table)} == model
            model.clear()
        elif choice < 0.7:
            table[path] = model[path] = entry(path, step)
        else:
            assert table.pop(path, None) is model.pop(path, None)
        assert (table.find(path), len(table)) == (model.get(path), len(model))
    assert [dict(table) for table, _ in pairs] == [model for _, model in pairs]


def test_a_copy_and_the_next_change_copy_few_entries() -> None:
    """A dict of this size would need 400 kB."""
    table = table_of(20_000)
    tracemalloc.start()
    try:
        copy = table.copy()
        table["new"] = entry("new")
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak < 30_000
    assert len(copy) == 20_000


def test_a_drained_table_shrinks_in_small_steps() -> None:
    """Otherwise, all entries would be freed at the end."""
    table = table_of(5000)
    for taken, _ in enumerate(drain(table), 1):
        assert 5000 - taken - 50 < len(table) <= 5000 - taken


def test_a_path_that_is_not_utf8_is_absent() -> None:
    """Looking it up does not raise."""
    assert table_of(1).find("\udcff") is None

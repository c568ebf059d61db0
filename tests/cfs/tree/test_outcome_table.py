"""The table of outcomes behaves like one dict, and no step handles more than one of its parts."""

from __future__ import annotations

import random

import pytest

from cfs.tree import outcome_table
from cfs.tree.operations import Code, Result
from cfs.tree.outcome_table import OutcomeTable, index_of, make_table

PART = 4


@pytest.fixture(autouse=True)
def small_parts(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(outcome_table, "PART", PART)


def result_at(index: int) -> bytes:
    return Result(Code.OK, index).encode()


@pytest.mark.parametrize("window", [1, PART - 1, PART, PART + 1, 5 * PART])
def test_it_equals_a_dict_and_copies_never_change(window: int) -> None:
    """Ids are used again after they have expired, and some log indexes have no operation."""
    dice = random.Random(window)
    idents = [bytes([number]) for number in range(2 * window + 2)]
    table = OutcomeTable()
    model: dict[bytes, bytes] = {}
    copies = []
    for index in range(1, 300):
        table.expire(index - window)
        model = {ident: result for ident, result in model.items() if index_of(result) > index - window}
        ident = dice.choice(idents)
        if ident not in model:
            table.add(ident, result_at(index))
            model[ident] = result_at(index)
        assert [table.find(ident) for ident in idents] == [model.get(ident) for ident in idents]
        copies.append((table.copy(), list(model.items())))
    for copy, items in copies:
        assert (list(copy.items()), len(copy)) == (items, len(items))


def test_full_parts_are_shared_and_expired_ones_are_freed() -> None:
    table = make_table({bytes([index]): result_at(index) for index in range(1, 10 * PART + 2)})
    table.expire(2 * PART + 1)
    parts = table.owned_objects()
    shared = [mine is theirs for mine, theirs in zip(parts, make_table(table).owned_objects(), strict=True)]
    assert shared == [True] * 8 + [False]


def test_outcomes_from_disk_are_put_in_order() -> None:
    """An id that was used again after it had expired is read in the place of its first use."""
    table = make_table({bytes([index]): result_at(index) for index in (9, 1, 2, 3, 4, 5)})
    table.expire(4)
    assert list(table) == [bytes([5]), bytes([9])]

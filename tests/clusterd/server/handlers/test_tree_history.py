"""Tests who may read the history of the tree (clusterd/server/handlers/tree_history.py)."""

from __future__ import annotations

import asyncio
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest

from cfs.errors import Denied
from cfs.events import TreeChanged
from cfs.io import history_database
from cfs.io.history import History
from cfs.tree.operations import Operation
from cfs.tree.permissions import is_private
from cfs.tree.state import TreeState
from clusterd.server.handlers.tree_history import TreeHistory
from tests.cfs.building import mkdir, mv, put, rm, run
from transport.core import SilentLog


def is_public(path: str) -> bool:
    return not is_private(path)


def record(directory: Path, *operations: Operation) -> tuple[History, TreeHistory]:
    """Return the history of a tree after these operations, and its handler. The former must be closed."""
    state, recorded = TreeState(), History(directory / "history", SilentLog())
    recorded.start(asyncio.get_running_loop(), 0, ())
    for applied in run(state, *operations):
        recorded.on_tree_changed(TreeChanged(state.index, applied.changes, applied.replaced))
    context: Any = SimpleNamespace(
        require_readable=lambda: None,
        host=SimpleNamespace(history=recorded),
        node=SimpleNamespace(replica=SimpleNamespace(state=state)),
    )
    return recorded, TreeHistory(cast(Any, context))


async def test_pages_do_not_end_with_private_names(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The request for the next page contains the last name of the previous one, which the client would see."""
    monkeypatch.setattr(history_database, "PAGE_ENTRIES", 2)
    private = [put(f"priv/{number}") for number in range(5)]
    recorded, past = record(tmp_path, put("a"), mkdir("priv"), *private, put("x"), put("y"), put("z"))
    pages = [await past.at("", 10, "", is_public)]
    while (after := pages[-1]["after"]) is not None:
        assert is_public(after)
        pages.append(await past.at("", 10, after, is_public))
    assert [row["path"] for page in pages for row in page["entries"]] == ["a", "x", "y", "z"]
    recorded.close()


async def test_the_past_of_private_files_stays_private(tmp_path: Path) -> None:
    """This includes files that were removed, and files that have been moved out of a private directory or into one."""
    steps = [mkdir("priv"), put("priv/key", b"old"), put("priv/key", b"new"), mv("priv/key", "key"), put("key", b"x")]
    recorded, past = record(tmp_path, *steps, put("a"), mv("a", "priv/a"), rm("priv/a"))

    async def log(path: str, may_touch: Any) -> list[tuple[int, str, str, str | None]]:
        rows = (await past.log(path, 99, may_touch))["changes"]
        return [(row["revision"], row["op"], row["path"], row["to"]) for row in rows]

    assert await log("", is_public) == [(7, "rm", "a", None), (6, "put", "a", None), (5, "put", "key", None),
                                        (4, "put", "key", None)]  # fmt: skip
    assert await log("key", is_public) == [(5, "put", "key", None), (4, "put", "key", None)]
    assert len(await log("key", lambda path: True)) == 4
    with pytest.raises(Denied, match=r"key: .*revision 2"):
        await past.at("key", 2, "", is_public)
    assert (await past.at("key", 2, "", lambda path: True))["entries"][0]["data"] == b"old"
    assert [row["path"] for row in (await past.at("", 4, "", is_public))["entries"]] == ["key"]
    recorded.close()

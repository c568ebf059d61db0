"""The daemon reads quarantined files in a process of its own."""

from __future__ import annotations

from pathlib import Path

import pytest

from cfs.errors import NoSuchEntry
from cfs.io.discarded import quarantine_tail
from cfs.log.records import START
from clusterd.daemon import job_runner
from clusterd.daemon.quarantine_reader import QuarantineReader
from tests.cfs.building import put, records
from tests.clusterd.conftest import ServedNode
from transport.errors import TooLarge


@pytest.fixture
def item(node: ServedNode, tmp_path: Path) -> str:
    """The id of quarantined writes to the files `text` and `binary`."""
    found = quarantine_tail(tmp_path, START, records([put("text", b"a\n"), put("binary", b"\0\xff")]), "a merge")
    row = {"time": found.time, "id": found.id, "revisions": [0, 0], "entries": 2, "file": found.file}
    node.backend.set_aside = [row | {"kind": "tail", "reason": "a merge"}]
    return found.id


@pytest.mark.slow
async def test_files_are_listed_and_read(node: ServedNode, item: str):
    reader = QuarantineReader(node.path)
    assert {one["path"]: one["present"] for one in (await reader.read(item, ""))["entries"]} == {
        "binary": "missing",
        "text": "missing",
    }
    assert (await reader.read(item, "binary"))["data"] == b"\0\xff"
    assert (await reader.read(item, "text"))["data"] == b"a\n"


@pytest.mark.slow
async def test_unknown_and_large_items_are_refused(node: ServedNode, item: str, monkeypatch: pytest.MonkeyPatch):
    """An id that looks like an option is no option."""
    reader = QuarantineReader(node.path)
    for ident, path in (("--all", ""), (item, "missing")):
        with pytest.raises(NoSuchEntry):
            await reader.read(ident, path)
    monkeypatch.setattr(job_runner, "MAX_OUTPUT", 20)
    with pytest.raises(TooLarge):
        await reader.read(item, "")

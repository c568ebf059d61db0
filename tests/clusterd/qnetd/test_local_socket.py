"""Local users cannot use up the arbiter's connections."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path
from typing import Any

import pytest

from clusterd.qnetd import local_socket
from clusterd.qnetd.local_socket import MAX_PER_USER, MAX_READERS, LocalSocket

SOMEBODY = 70_000


@pytest.mark.parametrize(
    ("silent", "uid", "code"),
    [
        ([SOMEBODY] * MAX_PER_USER, SOMEBODY, "LIMIT"),
        ([SOMEBODY] * MAX_READERS, SOMEBODY + 1, "DENIED"),
        (range(SOMEBODY, SOMEBODY + MAX_READERS), SOMEBODY - 1, "LIMIT"),
        (range(SOMEBODY, SOMEBODY + MAX_READERS), 0, "USAGE"),
    ],
    ids=["one user", "another user", "many users", "root"],
)
async def test_silent_connections_are_limited(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, silent: list[int], uid: int, code: str
) -> None:
    """Only LIMIT refuses the connection. The other errors answer its request."""
    monkeypatch.chdir(tmp_path)
    uids = iter([*silent, uid])
    monkeypatch.setattr(local_socket, "_uid_of", lambda _: next(uids))
    arbiter: Any = None
    async with await LocalSocket(arbiter, 0).start("socket"):
        connections = [await asyncio.open_unix_connection("socket") for _ in range(len(silent) + 1)]
        reader, writer = connections[-1]
        if code != "LIMIT":
            writer.write(b'{"request": "unknown"}\n')
        assert json.loads(await reader.readline())["error"]["code"] == code
        for _, writer in connections:
            writer.close()

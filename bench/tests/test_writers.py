"""The writing clients of the benchmark can be interrupted."""

from __future__ import annotations

import socket
import threading
from pathlib import Path

import pytest

from bench import writers


class InterruptedCalls:
    output = b""

    def put(self, client: int) -> int:
        return client

    def receive(self, data: bytes) -> list[int]:
        raise KeyboardInterrupt


def test_ctrl_c_while_an_answer_is_read_ends_the_run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The run would otherwise repeat the round and continue, with all signals ignored."""
    monkeypatch.chdir(tmp_path)  # for a short address

    def answer() -> None:
        with server.accept()[0] as client:
            client.send(b"ok")

    with socket.create_server("store", family=socket.AF_UNIX) as server:  # type: ignore[arg-type]
        store = threading.Thread(target=answer)
        store.start()
        with pytest.raises(KeyboardInterrupt):
            writers.write("store", ["store"], 1, 1.0, lambda path, clients: InterruptedCalls())
        store.join()

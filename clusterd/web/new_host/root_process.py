"""Sends requests to the root process that started this process (setup_requests.py).

The root process handles one request at a time, so further requests wait.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable
from typing import Any

from clusterd.client import Failed
from clusterd.web.new_host.host_requests import Request


class RootProcess:
    """The connection to the root process."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._writer = writer
        self._reader = reader
        self._answers: asyncio.Queue[dict[str, Any]] = asyncio.Queue()
        self._turn = asyncio.Lock()

    async def read(self) -> None:
        """Read answers until the root process ends."""
        async for line in self._reader:
            self._answers.put_nowait(json.loads(line))

    async def send(self, request: Request, on_output: Callable[[str], Awaitable[None]] | None = None) -> dict[str, Any]:
        """Send a request to the root process and return its answer. Raises Failed if the request is refused.

        on_output: called with each message from the worker that runs the request.
        """
        async with self._turn:
            self._writer.write(request.model_dump_json().encode() + b"\n")
            while "output" in (answer := await self._answers.get()):
                if on_output is not None:
                    await on_output(answer["output"])
        if "error" in answer:
            raise Failed(answer["error"])
        return answer

"""Reads quarantined files for clients that cannot access this host's disk, such as the web interface.

Loading a whole store takes seconds and a lot of memory. Therefore `clusterctl fs discarded` does it, in a separate
process with the rights of the daemon's user. Only one such process runs at a time.
"""

from __future__ import annotations

import asyncio
import base64
import json
import subprocess
import threading
from functools import partial
from typing import Any, cast

from cfs.errors import NoSuchEntry
from clusterd.control.responses.files import Quarantined
from clusterd.host.children import start_child
from clusterd.host.own_thread import run_in_own_thread
from clusterd.host.program import module_command, module_environment
from transport.errors import Refused, TooLarge

TIMEOUT = 30.0
MAX_ANSWER = 4 << 20
"""Maximum number of bytes that the command may print. A larger item must be read on the host."""
_ON_THE_HOST = "run `clusterctl fs discarded` on this node"


class QuarantineReader:
    """Reads the quarantined files of this node. socket: path of this daemon's local socket."""

    def __init__(self, socket: str) -> None:
        self._socket = socket
        self._one = asyncio.Lock()

    async def read(self, ident: str, path: str) -> Quarantined:
        """Return the list of an item's files, or the content of one file.

        path: the file, or "" for the list.
        Raises NoSuchEntry, TooLarge and Refused.
        """
        command = [*module_command("clusterd.cli"), "--socket", self._socket, "fs", "discarded", "--json", "--", ident]
        async with self._one:
            answer = await run_in_own_thread(partial(_run, [*command, *([path] if path else [])]))
        if "error" in answer:
            message = str(answer["error"]["message"])
            raise NoSuchEntry(message) if answer["error"]["code"] == "NOT_FOUND" else Refused(message)
        if not path:
            return {"id": answer["id"], "entries": answer["entries"], "data": None}
        text = answer["data"]
        data = base64.b64decode(text) if answer["encoding"] == "base64" else text.encode()
        return {"id": ident, "entries": [], "data": data}


def _run(command: list[str]) -> dict[str, Any]:
    """Run a command and return the object that it prints. Blocks."""
    try:
        process = start_child(
            command,
            env=module_environment(),
            trusted=True,
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
        )
    except OSError as error:
        raise Refused(f"cannot run clusterctl: {error}") from None
    timer = threading.Timer(TIMEOUT, process.kill)
    timer.start()
    try:
        assert process.stdout is not None
        with process.stdout as output:
            printed = output.read(MAX_ANSWER + 1)
    finally:
        timer.cancel()
        process.kill()
        process.wait()
    if len(printed) > MAX_ANSWER:
        raise TooLarge(f"this item is larger than {MAX_ANSWER >> 20} MiB: {_ON_THE_HOST}")
    try:
        return cast("dict[str, Any]", json.loads(printed))
    except ValueError:
        raise Refused(f"the quarantined files could not be read: {_ON_THE_HOST}") from None

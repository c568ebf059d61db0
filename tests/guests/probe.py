"""Asks a running QEMU to open files, and prints what it could open: probe.py QEMU'S_DIRECTORY PATH...

This is the view from inside the sandbox. It needs only the standard library, so that it runs on any host of the tests.
"""

import json
import os
import socket
import sys
from pathlib import Path
from typing import Any


def try_paths(folder: Path, paths: list[str]) -> dict[str, str]:
    """Return path -> "opened", or the reason why QEMU could not open it for reading.

    KEYS in a path stands for the one directory of the host for which QEMU has a descriptor.
    """
    keys = json.loads((folder / "launch").read_text())["keys"]
    pinned = os.open(folder, os.O_PATH)  # the path of a socket is limited to 107 bytes
    with socket.socket(socket.AF_UNIX) as monitor, monitor.makefile() as lines:
        monitor.connect(f"/proc/self/fd/{pinned}/power")
        os.close(pinned)

        def execute(command: str, arguments: dict[str, object]) -> Any:
            monitor.sendall(json.dumps({"execute": command, "arguments": arguments, "id": 1}).encode())
            return next(message for message in map(json.loads, lines) if "id" in message)

        execute("qmp_capabilities", {})
        results = {}
        for path in paths:
            name = path.replace("KEYS", f"/proc/self/fd/{keys}")
            node = {"driver": "file", "node-name": "probe", "filename": name, "read-only": True, "locking": "off"}
            answer = execute("blockdev-add", node)
            execute("blockdev-del", {"node-name": "probe"})
            results[path] = answer["error"]["desc"].rpartition(": ")[2] if "error" in answer else "opened"
        return results


if __name__ == "__main__":
    print(json.dumps(try_paths(Path(sys.argv[1]), sys.argv[2:])))

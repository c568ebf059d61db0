"""Copies the active configuration to /etc/corosync/corosync.conf, where pcs, crmsh and sosreport read it.

The daemon has no permission to write there. Its own file, /etc/clusterd/corosync.conf, may contain changes that are not
active yet.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
import time
from itertools import count
from pathlib import Path

from clusterd.client.aio import AsyncClient
from clusterd.control.client_errors import ClientError
from transport.core import Log
from transport.io.files import read_if_present, write_durably

FILE = Path("/etc/corosync/corosync.conf")
# Existing copies are recognized by this text, so it keeps the command words of version 0.3.
_NOTICE = (
    b"# clusterd overwrites this file. To change the configuration, run `clusterctl set` or `clusterctl reload`.\n"
)
_GUARD = (
    b"\n# pcs refuses to save a section with such a name, and prints the name.\n"
    b"clusterd:this_is_a_copy.to_add_a_node_run_clusterctl_add_on_the_new_host {\n    copy: yes\n}\n"
)
"""The end of the copy. corosync refuses spaces in a name, crmsh 4 needs the colon, and pcs drops an empty section."""
_VERSION = re.compile(rb"^\s*config_version\s*:\s*(\d+)", re.MULTILINE)
_RETRY = 1.0
CHECK_INTERVAL = 60.0
"""Seconds after which the copy is checked even without an event, because a program such as pcs may have edited it."""


async def follow(socket: str, log: Log) -> None:
    """Keep /etc/corosync/corosync.conf in sync with the active configuration until the task is cancelled.

    socket: the path of the daemon's local socket.
    """
    problem = ""
    while True:
        try:
            async with AsyncClient(socket, name="clusterd-compat") as cluster:
                await _copy(cluster, log)
                # A change since then has caused at least one event, perhaps followed by others.
                async with asyncio.timeout(CHECK_INTERVAL):
                    async for _ in cluster.events(past=1):
                        await _copy(cluster, log)
        except TimeoutError:
            continue
        except ClientError:  # the daemon is not running, for example
            pass
        except OSError as error:
            if str(error) != problem:
                problem = str(error)
                log.warning(f"cannot copy the configuration to {FILE}: {error.strerror}")
        await asyncio.sleep(_RETRY)


async def _copy(cluster: AsyncClient, log: Log) -> None:
    active = await cluster.config_text()
    text = active["text"].encode()
    if await asyncio.to_thread(is_being_edited, FILE, text, active["config_version"]):
        return
    if (kept := await asyncio.to_thread(update, FILE, text)) is not None:
        log.warning(f"{FILE} was not written by clusterd: it is now {kept}, and has no effect")


def update(path: Path, text: bytes) -> Path | None:
    """Write the configuration to `path`, unless the file is up to date. Raises OSError.

    If another program wrote the existing file, back it up first and return the path of the backup. A corosync cluster
    may still need that file.
    """
    content, present = _NOTICE + text + _GUARD, read_if_present(path)
    if present == content:
        return None
    kept = None
    if present is not None and not present.startswith(_NOTICE):
        kept = _keep(path, present)
    for directory in (path.parent, path.parent / "uidgid.d"):  # the log suggests commands that write to the second one
        if not directory.exists():
            directory.mkdir()
            directory.chmod(0o755)
    write_durably(path, content)
    path.chmod(0o644)  # whatever this process's umask is
    return kept


def is_edited(path: Path, text: bytes, version: int) -> bool:
    """Return True if a program or a user has edited the configuration copy at `path`.

    A copy with an older config_version counts as outdated, not as edited.

    text, version: the text and config_version of the active configuration.
    """
    try:
        content = path.read_bytes()
    except OSError:
        return False
    found = _VERSION.findall(content)
    is_copy = content.removeprefix(_NOTICE).removesuffix(_GUARD) == text.decode("utf-8", "replace").encode()
    return not is_copy and bool(found) and int(found[-1]) >= version


def is_being_edited(path: Path, text: bytes, version: int) -> bool:
    """Return True if the configuration copy at `path` was edited in the last minute and still has `identity` keys.

    pcs edits the copies on all nodes, and then requests a reload on one node. That reload must detect the edit and
    fail, so the copy must not be overwritten in the meantime.
    """
    if not is_edited(path, text, version):
        return False
    with contextlib.suppress(OSError):
        return b"identity" in path.read_bytes() and time.time() - path.stat().st_mtime < CHECK_INTERVAL
    return False


def _keep(path: Path, text: bytes) -> Path:
    """Write `text` to a backup file next to `path`, and return the backup's path.

    If an identical backup already exists, for example from `clusterctl import`, return its path instead.
    """
    for other in sorted(path.parent.glob(f"{path.name}.*")):
        if read_if_present(other) == text:
            return other
    name = path.with_name(f"{path.name}.before-clusterd")
    for number in count(2):
        if not name.exists():
            break
        name = path.with_name(f"{path.name}.before-clusterd.{number}")
    write_durably(name, text, 0o644)
    return name

"""Propagates deletions of SSH keys from the tree to root's local copies of the key files.

See clusterd/host/ssh_copies.py for these copies.
"""

from __future__ import annotations

import asyncio

from clusterd.client import AsyncClient, ClientError
from clusterd.host.ssh_copies import list_copies, plain_keys, read_copy, withdraw
from clusterd.paths import LOCKS, PRIVATE_FOLDER
from transport.core import Log

SETTLE = 2.0
"""Seconds for which a key must be missing. An editor may empty a file for a moment."""


async def follow(socket: str, log: Log) -> None:
    """Watch the tree until cancelled. When an SSH key is deleted there, remove it from root's local copies too.

    socket: the path of the daemon's socket.
    """
    problem = ""
    while True:
        try:
            async with AsyncClient(socket, name="clusterd-mount") as cluster:
                revision = (await cluster.ls())["revision"]
                await _compare(cluster, log)
                async for change in cluster.watch(PRIVATE_FOLDER, revision, reconnect=False):
                    if not change["path"].startswith(LOCKS):
                        await _compare(cluster, log)
        except OSError as error:
            if str(error) != problem:
                log.warning(f"cannot remove old SSH keys: {(problem := str(error))}")
        except ClientError:  # the daemon is restarting, for example
            pass
        await asyncio.sleep(SETTLE)


async def _compare(cluster: AsyncClient, log: Log) -> None:
    async def read(source: str) -> str:
        return b"".join(file["data"] for file in (await cluster.files([source]))["files"]).decode(errors="replace")

    for source, path in list_copies().items():
        copied = await asyncio.to_thread(read_copy, source)
        if copied and copied.keys() - plain_keys(source, await read(source)).keys():
            await asyncio.sleep(SETTLE)
            if count := await asyncio.to_thread(withdraw, source, await read(source)):
                log.info(f"removed keys from {path} that are no longer in {source}: {count}")

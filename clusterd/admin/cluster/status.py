"""Reads the daemon's status and adds the problems that other packages find (clusterd/host/extensions.py)."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from typing import TYPE_CHECKING

from clusterd.client import ClientError
from clusterd.host.extensions import load_all

if TYPE_CHECKING:
    from clusterd.client import AsyncClient, Client
    from clusterd.control.responses.files import FileData
    from clusterd.control.responses.status import Problem, Status


def full_status(client: Client) -> Status:
    """Return the daemon's status, with the problems of all extensions that this user may see."""
    status = client.status()
    for source in load_all("problems").values():
        with suppress(ClientError):
            if values := client.values(source.key)["values"]:
                vmlist = client.special(".vmlist")["text"]
                files = client.files(paths)["files"] if (paths := source.files(status, vmlist)) else []
                _add_problems(status, source.find(status, values, _texts(vmlist, files)))
    return status


async def read_full_status(client: AsyncClient) -> Status:
    """Return the same status as `full_status`, using an asynchronous client."""
    status = await client.status()
    for source in load_all("problems").values():
        with suppress(ClientError):
            if values := (await client.values(source.key))["values"]:
                vmlist = (await client.special(".vmlist"))["text"]
                files = (await client.files(paths))["files"] if (paths := source.files(status, vmlist)) else []
                _add_problems(status, source.find(status, values, _texts(vmlist, files)))
    return status


def _texts(vmlist: str, files: Iterable[FileData]) -> dict[str, str]:
    return {".vmlist": vmlist} | {one["path"]: one["data"].decode(errors="replace") for one in files}


def _add_problems(status: Status, found: list[Problem]) -> None:
    status["problems"] = sorted([*status["problems"], *found], key=lambda one: one["severity"] != "error")

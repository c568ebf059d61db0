"""Serves five paths of Proxmox VE's API, so that prometheus-pve-exporter and check_pve can monitor the cluster.

    GET /api2/json/version
    GET /api2/json/cluster/status
    GET /api2/json/cluster/resources?type=vm|node
    GET /api2/json/cluster/config/qdevice
    GET /api2/json/cluster/backup-info/not-backed-up

These programs send an API token in the form `Authorization: PVEAPIToken=USER!NAME=SECRET`. The user is ignored.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any

from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route

from clusterd.client import AsyncClient, ClientError
from clusterd.paths import BACKUP_JOBS, PROXMOX_USERS
from clusterd.web.callers import Callers
from clusterd.web.endpoints import endpoint
from clusterd.web.proxmox import answers, backup_jobs

GUESTS = ("qemu", "lxc", "openvz")


def routes(callers: Callers) -> list[Route]:
    return [
        _route(callers, "version", _version),
        _route(callers, "cluster/status", _status),
        _route(callers, "cluster/resources", _resources),
        _route(callers, "cluster/config/qdevice", _qdevice),
        _route(callers, "cluster/backup-info/not-backed-up", _not_backed_up),
    ]


async def read_resources(cluster: AsyncClient) -> list[answers.Row]:
    """Return the guests and nodes with their usage. Raises ClientError."""
    metrics, guests = await cluster.metrics("pve"), await cluster.special(".vmlist")
    return answers.resources(await cluster.status(), metrics["metrics"], guests["text"])


def _route(callers: Callers, path: str, answer: Callable[[Request, AsyncClient], Awaitable[Any]]) -> Route:
    async def respond(request: Request, cluster: AsyncClient) -> Response:
        return JSONResponse({"data": await answer(request, cluster)})

    return Route(f"/api2/json/{path}", endpoint(callers, respond, _refuse))


def _refuse(error: ClientError, status: int) -> Response:
    return JSONResponse({"data": None, "message": error.message}, status)


async def _version(_: Request, cluster: AsyncClient) -> Any:
    return answers.version(await cluster.status())


async def _status(_: Request, cluster: AsyncClient) -> Any:
    return answers.cluster_status(await cluster.status())


async def _qdevice(_: Request, cluster: AsyncClient) -> Any:
    return answers.quorum_device((await cluster.qdevice())["qdevice"])


async def _resources(request: Request, cluster: AsyncClient) -> Any:
    kind = request.query_params.get("type")
    wanted = GUESTS if kind == "vm" else (kind,)
    return [row for row in await read_resources(cluster) if kind is None or row["type"] in wanted]


async def _not_backed_up(_: Request, cluster: AsyncClient) -> Any:
    guests = [row for row in await read_resources(cluster) if row["type"] in GUESTS]
    read = await cluster.files([BACKUP_JOBS, PROXMOX_USERS])
    texts = {file["path"]: file["data"].decode("utf-8", "replace") for file in read["files"]}
    return backup_jobs.not_backed_up(guests, texts.get(BACKUP_JOBS, ""), texts.get(PROXMOX_USERS, ""))

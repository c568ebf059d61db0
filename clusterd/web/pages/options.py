"""The options page: the cluster's settings with explanations, and its users, API tokens, secrets and certificates."""

from __future__ import annotations

import time
from collections.abc import Mapping
from typing import Any

from starlette.requests import Request

from clusterd.client import AsyncClient, ClientError, NotFound
from clusterd.config.parser import ConfigError
from clusterd.control.responses.status import Status
from clusterd.host.certificate_fields import read_certificate
from clusterd.paths import AUTHORITY, certificate_path, own_certificate_path
from clusterd.web.certificate_clients import find_own, read_token_uses
from clusterd.web.commands import Caller, Commands, caller_of
from clusterd.web.settings import SettingValue, read_settings
from clusterd.web.worker.messages import Order


class OptionsPage:
    """Serves the options page, which shows the cluster's settings, users, API tokens, secrets and certificates."""

    def __init__(self, commands: Commands) -> None:
        self._commands = commands

    async def load(self, request: Request, cluster: AsyncClient, status: Status) -> Mapping[str, Any]:
        refreshed = "x-parts" in request.headers  # an open page updates only the settings
        may_change = "write" in (await cluster.connect()).may
        accounts = None if refreshed or not may_change else await self._read_accounts(await caller_of(request, cluster))
        return {
            "settings": await _read_settings(cluster, status),
            "accounts": accounts,
            "token_uses": await read_token_uses(cluster, status) if accounts else {},
            "refreshed": refreshed,
            "certificates": [] if refreshed else await _read_certificates(cluster, status),
        }

    async def _read_accounts(self, caller: Caller) -> Mapping[str, Any]:
        """Return the users and API tokens, or the error of the command that lists them."""
        try:
            accounts = await self._commands.ask(caller, Order("user list"))
        except ClientError as error:
            return {"users": [], "tokens": [], "error": error}
        return {**accounts, "error": None}


async def _read_settings(cluster: AsyncClient, status: Status) -> tuple[SettingValue, ...]:
    """Return the cluster's settings, or an empty tuple if this version of clusterd cannot parse corosync.conf."""
    try:
        return read_settings((await cluster.config_text())["text"], status["node"]["id"])
    except ConfigError:
        return ()


async def _read_certificates(cluster: AsyncClient, status: Status) -> list[tuple[str, float | None]]:
    """Return each certificate's owner and expiry as Unix time. The expiry is None if there is no valid certificate."""
    paths = {"The cluster's certificate authority (CA)": AUTHORITY}
    paths |= {node["name"]: certificate_path(node["name"]) for node in status["nodes"]}
    paths |= {f"{name} (custom certificate)": own_certificate_path(name) for name in await find_own(cluster, status)}
    return [(name, await _end_of(cluster, path)) for name, path in paths.items()]


async def _end_of(cluster: AsyncClient, path: str) -> float | None:
    try:
        end = read_certificate((await cluster.cat(path))["data"]).end
    except (NotFound, ValueError):
        return None
    return end if end > time.time() else None

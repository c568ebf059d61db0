"""Reports the storages that root does not allow on this node, and the guests that would need them here."""

from __future__ import annotations

import asyncio
from contextlib import suppress

from clusterd.client import ClientError, ConfigRefused
from clusterd.paths import REPLICATION_JOBS
from clusterd.text import label_list
from guests.cluster import tree
from guests.cluster.overview import find_other_manager
from guests.cluster.reports import Trouble
from guests.config import jobs
from guests.config.machine import parse_machine
from guests.config.storage import Storages
from guests.service.host import Host, as_client_error

INTERVAL = 5.0
"""Seconds between two checks of root's list. It is polled, because changing it causes no event."""
_MAX_NAMES, _MAX_TROUBLES = 20, 3  # a report must fit into one status value


async def follow(host: Host) -> None:
    """Keep `Host.refused` and its problems up to date. This runs in its own task, because storage access may hang."""
    while host.paths.allowed is not None:
        with suppress(ClientError):
            if not await find_other_manager(host.cluster):
                await _check(host)
        await asyncio.sleep(INTERVAL)


async def _check(host: Host) -> None:
    storages = await host.read_storages()
    errors = await asyncio.to_thread(_find_refused, host, storages)
    needs = await _find_needs(host, storages) if errors else {}
    me, unmet = (await tree.require_node(host.cluster))["name"], []
    for name in [name for name in errors if name in needs][:_MAX_TROUBLES]:
        error, guests = errors[name], needs[name]
        text = f"{me} cannot run {label_list('VM', guests)}: {error.message}"
        fix = error.hint[:1].upper() + error.hint[1:]
        unmet.append(Trouble("warning", text, fix, code="storage_not_allowed"))
    refused = tuple(sorted(errors, key=lambda name: name not in needs)[:_MAX_NAMES])
    host.set_findings("storages", unmet)
    if refused != host.refused:
        host.refused = refused
        host.changed.set()


def _find_refused(host: Host, storages: Storages) -> dict[str, ClientError]:
    found = {}
    for storage in storages.usable():
        try:
            host.volumes.check_allowed(storage)
        except (ClientError, OSError) as error:
            found[storage.name] = as_client_error(error)
    return found


async def _find_needs(host: Host, storages: Storages) -> dict[str, list[int]]:
    """Return storage name -> the guests that need it on this node.

    This covers this node's own guests, and the protected guests that it may have to take over.
    """
    cluster = host.cluster
    me, protected = (await tree.require_node(cluster))["name"], await tree.read_ha_guests(cluster)
    copied = {
        job.vmid for job in jobs.read_jobs((await tree.read_file(cluster, REPLICATION_JOBS)).text) if job.target == me
    }
    owners = {vmid: node for vmid, node in (await tree.read_owners(cluster)).items() if node == me or vmid in protected}
    needs: dict[str, list[int]] = {}
    for guest in await tree.read_guests(cluster, owners):
        with suppress(ConfigRefused):  # it could not run here anyway
            disks = parse_machine(guest.vmid, guest.text).disks
            if guest.node == me or guest.vmid in copied or not storages.local_volumes(disks):
                for name in {volume.storage.name for volume in storages.volumes(disks).values()}:
                    needs.setdefault(name, []).append(guest.vmid)
    return needs

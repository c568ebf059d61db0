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
"""Seconds between two checks of root's allow list. It is polled, because changing it causes no event."""

# These limits keep a node's report small enough for one status value.
_MAX_NAMES = 20  # refused storages
_MAX_TROUBLES = 3  # problems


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
    needed_by: dict[str, list[int]] = {}
    if errors:
        needed_by = await _find_needs(host, storages)
    this_node = (await tree.require_node(host.cluster))["name"]

    needed = [name for name in errors if name in needed_by]
    troubles = []
    for name in needed[:_MAX_TROUBLES]:
        error = errors[name]
        text = f"{this_node} cannot run {label_list('VM', needed_by[name])}: {error.message}"
        fix = error.hint[:1].upper() + error.hint[1:]
        troubles.append(Trouble("warning", text, fix, code="storage_not_allowed"))
    host.set_findings("storages", troubles)

    # The needed storages come first, so that the limit cuts off the others.
    not_needed = [name for name in errors if name not in needed_by]
    refused = (*needed, *not_needed)[:_MAX_NAMES]
    if refused != host.refused:
        host.refused = refused
        host.changed.set()


def _find_refused(host: Host, storages: Storages) -> dict[str, ClientError]:
    """Return storage name -> the reason why this node may not use the storage. This may block."""
    errors = {}
    for storage in storages.usable():
        try:
            host.volumes.check_allowed(storage)
        except (ClientError, OSError) as error:
            errors[storage.name] = as_client_error(error)
    return errors


async def _find_needs(host: Host, storages: Storages) -> dict[str, list[int]]:
    """Return storage name -> the IDs of the guests that need the storage on this node.

    This covers this node's own guests, and the HA guests that it may have to recover.
    """
    cluster = host.cluster
    this_node = (await tree.require_node(cluster))["name"]
    ha_guests = await tree.read_ha_guests(cluster)
    jobs_file = await tree.read_file(cluster, REPLICATION_JOBS)
    replicated_here = {job.vmid for job in jobs.read_jobs(jobs_file.text) if job.target == this_node}
    owners = await tree.read_owners(cluster)
    candidates = {vmid: node for vmid, node in owners.items() if node == this_node or vmid in ha_guests}

    needed_by: dict[str, list[int]] = {}
    for guest in await tree.read_guests(cluster, candidates):
        with suppress(ConfigRefused):  # the guest could not run here anyway
            disks = parse_machine(guest.vmid, guest.text).disks
            has_disks_here = guest.node == this_node or guest.vmid in replicated_here
            if not has_disks_here and storages.local_volumes(disks):
                continue
            storage_names = {volume.storage.name for volume in storages.volumes(disks).values()}
            for name in storage_names:
                needed_by.setdefault(name, []).append(guest.vmid)
    return needed_by

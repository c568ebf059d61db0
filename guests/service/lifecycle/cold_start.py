"""Starts this node's guests after a boot, once there is quorum. Source: "Cluster Cold Start" in Proxmox VE's manual.

A guest's configuration file is read again just before the start, so a guest that another node now owns is skipped.
If a guest's storage or bridge is not available yet, its start is retried at increasing intervals. This does not delay
the other guests.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress

from clusterd.client import ClientError, Conflict, NoDaemon, NoQuorum, OutcomeUnknown, Timeout
from clusterd.paths import node_config_path
from guests.cluster import tree
from guests.cluster.boot_order import choose_guests, startup_of
from guests.cluster.overview import require_own_management
from guests.cluster.reports import Trouble
from guests.cluster.tree import Guest
from guests.config.guest_file import read_keys
from guests.config.syntax import parse_number
from guests.qemu.volumes import Unavailable
from guests.service.host import Host, as_client_error
from guests.service.lifecycle.boot_list import read_boot_list, remove_from_list, write_boot_list
from guests.service.lifecycle.power import start_guest

LATE_STORAGE = 600.0
"""Seconds for which a start is retried."""
_FIRST_RETRY_DELAY = 0.5  # seconds
_MAX_RETRY_DELAY = 30.0  # seconds
_MAX_BOOT_DELAY = 300  # seconds; the limit of a node's `startall-onboot-delay`
_POLL = 0.2  # seconds between two attempts to reach the cluster
_WITHOUT_CLUSTER = (NoDaemon, NoQuorum, OutcomeUnknown, Timeout)


async def start_after_boot(host: Host) -> None:
    """Start the guests that have not been started since this boot."""
    if read_boot_list(host.paths) == []:
        return

    guests = await _wait_for_quorum(host)
    for vmid in read_boot_list(host.paths) or []:
        if await _attempt(host, vmid, last=False):
            delay = startup_of(guests[vmid].text).up if vmid in guests else 0
            await asyncio.sleep(delay)
        else:
            host.spawn(_retry(host, vmid))


async def _wait_for_quorum(host: Host) -> dict[int, Guest]:
    """Wait for quorum, and return this node's guests by their IDs. Also write the boot list, unless it exists."""
    host.log.info("boot: waiting for quorum")
    while True:
        with suppress(ClientError):
            await require_own_management(host.cluster)
            await tree.catch_up(host.cluster)
            status = await host.cluster.status()
            if status["cluster"]["standalone"]:
                host.log.warning("boot: starting no guests: this host has left its cluster, where they may be running")
                write_boot_list(host.paths, [])
                return {}
            if "Forced" not in status["quorum"]["flags"]:  # in local mode, the guests may run elsewhere too
                return await _make_list(host)
        await asyncio.sleep(_POLL)


async def _make_list(host: Host) -> dict[int, Guest]:
    """Return this node's guests. If this boot has no list yet, write it and wait for the node's boot delay."""
    this_node = (await tree.require_node(host.cluster))["name"]
    owners = await tree.read_owners(host.cluster)
    owned_here = {vmid: node for vmid, node in owners.items() if node == this_node}
    guests = {guest.vmid: guest for guest in await tree.read_guests(host.cluster, owned_here)}
    if read_boot_list(host.paths) is not None:
        return guests

    ha_guests = await tree.read_ha_guests(host.cluster)
    node_config = await tree.read_file(host.cluster, node_config_path(this_node))
    held = await tree.read_held(host.cluster)
    candidates = [guest for vmid, guest in guests.items() if vmid not in held]
    to_start = [guest.vmid for guest in choose_guests(candidates, ha_guests)]
    write_boot_list(host.paths, to_start)
    host.log.info(f"boot: got quorum; guests to start: {', '.join(map(str, to_start)) or 'none'}")

    with suppress(ValueError):  # an invalid delay counts as none
        delay = read_keys(node_config.text).get("startall-onboot-delay", "0")
        await asyncio.sleep(parse_number(delay, 0, _MAX_BOOT_DELAY))
    return guests


async def _attempt(host: Host, vmid: int, *, last: bool) -> bool:
    """Start a guest if it still belongs to this node and is still on the boot list.

    Return False if the start should be retried. That never happens if `last` is True.
    """
    while vmid in (read_boot_list(host.paths) or []):
        try:
            await _start_if_own(host, vmid)
        except _WITHOUT_CLUSTER:
            await asyncio.sleep(_POLL)
            continue
        except (ClientError, OSError) as cause:
            if host.is_stopping:
                return True  # the guest stays on the list until the service runs again
            error = as_client_error(cause)
            will_retry = isinstance(error, Unavailable | Conflict) and not last
            _report_failure(host, vmid, error, will_retry)
            if will_retry:
                return False
        remove_from_list(host.paths, vmid)
    return True


async def _start_if_own(host: Host, vmid: int) -> None:
    guest = await tree.find_guest(host.cluster, vmid)
    if guest is None:
        return

    this_node = (await tree.require_node(host.cluster))["name"]
    if guest.node == this_node:
        async with host.occupy(vmid, "it is starting") as activity:
            await start_guest(host, activity, "was started at boot")


def _report_failure(host: Host, vmid: int, error: ClientError, will_retry: bool) -> None:
    outcome = "is waiting to start" if will_retry else "did not start at boot"
    text = f"VM {vmid} {outcome}: {error.message}"
    trouble = Trouble("warning" if will_retry else "error", text, error.hint, code="guest_not_started")
    host.set_trouble(vmid, "run", trouble)


async def _retry(host: Host, vmid: int) -> None:
    """Try to start a guest at increasing intervals, for about LATE_STORAGE seconds."""
    loop = asyncio.get_running_loop()
    deadline = loop.time() + LATE_STORAGE
    delay = _FIRST_RETRY_DELAY
    while True:
        await asyncio.sleep(delay)
        if await _attempt(host, vmid, last=loop.time() >= deadline):
            return
        delay = min(2 * delay, _MAX_RETRY_DELAY)

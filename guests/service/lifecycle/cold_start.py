"""Starts this node's guests after a boot, once there is quorum. Source: "Cluster Cold Start" in Proxmox VE's manual.

A guest's configuration file is read again just before the start, so a guest that has moved to another node is skipped.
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
_FIRST_RETRY, _LAST_RETRY = 0.5, 30.0
_POLL = 0.2  # seconds between two attempts to reach the cluster
_WITHOUT_CLUSTER = (NoDaemon, NoQuorum, OutcomeUnknown, Timeout)


async def start_after_boot(host: Host) -> None:
    """Start the guests that have not been started since this boot."""
    if read_boot_list(host.paths) == []:
        return
    guests = await _wait_for_quorum(host)
    for vmid in read_boot_list(host.paths) or []:
        if await _attempt(host, vmid, last=False):
            await asyncio.sleep(startup_of(guests[vmid].text).up if vmid in guests else 0)
        else:
            host.spawn(_retry(host, vmid))


async def _wait_for_quorum(host: Host) -> dict[int, Guest]:
    """Wait for quorum, and return this node's guests. Also write the list of guests to start, unless it exists."""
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
    me = (await tree.require_node(host.cluster))["name"]
    owners = {vmid: node for vmid, node in (await tree.read_owners(host.cluster)).items() if node == me}
    guests = {guest.vmid: guest for guest in await tree.read_guests(host.cluster, owners)}
    if read_boot_list(host.paths) is not None:
        return guests
    ha_guests, own = (
        await tree.read_ha_guests(host.cluster),
        await tree.read_file(host.cluster, node_config_path(me)),
    )
    held = await tree.read_held(host.cluster)
    wanted = choose_guests((guest for vmid, guest in guests.items() if vmid not in held), ha_guests)
    write_boot_list(host.paths, [guest.vmid for guest in wanted])
    host.log.info(f"boot: got quorum; guests to start: {', '.join(str(one.vmid) for one in wanted) or 'none'}")
    with suppress(ValueError):
        await asyncio.sleep(parse_number(read_keys(own.text).get("startall-onboot-delay", "0"), 0, 300))
    return guests


async def _attempt(host: Host, vmid: int, *, last: bool) -> bool:
    """Start a guest if it still belongs to this node and is still due to start after this boot.

    Return False if the start should be retried.
    """
    while vmid in (read_boot_list(host.paths) or []):
        try:
            guest = await tree.find_guest(host.cluster, vmid)
            if guest is not None and guest.node == (await tree.require_node(host.cluster))["name"]:
                async with host.occupy(vmid, "it is starting") as activity:
                    await start_guest(host, activity, "was started at boot")
        except _WITHOUT_CLUSTER:
            await asyncio.sleep(_POLL)
            continue
        except (ClientError, OSError) as cause:
            if host.is_stopping:
                return True  # the guest stays on the list, for the next service
            error = as_client_error(cause)
            again = isinstance(error, Unavailable | Conflict) and not last
            text = f"VM {vmid} {'is waiting to start' if again else 'did not start at boot'}: {error.message}"
            host.set_trouble(
                vmid, "run", Trouble("warning" if again else "error", text, error.hint, code="guest_not_started")
            )
            if again:
                return False
        remove_from_list(host.paths, vmid)
    return True


async def _retry(host: Host, vmid: int) -> None:
    loop = asyncio.get_running_loop()
    delay, deadline = _FIRST_RETRY, loop.time() + LATE_STORAGE
    while True:
        await asyncio.sleep(delay)
        if await _attempt(host, vmid, last=loop.time() >= deadline):
            return
        delay = min(2 * delay, _LAST_RETRY)

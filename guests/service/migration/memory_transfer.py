"""Copies a running guest's memory to another QEMU process. Source: QEMU's docs/devel/migration.

QEMU keeps resending the pages that the guest modifies, until the remainder can be sent within the allowed downtime. The
allowed downtime starts at 100 ms, and is doubled repeatedly up to a limit. The guest is never throttled, because
throttling would make it unresponsive for longer than the downtime does.
"""

from __future__ import annotations

import asyncio
import time
from typing import Any

from clusterd.client import Failed
from clusterd.text import format_size
from guests.qemu.instance import Instance
from guests.qemu.monitor import TIMEOUT, QemuGone
from guests.service.transfer.connections import CONNECTION_TIMEOUT, TLS
from guests.service.transfer.disk_transfer import Sender

FIRST_PAUSE = 0.1
"""Seconds for which the guest may be paused at first."""
STEP = 2.0
"""Seconds after which the allowed pause is doubled."""
_UNLIMITED = 1 << 40  # bytes per second
_ENDED = ("none", "completed", "failed", "cancelled")


async def configure(instance: Instance, capability: str, *, secure: bool) -> None:
    """Set QEMU's migration capabilities and TLS parameters, on either the source or the target.

    capability: `pause-before-switchover` on the source, `late-block-activate` on the target.
    secure:     True to encrypt the memory.
    """
    wanted = {"events", capability}
    names = ("events", "pause-before-switchover", "late-block-activate")
    capabilities = [{"capability": name, "state": name in wanted} for name in names]
    await instance.execute("migrate-set-capabilities", {"capabilities": capabilities})
    await instance.execute("migrate-set-parameters", {"tls-creds": TLS if secure else ""})


async def send_until_paused(sender: Sender, max_pause: float, limit: int) -> None:
    """Copy memory until QEMU pauses the guest for the final pages. Raises ClientError.

    The target cannot run the guest yet at that point.

    max_pause: the longest allowed pause, in seconds.
    limit:     KiB per second, or 0 for no limit.
    """
    instance = sender.instance
    loop = asyncio.get_running_loop()
    pause = min(FIRST_PAUSE, max_pause)
    bandwidth = (limit << 10) or _UNLIMITED
    parameters = {"max-bandwidth": bandwidth, "downtime-limit": round(pause * 1000)}
    await instance.execute("migrate-set-parameters", parameters)
    await instance.execute("migrate", {"uri": "fd:memory"})

    pause_set_in_round = 1
    pause_set_at = loop.time()
    while True:
        state = await _read_progress(sender, CONNECTION_TIMEOUT + max_pause)
        if state["status"] == "pre-switchover":
            return
        sender.check()
        if state["status"] in _ENDED:
            raise Failed(f"copying the memory failed: {state.get('error-desc', 'the connection was lost')}")

        if ram := state.get("ram"):
            current_round = ram["dirty-sync-count"]
            if current_round <= 1:
                # The first round copies all memory, so its duration says nothing about the pause that is needed.
                pause_set_at = loop.time()
            elif current_round > pause_set_in_round and loop.time() > pause_set_at + STEP:
                pause = _double_pause(pause, max_pause)
                pause_set_in_round = current_round
                pause_set_at = loop.time()
                await instance.execute("migrate-set-parameters", {"downtime-limit": round(pause * 1000)})

            left = f"{format_size(ram['remaining'])} of {format_size(ram['total'])} left"
            await sender.activity.progress(f"memory: {left}, round {current_round}, pause up to {pause:g} s")
        await instance.wait_change()


def _double_pause(pause: float, max_pause: float) -> float:
    """Return the next longer pause, in seconds. Raises Failed if `pause` is already the longest allowed."""
    if pause >= max_pause:
        text = f"the VM changes its memory too fast for a pause of {max_pause:g} s"
        raise Failed(text, "allow a longer pause with --max-pause, or use a faster network")
    return min(2 * pause, max_pause)


async def wait_until_ended(instance: Instance) -> str:
    """Wait until a migration has ended and QEMU has left the run state `finish-migrate`.

    Return the migration's status: `completed`, `failed`, `cancelled` or `none`.
    """
    deadline = time.monotonic() + TIMEOUT
    while True:
        status = (await _read_state(instance))["status"]
        if status in _ENDED and await instance.read_status() != "finish-migrate":
            return str(status)
        if time.monotonic() > deadline:
            raise QemuGone(f"QEMU has not finished its migration within {TIMEOUT:g} s")
        await instance.wait_change(0.01)


async def cancel(instance: Instance) -> None:
    """Cancel a migration unless QEMU is already sending the final pages. Then wait until the migration has ended.

    QEMU resumes the guest after a cancellation. Cancelling during the final pages could therefore leave the guest
    running on both nodes.
    """
    state = await _read_state(instance)
    if state["status"] in ("setup", "active", "pre-switchover"):
        await instance.execute("migrate_cancel")
    await wait_until_ended(instance)


async def _read_progress(sender: Sender, timeout: float) -> dict[str, Any]:
    """Return the migration's state. QEMU may answer late, because it flushes the disks when it pauses the guest."""
    try:
        async with asyncio.timeout(timeout):
            await sender.read_jobs()
            return await _read_state(sender.instance)
    except TimeoutError:
        raise Failed(f"the disks were not flushed on both nodes within {timeout:g} s") from None


async def _read_state(instance: Instance) -> dict[str, Any]:
    """Return QEMU's answer to `query-migrate`. The status is `none` if no migration has been started."""
    state = await instance.execute("query-migrate")
    return {"status": "none", **state}

"""Copies the disks of a guest to other volumes of this node, as they are at one moment.

A mirror fills the targets in the background, so a broken target never fails the guest's writes. These are slowed only
if the mirror cannot catch up (throttling.py). The moment is the end of the copy.
A second QEMU exports the targets, and the
guest's own QEMU loses all access to them when that one ends.
"""

from __future__ import annotations

import asyncio
import signal
from collections.abc import AsyncIterator, Iterator, Mapping
from contextlib import asynccontextmanager, closing, contextmanager, suppress
from dataclasses import replace
from functools import partial

from clusterd.client import ClientError, Failed
from clusterd.control import sockets
from clusterd.text import format_size
from guests.cluster.tree import Guest
from guests.config.devices import VOLUME_KEY
from guests.config.editing import volume_of
from guests.config.guest_file import read_keys
from guests.config.machine import parse_machine
from guests.config.storage import Volume
from guests.qemu import quiescing
from guests.qemu.instance import Instance
from guests.qemu.limits import read_size
from guests.service.activity import Activity
from guests.service.host import Host
from guests.service.transfer.dirty_bitmaps import tracked_keys
from guests.service.transfer.disk_transfer import Sender, start_exports
from guests.service.transfer.throttling import Pacer, restore_speed

_MAX_FREEZE, _MAX_PAUSE = 60.0, 10.0  # seconds to copy what a freeze has flushed, and for the last blocks
_SPARE, _SPARE_INTERVAL = 256 << 20, 0.05  # bytes that a copy leaves free on its storage; seconds between two checks


def current_keys(guest: Guest, instance: Instance | None) -> dict[str, str]:
    """Return the keys of a guest's file, but with the disks that it really has if it is running."""
    running = read_keys(instance.text) if instance else guest.keys
    others = {key: value for key, value in guest.keys.items() if not VOLUME_KEY.fullmatch(key)}
    for key, value in (item for item in running.items() if VOLUME_KEY.fullmatch(item[0])):
        old, new = volume_of(value), volume_of(guest.keys.get(key, ""))
        is_renamed = ":" in old and old.partition(":")[2] == new.partition(":")[2]  # by `storage rename`
        others[key] = value.replace(old, new) if is_renamed else value
    return others


@asynccontextmanager
async def frozen(activity: Activity, instance: Instance, *, wanted: bool = True) -> AsyncIterator[bool]:
    """Let a running guest's agent freeze its file systems during the block, and yield True if it has."""
    has_agent = wanted and instance.status == "running" and parse_machine(activity.vmid, instance.text).agent
    async with instance.holding:
        try:
            is_frozen = has_agent and await asyncio.to_thread(quiescing.freeze, instance.folder)
            if has_agent and not is_frozen:
                await activity.warn(
                    "the guest agent did not freeze the file systems: the copy is only crash-consistent"
                )
            yield is_frozen
        finally:
            if not await asyncio.to_thread(quiescing.release, instance.folder):
                await activity.warn("the VM has not confirmed that it has resumed; clusterd will retry")


async def measure(host: Host, volume: Volume) -> int:
    """Return the size of a volume in bytes, as a guest sees it."""

    def read() -> int:
        with closing(host.volumes.open(volume, direct=False, read_only=True)) as image:
            return read_size(image)

    return await asyncio.to_thread(read)


async def copy_volumes(
    host: Host, activity: Activity, sources: Mapping[str, Volume], targets: Mapping[str, Volume], guest: Instance | None
) -> bool:
    """Copy volumes to new ones that are at least as large. Return False if the copy is like one after a power cut.

    sources, targets: by the key of each disk.
    guest:            the QEMU that is using the sources, if any.
    """
    if not targets:
        return True
    sizes = {key: await measure(host, volume) for key, volume in sources.items()}
    sized = {key: replace(volume, window=sizes[key]) for key, volume in targets.items()}  # LVM rounds sizes up
    opening = {key: partial(host.volumes.open, volume, direct=False) for key, volume in sized.items()}
    async with host.launcher.launch_helper(f"{activity.vmid}-to", opening) as receiver:
        with sockets.listen(path := str(receiver.folder / "nbd"), 0o600) as listener:
            await start_exports(receiver, targets, listener, encrypted=False)
        reading = {key: partial(host.volumes.open, one, direct=False, read_only=True) for key, one in sources.items()}
        sender = Sender(guest or await host.launcher.launch_disks(activity.vmid, reading), activity)
        watching = host.spawn(_keep_room(host, sender, [one for one in targets.values() if one.storage.kind == "dir"]))
        try:
            await sender.attach_local(targets, path)
            is_clean = await _mirror(sender, targets)
        except ClientError:
            receiver.process.send(signal.SIGKILL)  # it would wait for a storage that hangs, to flush what nobody needs
            raise
        finally:
            watching.cancel()
            await (sender.close() if guest else sender.instance.quit())
            sender.disconnect()
    for volume in targets.values():
        await host.storage_work.step(volume.storage, activity, "flushing", partial(host.volumes.sync, volume))
    return is_clean or guest is None


async def _keep_room(host: Host, sender: Sender, files: list[Volume]) -> None:
    """End a copy before it fills a file system. The guests there would be paused, and it may be the host's own."""
    while files:
        for volume in files:
            with suppress(ClientError, OSError):  # the copy fails by itself
                if await asyncio.to_thread(host.volumes.free_space, volume) < _SPARE:
                    text = f"storage {volume.storage.name} is almost full: a copy must leave {format_size(_SPARE)} free"
                    sender.fail(Failed(text, "free up space there, such as in `dump`, or choose another storage"))
                    return
        await asyncio.sleep(_SPARE_INTERVAL)


@contextmanager
def _within(sender: Sender, seconds: float | None) -> Iterator[None]:
    """End a copy if the block takes too long. A timeout would not do: QEMU itself may be waiting for the target."""
    late = Failed(f"the storage has not written the last blocks within {seconds or 0:g} s")
    timer = seconds and asyncio.get_running_loop().call_later(seconds, sender.fail, late)
    try:
        yield
    finally:
        if timer:
            timer.cancel()


async def _mirror(sender: Sender, targets: Mapping[str, Volume]) -> bool:
    instance, tracked, pacer = sender.instance, tracked_keys(targets), Pacer(sender.instance, sender.activity)
    await sender.mirror({key: key for key in tracked}, pacer=pacer)
    is_running, is_fast = instance.status == "running", await restore_speed(instance)  # a freeze flushes its cache
    async with frozen(sender.activity, instance) as is_frozen:
        with _within(sender, _MAX_FREEZE if is_frozen else None):
            await sender.wait_for_jobs("ready", pacer)
        with _within(sender, _MAX_PAUSE if is_running else None):
            if is_running and (is_fast or len(targets) > 1):  # the mirrors end one after another
                (instance.folder / quiescing.HELD).touch()
                await instance.execute("stop")
            await sender.mirror({key: key for key in targets if key not in tracked})
            await sender.finish_mirrors()
    return is_frozen

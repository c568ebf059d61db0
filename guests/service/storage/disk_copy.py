"""Makes a point-in-time copy of a VM's disks on other volumes of this node.

A mirror fills the targets in the background, so a broken target never fails the VM's writes. The writes are slowed only
if the mirror cannot catch up (transfer/throttling.py). The targets have the disks' content at the end of the copy.

A second QEMU exports the targets. When it exits, the VM's own QEMU loses all access to them.
"""

from __future__ import annotations

import asyncio
import signal
from collections.abc import AsyncIterator, Collection, Iterable, Iterator, Mapping
from contextlib import asynccontextmanager, closing, contextmanager
from dataclasses import replace
from functools import partial

from clusterd.client import ClientError, Failed
from clusterd.control import sockets
from guests.cluster.tree import Guest
from guests.config.devices import VOLUME_KEY, Disk
from guests.config.editing import volume_of
from guests.config.guest_file import is_set, read_keys
from guests.config.machine import parse_machine
from guests.config.storage import Volume
from guests.qemu import quiescing
from guests.qemu.free_space import Space, space_of, wait_until_full
from guests.qemu.instance import Instance
from guests.qemu.limits import read_size
from guests.service.activity import Activity
from guests.service.host import Host
from guests.service.transfer.dirty_bitmaps import tracked_keys
from guests.service.transfer.disk_transfer import Sender, start_exports
from guests.service.transfer.throttling import Pacer, restore_speed

_MAX_FREEZE = 60.0  # seconds to copy what a freeze has flushed
_MAX_PAUSE = 10.0  # seconds to copy the last blocks


def current_keys(guest: Guest, instance: Instance | None) -> dict[str, str]:
    """Return the keys of a VM's configuration. If the VM is running, its disks are those that its QEMU is using."""
    keys_in_use = read_keys(instance.text) if instance else guest.keys
    keys = {key: value for key, value in guest.keys.items() if not VOLUME_KEY.fullmatch(key)}
    for key, value in keys_in_use.items():
        if not VOLUME_KEY.fullmatch(key):
            continue

        # After `storage rename`, only the configuration file has the storage's new name.
        in_use = volume_of(value)
        configured = volume_of(guest.keys.get(key, ""))
        has_same_name = ":" in in_use and in_use.partition(":")[2] == configured.partition(":")[2]
        keys[key] = value.replace(in_use, configured) if has_same_name else value
    return keys


@asynccontextmanager
async def frozen(activity: Activity, instance: Instance, *, wanted: bool = True) -> AsyncIterator[bool]:
    """Have the guest agent freeze a running VM's file systems during the block. Yield True if they are frozen.

    Afterwards the file systems are thawed, and the VM is resumed if the block has paused it with `quiescing.HELD`.

    wanted: False to skip the freeze.
    """
    should_freeze = wanted and instance.status == "running" and parse_machine(activity.vmid, instance.text).agent
    async with instance.holding:
        try:
            is_frozen = False
            if should_freeze:
                is_frozen = await asyncio.to_thread(quiescing.freeze, instance.folder)
                if not is_frozen:
                    await activity.warn(
                        "the guest agent did not freeze the file systems: the copy is only crash-consistent"
                    )
            yield is_frozen
        finally:
            is_released = await asyncio.to_thread(quiescing.release, instance.folder)
            if not is_released:
                await activity.warn("the VM has not confirmed that it has resumed; clusterd will retry")


async def measure(host: Host, volume: Volume) -> int:
    """Return the size of a volume in bytes, as a VM sees it."""

    def read() -> int:
        with closing(host.volumes.open(volume, direct=False, read_only=True)) as image:
            return read_size(image)

    return await asyncio.to_thread(read)


def list_unwritten(guest: Guest, disks: Iterable[Disk]) -> list[str]:
    """Return the keys of the disks that a guest never writes, and that the QEMUs of other VMs may have open."""
    is_template = is_set(guest.keys, "template")
    return [disk.key for disk in disks if is_template or disk.read_only]


async def copy_volumes(
    host: Host,
    activity: Activity,
    sources: Mapping[str, Volume],
    targets: Mapping[str, Volume],
    guest: Instance | None,
    unlocked: Collection[str] = (),
) -> bool:
    """Copy volumes to new ones that are at least as large. Return False if the copy is only crash-consistent.

    sources, targets: disk key -> volume.
    guest:            the QEMU that is using the sources, or None if the VM is off.
    unlocked:         the keys from `list_unwritten`. File locks keep all other sources from changing during the copy.

    Raises ClientError and OSError.
    """
    if not targets:
        return True

    # LVM rounds sizes up, so each target is limited to the size of its source.
    sizes = {key: await measure(host, source) for key, source in sources.items()}
    limited = {key: replace(target, window=sizes[key]) for key, target in targets.items()}
    target_openers = {key: partial(host.volumes.open, target, direct=False) for key, target in limited.items()}
    source_openers = {
        key: partial(host.volumes.open, source, direct=False, read_only=True, locks=key not in unlocked)
        for key, source in sources.items()
    }
    spaces = {target.storage.name: space_of(host.volumes, target) for target in targets.values()}

    async with host.launcher.launch_helper(f"{activity.vmid}-to", target_openers) as receiver:
        nbd_socket = str(receiver.folder / "nbd")
        with sockets.listen(nbd_socket, 0o600) as listener:
            await start_exports(receiver, targets, listener, encrypted=False)

        # If the VM is off, a temporary QEMU reads the sources.
        reader = guest or await host.launcher.launch_disks(activity.vmid, source_openers)
        sender = Sender(reader, activity)
        space_watcher = host.spawn(_watch_free_space(sender, spaces.values()))
        try:
            await sender.attach_local(targets, nbd_socket)
            was_frozen = await _mirror(sender, targets)
        except ClientError:
            # Otherwise, the receiver could wait for a hanging storage, to flush data that nobody needs.
            receiver.process.send(signal.SIGKILL)
            raise
        finally:
            space_watcher.cancel()
            if guest:
                await sender.close()
            else:
                await sender.instance.quit()
            sender.disconnect()

    for target in targets.values():
        await host.storage_work.step(target.storage, activity, "flushing", partial(host.volumes.sync, target))
    return was_frozen or guest is None


async def _watch_free_space(sender: Sender, spaces: Collection[Space]) -> None:
    """Abort a copy before it fills a file system or a pool."""
    sender.fail(await wait_until_full(spaces))


@contextmanager
def _within(sender: Sender, seconds: float | None) -> Iterator[None]:
    """Abort a copy if the block takes longer than `seconds`. None means no limit.

    `asyncio.timeout` would not be enough, because QEMU itself may be waiting for the target.
    """
    if not seconds:
        yield
        return

    too_late = Failed(f"the storage has not written the last blocks within {seconds:g} s")
    timer = asyncio.get_running_loop().call_later(seconds, sender.fail, too_late)
    try:
        yield
    finally:
        timer.cancel()


async def _mirror(sender: Sender, targets: Mapping[str, Volume]) -> bool:
    """Mirror the disks to their targets. Return True if the VM's file systems were frozen at the end."""
    instance = sender.instance
    tracked = tracked_keys(targets)
    pacer = Pacer(instance, sender.activity)
    await sender.mirror({key: key for key in tracked}, pacer=pacer)

    is_running = instance.status == "running"
    was_throttled = await restore_speed(instance)  # a freeze flushes the VM's cache, which must not be slowed
    async with frozen(sender.activity, instance) as is_frozen:
        with _within(sender, _MAX_FREEZE if is_frozen else None):
            await sender.wait_for_jobs("ready", pacer)

        with _within(sender, _MAX_PAUSE if is_running else None):
            # Pause a VM that writes faster than the mirror, or that has several disks: mirrors end one after another.
            if is_running and (was_throttled or len(targets) > 1):
                (instance.folder / quiescing.HELD).touch()
                await instance.execute("stop")

            # The EFI variables and the TPM's state are small, so they are only copied now.
            await sender.mirror({key: key for key in targets if key not in tracked})
            await sender.finish_mirrors()
    return is_frozen

"""Uses the VM generation id to detect that this virtual machine was restored from a snapshot or cloned.

Another machine that resumed from the same snapshot may already have encrypted packets with the same keys and counters.
Watching for clock jumps (driver.py) is not enough, because the clock of a restored machine does not always jump.

Linux's vmgenid driver reports a new id in a uevent with NEW_VMGENID=1 (drivers/virt/vmgenid.c). Older kernels do not
send this uevent, so a clock jump is the only local sign of a restore there.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable
from pathlib import Path

DRIVERS = ("/sys/bus/platform/drivers/vmgenid", "/sys/bus/acpi/drivers/vmgenid")
_KOBJECT_UEVENT = 15  # netlink(7): NETLINK_KOBJECT_UEVENT
_FROM_KERNEL = 1  # the kernel's multicast group; 2 is udev's
_LARGEST = 8192  # bytes; the kernel's uevents have at most 2 KiB of variables
_BATCH = 64  # uevents read per iteration of the loop


def has_generation_id(drivers: tuple[str, ...] = DRIVERS) -> bool:
    """Return True if the hypervisor provides a generation id and the kernel monitors it."""
    return any(path.is_symlink() for name in drivers for path in Path(name).glob("*:*"))


def is_fork(uevent: bytes) -> bool:
    """Return True if this uevent reports a new generation id.

    uevent: `ACTION@DEVPATH` and variables, each followed by a zero byte.
    """
    head, *variables = uevent.split(b"\0")
    return head.startswith(b"change@") and b"NEW_VMGENID=1" in variables


class ForkWatch:
    """Calls `on_fork(sure)` from the loop for each new generation id.

    sure: True if a new id was reported; False if uevents were lost, so the id may have changed unnoticed.

    Raises OSError if the kernel does not provide a uevent socket.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop, on_fork: Callable[[bool], None]) -> None:
        self._loop = loop
        self._on_fork = on_fork
        kinds = socket.SOCK_RAW | socket.SOCK_CLOEXEC | socket.SOCK_NONBLOCK
        self._socket = socket.socket(socket.AF_NETLINK, kinds, _KOBJECT_UEVENT)
        try:
            self._socket.bind((0, _FROM_KERNEL))
        except OSError:
            self._socket.close()
            raise
        loop.add_reader(self._socket.fileno(), self._on_readable)

    def close(self) -> None:
        """Stop watching. This must be called only once."""
        self._loop.remove_reader(self._socket.fileno())
        self._socket.close()

    def _on_readable(self) -> None:
        forked = doubtful = False
        for _ in range(_BATCH):
            try:
                data, (sender, _groups) = self._socket.recvfrom(_LARGEST)
            except BlockingIOError:
                break
            except OSError:  # ENOBUFS: uevents were lost
                doubtful = True
                continue
            forked |= sender == 0 and is_fork(data)
        if forked or doubtful:
            self._on_fork(forked)

"""Slows a guest down if it writes faster than its disks are copied. Such a copy would never end."""

from __future__ import annotations

import math
import time
from typing import Any

from guests.config.devices import DISK_KEY
from guests.config.guest_file import read_keys
from guests.qemu.instance import Instance
from guests.service.activity import Activity

PERIOD = 10.0
"""Seconds for which the rest of a copy may fail to shrink before the guest's speed is halved."""
_SLOWED = "slowed"  # a file in QEMU's directory, so that the next service undoes it too
_FEW, _SLOWEST = 32 << 20, 4 << 10  # bytes that may be left for the last moment; bytes per second


class Pacer:
    """Watches the mirrors of one copy."""

    def __init__(self, instance: Instance, activity: Activity) -> None:
        self._instance, self._activity = instance, activity
        self._sizes: dict[str, int] = {}  # what each job had to copy at first
        self._speed = self._least = math.inf
        self._since, self._done = time.monotonic(), 0

    async def follow(self, jobs: list[dict[str, Any]]) -> bool:
        """Look at the mirrors, and return True if little is left. One that was ready may have fallen behind again."""
        self._sizes = {job["id"]: self._sizes.get(job["id"]) or job["total-progress"] for job in jobs}
        done, total = (sum(job[f"{name}-progress"] for job in jobs) for name in ("current", "total"))
        now, left = time.monotonic(), total - done
        if done < sum(self._sizes.values()):  # the first pass
            self._least, self._since, self._done = math.inf, now, done
        elif left < self._least:
            self._least, self._since, self._done = left, now, done
        elif now > self._since + PERIOD and done > self._done:  # otherwise, the target hangs
            if self._speed == math.inf:
                await self._activity.warn("the VM writes faster than its disks are copied, so its writes are throttled")
            self._speed = max(_SLOWEST, min(self._speed, (done - self._done) / (now - self._since)) / 2)
            self._least, self._since, self._done = left, now, done
            (self._instance.folder / _SLOWED).touch()
            await _limit_writes(self._instance, int(self._speed))
        return bool(left <= _FEW)


async def restore_speed(instance: Instance) -> bool:
    """Let a guest write at full speed again, and return True if it was slowed. Raises QemuGone."""
    if was_slowed := (instance.folder / _SLOWED).exists():
        await _limit_writes(instance, 0)
        (instance.folder / _SLOWED).unlink()
    return was_slowed


async def _limit_writes(instance: Instance, speed: int) -> None:
    """Limit the bytes per second of each disk; 0 for no limit."""
    limits = dict.fromkeys(("bps", "bps_rd", "iops", "iops_rd", "iops_wr"), 0) | {"bps_wr": speed}
    for key in filter(DISK_KEY.fullmatch, read_keys(instance.text)):
        device = f"disk-{key}/virtio-backend" if key.startswith("virtio") else f"disk-{key}"
        await instance.attempt("block_set_io_throttle", {"id": device, **limits})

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
_THROTTLED_MARKER = "slowed"  # a file in QEMU's directory, so that a restarted service can lift the limit too
_SMALL_REST = 32 << 20  # bytes that may be left to copy when the mirrors are finished
_MIN_SPEED = 4 << 10  # bytes per second


class Pacer:
    """Watches the mirror jobs of one copy, and throttles the guest's writes if the jobs do not catch up."""

    def __init__(self, instance: Instance, activity: Activity) -> None:
        self._instance = instance
        self._activity = activity
        self._first_pass_sizes: dict[str, int] = {}  # job ID -> the bytes that the job had to copy at first
        self._write_limit = math.inf  # bytes per second

        # A new period starts whenever the rest shrinks, or the limit is lowered.
        self._period_start = time.monotonic()
        self._done_at_start = 0  # bytes
        self._left_at_start = math.inf  # bytes

    async def follow(self, jobs: list[dict[str, Any]]) -> bool:
        """Throttle the guest if necessary, and return True if little is left to copy.

        A job's status does not tell that, because a mirror that was ready may have fallen behind again.

        jobs: QEMU's answer to `query-jobs`.
        """
        self._first_pass_sizes = {
            job["id"]: self._first_pass_sizes.get(job["id"]) or job["total-progress"] for job in jobs
        }
        done = sum(job["current-progress"] for job in jobs)
        total = sum(job["total-progress"] for job in jobs)
        left = total - done
        now = time.monotonic()

        is_first_pass = done < sum(self._first_pass_sizes.values())
        is_period_over = now > self._period_start + PERIOD
        has_progressed = done > self._done_at_start  # otherwise the target hangs, and throttling would not help
        if is_first_pass:
            self._start_period(now, done, math.inf)
        elif left < self._left_at_start:
            self._start_period(now, done, left)
        elif is_period_over and has_progressed:
            copy_speed = (done - self._done_at_start) / (now - self._period_start)
            if self._write_limit == math.inf:
                await self._activity.warn("the VM writes faster than its disks are copied, so its writes are throttled")
            self._write_limit = max(_MIN_SPEED, min(self._write_limit, copy_speed) / 2)
            self._start_period(now, done, left)
            (self._instance.folder / _THROTTLED_MARKER).touch()
            await _limit_writes(self._instance, int(self._write_limit))
        return bool(left <= _SMALL_REST)

    def _start_period(self, now: float, done: int, left: float) -> None:
        self._period_start = now
        self._done_at_start = done
        self._left_at_start = left


async def restore_speed(instance: Instance) -> bool:
    """Let a guest write at full speed again, and return True if it was throttled. Raises QemuGone."""
    marker = instance.folder / _THROTTLED_MARKER
    if not marker.exists():
        return False
    await _limit_writes(instance, 0)
    marker.unlink()
    return True


async def _limit_writes(instance: Instance, speed: int) -> None:
    """Limit the writes to each disk to `speed` bytes per second; 0 for no limit."""
    limits = dict.fromkeys(("bps", "bps_rd", "iops", "iops_rd", "iops_wr"), 0) | {"bps_wr": speed}
    for key in read_keys(instance.text):
        if not DISK_KEY.fullmatch(key):
            continue
        device = f"disk-{key}/virtio-backend" if key.startswith("virtio") else f"disk-{key}"
        await instance.attempt("block_set_io_throttle", {"id": device, **limits})

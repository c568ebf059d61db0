"""Notices that clusterd-mount has stopped on this host.

The daemon's view of the mounts may be outdated, because its sandbox does not follow the host's in every container. That
view therefore only tells whether this host uses the mount. Whether the mount works follows from its connection.
"""

from __future__ import annotations

from collections.abc import Callable

from clusterd.host import mount_table

GRACE_PERIOD = 10.0
"""Seconds for which clusterd-mount may be absent, as it is during a boot or a restart."""


class MountCheck:
    """Tells whether this host's mount has been absent for longer than GRACE_PERIOD.

    is_connected: returns True if clusterd-mount is connected to this daemon.
    """

    def __init__(self, is_connected: Callable[[], bool]) -> None:
        self._is_connected = is_connected
        self._absent_since: float | None = None

    def is_overdue(self, now: float) -> bool:
        """Return True if no call within the last GRACE_PERIOD has found clusterd-mount connected.

        now: seconds on a monotonic clock.
        """
        if self._is_connected():
            self._absent_since = None
            return False
        if self._absent_since is None:
            self._absent_since = now
        return now - self._absent_since >= GRACE_PERIOD


def is_mount_used() -> bool:
    """Return True if clusterd-mount has left its floor or a dead tree at /etc/pve. This call blocks. Raises OSError."""
    topmost = mount_table.list_types(mount_table.DEFAULT_MOUNT)[-1:]
    return topmost in ([mount_table.FLOOR], [mount_table.TREE])

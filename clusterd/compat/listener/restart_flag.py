"""Manages the flag file that signals to Proxmox VE that clusterd-compat, the replacement for pmxcfs, is restarting.

While the file exists, Proxmox VE's programs retry their requests for up to 10 seconds. Without the file, they fail at
once. pmxcfs uses the file in the same way: it creates the file when it stops, and removes it once it has started.
"""

from __future__ import annotations

import contextlib
import grp
import os
from pathlib import Path

from clusterd.host import proxmox

_FLAG = Path("/run/pve-cluster/cfs-restart-flag")


def create() -> None:
    """Create the restart flag file, and make it readable by Proxmox VE's web service. Ignore errors."""
    with contextlib.suppress(OSError):
        _FLAG.parent.mkdir(exist_ok=True)
        _FLAG.touch()
        _FLAG.chmod(0o440)
        with contextlib.suppress(KeyError):
            os.chown(_FLAG, 0, grp.getgrnam(proxmox.GROUP).gr_gid)


def remove() -> None:
    with contextlib.suppress(OSError):
        _FLAG.unlink()

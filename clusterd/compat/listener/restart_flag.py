"""Manages the flag file that signals to Proxmox VE that clusterd-compat, which replaces pmxcfs, is restarting.

While the file exists, Proxmox VE's programs repeat their requests for up to 10 seconds. Without it, they fail at once.
pmxcfs does the same: it creates the file when it stops, and removes it when it has started.
"""

from __future__ import annotations

import contextlib
import grp
import os
from pathlib import Path

from clusterd.host import proxmox

_FLAG = Path("/run/pve-cluster/cfs-restart-flag")


def create() -> None:
    """Create the file if possible, readable for Proxmox VE's web service."""
    with contextlib.suppress(OSError):
        _FLAG.parent.mkdir(exist_ok=True)
        _FLAG.touch()
        _FLAG.chmod(0o440)
        with contextlib.suppress(KeyError):
            os.chown(_FLAG, 0, grp.getgrnam(proxmox.GROUP).gr_gid)


def remove() -> None:
    with contextlib.suppress(OSError):
        _FLAG.unlink()

"""Adapts clusterd's defaults to a host on which pveproxy, the web server of Proxmox VE, is installed.

pveproxy always listens on clusterd's usual TCP port, and reads /etc/pve as an unprivileged user. The defaults change as
soon as pveproxy is installed, even if it is not running. Otherwise, clusterd-web could start first at boot and take
pveproxy's port.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

from clusterd.config.defaults import WEB_PORT

GROUP: Final = "www-data"
"""The group of pveproxy. As with pmxcfs, it may read all files that are not private."""
OTHER_WEB_PORT: Final = 8008
"""The TCP port of clusterd-web beside pveproxy."""
_FOLDERS = ("/usr/bin", "/usr/local/sbin")  # from the package, and from the sources


def is_installed() -> bool:
    return any(Path(folder, "pveproxy").exists() for folder in _FOLDERS)


def web_port() -> int:
    """Return the TCP port of clusterd-web on this host."""
    return OTHER_WEB_PORT if is_installed() else WEB_PORT

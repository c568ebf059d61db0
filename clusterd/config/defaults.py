"""Defines the default paths of clusterd's files and the port of its web service.

The defaults for the local socket and the links are in clusterd/control/codes.py and transport/ids.py. This module
imports no other part of clusterd, because every command loads it.
"""

from __future__ import annotations

from typing import Final

CONFIG_FILE: Final = "/etc/clusterd/corosync.conf"
STATE_DIRECTORY: Final = "/var/lib/clusterd"
WEB_PORT: Final = 8006
FORMING = 0.240
"""Maximum number of seconds that the remaining nodes need to agree, pass the commit token and recover."""

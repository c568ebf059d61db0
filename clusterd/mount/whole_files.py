"""Names the files that are stored whole or not at all, even if a shell redirection writes them in several parts.

clusterd acts on each version of these files, and a part of one can be valid. For example, the first half of a guest's
configuration lacks its disks, and SSH keys that are missing for a moment are withdrawn from all hosts.
"""

from __future__ import annotations

import re

from clusterd import paths

_FILES = {
    paths.CONFIGURATION,
    paths.RESERVED_IDS,
    paths.JOIN_PASSWORD,
    paths.OLD_JOIN_FAILURES,
    paths.KNOWN_HOSTS,
    paths.AUTHORIZED_KEYS,
    paths.RENAMING,
}
_FOLDERS = (
    f"{paths.HA_FOLDER}/",
    f"{paths.FIREWALL_FOLDER}/",
    f"{paths.WEB_FOLDER}/",
    f"{paths.STORAGE_SECRETS}/",
    f"{paths.GUEST_PASSWORDS}/",
    f"{paths.JOIN_TOKENS}/",
    f"{paths.JOINING_FOLDER}/",
    f"{paths.LEAVING_FOLDER}/",
    f"{paths.LEASES}/",
)
_PATTERN = re.compile(
    r"(priv/|nodes/[^/]+/)?[^/]+\.(cfg|fw|key|pem|pub)"  # settings, users, keys and certificates
    r"|nodes/[^/]+/(config|maintenance|sleep|ssh_known_hosts|(qemu-server|lxc|openvz)/\d+\.conf)"
)


def must_stay_whole(path: str) -> bool:
    """Return True if no reader may ever see a part of what a program writes to this path of the tree."""
    return path in _FILES or path.startswith(_FOLDERS) or _PATTERN.fullmatch(path) is not None

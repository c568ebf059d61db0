"""Defines paths in the tree, mainly those where Proxmox VE's programs expect certificates."""

from __future__ import annotations

CONFIGURATION = "corosync.conf"
AUTHORITY, AUTHORITY_KEY = "pve-root-ca.pem", "priv/pve-root-ca.key"

JOINING_FOLDER = "priv/joining"
LEAVING_FOLDER = "priv/leaving"
"""Contains a JSON file NAME with {"node", "by"} for each leaving node.

Another member uses the file to log the departure, because a leaving node's own log entries are lost.
"""

RENAMING = "priv/renaming"
"""Path of a file that exists while a node is being renamed. It contains the old and the new name, one per line.

While the file exists, neither name may be treated as the name of a removed node.
"""


def certificate_path(node: str) -> str:
    return f"nodes/{node}/pve-ssl.pem"


def key_path(node: str) -> str:
    return f"nodes/{node}/pve-ssl.key"


def own_certificate_path(node: str) -> str:
    """Return the path of the certificate that an administrator has obtained for a node, followed by its chain."""
    return f"nodes/{node}/pveproxy-ssl.pem"


def own_key_path(node: str) -> str:
    return f"nodes/{node}/pveproxy-ssl.key"

"""Defines the paths in the tree that clusterd's programs use. Most are those that Proxmox VE expects."""

from __future__ import annotations

NODES_FOLDER, PRIVATE_FOLDER, HA_FOLDER = "nodes", "priv", "ha"
CONFIGURATION = "corosync.conf"
DATACENTER, STORAGES, REPLICATION_JOBS = "datacenter.cfg", "storage.cfg", "replication.cfg"
BACKUP_JOBS, PROXMOX_USERS, RESERVED_IDS = "jobs.cfg", "user.cfg", "reserved-ids"
PROTECTED_GUESTS, HELD_GUESTS = "ha/guests", "ha/held"
LOCKS, LEASES = "priv/lock", "priv/lease"
"""The store enforces rules for these two directories (cfs/tree/locks.py, cfs/tree/leases.py)."""

JOIN_PASSWORD, JOIN_TOKENS = "priv/join-password", "priv/join-token"
OLD_JOIN_FAILURES = "priv/join-failures"
"""The file in which older versions count wrong passwords."""
WEB_FOLDER = "priv/web"
WEB_USERS, API_TOKENS = f"{WEB_FOLDER}/users", f"{WEB_FOLDER}/tokens"
SESSION_SALT = f"{WEB_FOLDER}/session-salt"
"""Random bytes on which the signatures of session tickets depend."""
PROXMOX_TOKENS = "priv/token.cfg"
KNOWN_HOSTS, AUTHORIZED_KEYS = "priv/known_hosts", "priv/authorized_keys"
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


def node_folder(node: str) -> str:
    return f"{NODES_FOLDER}/{node}"


def node_of(path: str) -> str:
    """Return the name of the node whose folder is or contains `path`, or "" if there is none."""
    return path.split("/")[1] if path.startswith(f"{NODES_FOLDER}/") else ""


def guests_folder(node: str) -> str:
    return f"{node_folder(node)}/qemu-server"


def node_config_path(node: str) -> str:
    return f"{node_folder(node)}/config"


def host_keys_path(node: str) -> str:
    return f"{node_folder(node)}/ssh_known_hosts"


def certificate_path(node: str) -> str:
    return f"{node_folder(node)}/pve-ssl.pem"


def key_path(node: str) -> str:
    return f"{node_folder(node)}/pve-ssl.key"


def own_certificate_path(node: str) -> str:
    """Return the path of a node's custom certificate, which an administrator provides together with its CA chain."""
    return f"{node_folder(node)}/pveproxy-ssl.pem"


def own_key_path(node: str) -> str:
    return f"{node_folder(node)}/pveproxy-ssl.key"


def hold_path(vmid: int | str) -> str:
    """Return the path of the file that keeps a restored guest from starting (config/held_guests.py)."""
    return f"{HELD_GUESTS}/{vmid}"

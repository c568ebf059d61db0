"""Defines the paths in the tree that clusterd's programs use. Most are those that Proxmox VE expects."""

from __future__ import annotations

NODES_FOLDER, PRIVATE_FOLDER, HA_FOLDER, FIREWALL_FOLDER = "nodes", "priv", "ha", "firewall"
CONFIGURATION = "corosync.conf"
DATACENTER, STORAGES, REPLICATION_JOBS = "datacenter.cfg", "storage.cfg", "replication.cfg"
BACKUP_JOBS, PROXMOX_USERS, RESERVED_IDS = "jobs.cfg", "user.cfg", "reserved-ids"
HA_GUESTS, HELD_GUESTS, AWAY_GUESTS = "ha/guests", "ha/held", "ha/away"
AFFINITY_RULES, BACKUP_PLANS = "ha/placement", "ha/backups"
SUSPENDED_HA = "ha/unprotected"
HA_PAUSE, STORAGE_SECRETS = "ha/maintenance", "priv/storage"
GUEST_PASSWORDS = "priv/cipassword"
LOCKS, LEASES = "priv/lock", "priv/lease"
"""The store enforces rules for these two directories (cfs/tree/locks.py, cfs/tree/leases.py)."""

JOIN_PASSWORD, JOIN_TOKENS = "priv/join-password", "priv/join-token"
OLD_JOIN_FAILURES = "priv/join-failures"
"""An obsolete file with counts of wrong passwords. Old stores and backups may still contain it."""
WEB_FOLDER = "priv/web"
WEB_USERS, API_TOKENS = f"{WEB_FOLDER}/users", f"{WEB_FOLDER}/tokens"
ADMIN_SALT = f"{WEB_FOLDER}/admin-salt"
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


def maintenance_path(node: str) -> str:
    """Return the path of the file that exists while a node is in maintenance, and keeps guests away from it."""
    return f"{node_folder(node)}/maintenance"


def sleep_path(node: str) -> str:
    """Return the path of the file that keeps guests away from a node from the start of `node sleep` until it is awake.

    The file contains the id of the boot in which the node was put to sleep.
    """
    return f"{node_folder(node)}/sleep"


def moving_lease(node: int) -> str:
    """Return the name of the lease that a command holds while it moves a node's guests away or back."""
    return f"clusterd-maintenance-{node}"


def closing_paths(node: str) -> tuple[str, ...]:
    """Return the files that must be absent in every transaction that gives a node a guest."""
    return maintenance_path(node), sleep_path(node)


def is_planned_work(path: str) -> bool:
    """Return True for the files that record maintenance or sleep. They are valid only at the time of that work."""
    return path in (HA_PAUSE, *closing_paths(node_of(path))) or path.startswith(f"{AWAY_GUESTS}/")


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


def rule_path(vmid: int) -> str:
    return f"{AFFINITY_RULES}/{vmid}"


def backup_plan_path(vmid: int) -> str:
    return f"{BACKUP_PLANS}/{vmid}"


def away_path(vmid: int) -> str:
    """Return the path of the file that says where a guest belongs after maintenance (guests/cluster/homes.py)."""
    return f"{AWAY_GUESTS}/{vmid}"


def guest_password_path(vmid: int) -> str:
    """Return the path of a VM's password for cloud-init (guests/config/password.py)."""
    return f"{GUEST_PASSWORDS}/{vmid}"


def firewall_path(vmid: int) -> str:
    """Return the path of a guest's rules for Proxmox VE's firewall."""
    return f"{FIREWALL_FOLDER}/{vmid}.fw"

"""Decides which cmap keys programs may set or delete.

Corosync lets programs change a setting on a single node, until corosync restarts. In clusterd, the configuration is
always the same on all nodes, so its keys are read-only. `clusterctl config set` changes them on all nodes.
"""

from __future__ import annotations

CANCEL_WAIT = "quorum.cancel_wait_for_all"
"""Programs set this key to 1 to let the cluster continue without the nodes that it waits for."""
_CONFIGURED = ("logging.", "nodelist.", "quorum.", "store.", "system.", "totem.", "web.")
_REPORTED = ("config.", "internal_configuration.", "runtime.", "uidgid.config.")
PROCESS_KEYS = "resources.process."
"""The keys of libsam. Every admitted program may set them. Other keys can admit users, or name commands."""
_SETTABLE = (CANCEL_WAIT, "quorum.device.")


def is_configured(key: str) -> bool:
    """Return True if corosync.conf determines this key."""
    return key.startswith(_CONFIGURED) and not key.startswith(_SETTABLE)


def is_read_only(key: str) -> bool:
    """Return True if only clusterd may set this key."""
    return is_configured(key) or key.startswith(_REPORTED)

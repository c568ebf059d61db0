"""Finds nodes that another program, such as Proxmox VE's join wizard or pcs, has added to corosync.conf.

Such a node has no `identity` (its public key), because that setting is specific to clusterd. Without one, anyone with
the cluster key could impersonate the node, so it cannot become a member. `clusterctl join` avoids this by transferring
the new host's identity securely.
"""

from __future__ import annotations

from clusterd.config.amend import last_value
from clusterd.config.draft import ConfigDraft
from clusterd.config.parser import ConfigError, Section
from clusterd.config.schema import ClusterConfig, NodeSelector, load_config


def nodes_without_identity(text: bytes, active: ClusterConfig) -> list[str]:
    """Return the names of the nodes in `text` that are not configured yet and have no identity."""
    try:
        return [last_value(section, "name") for section in _sections(ConfigDraft(text), active)]
    except ConfigError:
        return []


def differs_otherwise(text: bytes, active: ClusterConfig) -> bool:
    """Return True if `text` differs from the active configuration by more than new nodes without an identity.

    Comments and the config_version are ignored.
    """
    draft = ConfigDraft(text)
    while found := _sections(draft, active):
        draft.remove(found[0])
    try:
        changed = load_config(draft.text, NodeSelector(id=active.me)).flat.items() ^ active.flat.items()
    except ConfigError:
        return True
    return any(key != "totem.config_version" for key, _ in changed)


def _sections(draft: ConfigDraft, active: ClusterConfig) -> list[Section]:
    known = {node.name for node in active.transport.nodes.values()}
    return [
        section
        for section in draft.sections("nodelist", "node")
        if (name := last_value(section, "name")) and name not in known and not last_value(section, "identity")
    ]

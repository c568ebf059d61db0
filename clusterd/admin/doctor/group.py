"""Reports which rights the group in corosync.conf's `uidgid` section has lost since version 0.3.0."""

from __future__ import annotations

from clusterd.admin.doctor.node_facts import NodeFacts
from clusterd.admin.doctor.result import Result, ok
from clusterd.text import printable


def rights(facts: NodeFacts) -> Result | None:
    """Describe the rights of the group in the `uidgid` section. The finding is informational, never a warning."""
    from clusterd.config.parser import Problems, parse

    sections = parse((facts.active_text or "").encode(), Problems()).named("uidgid")
    groups = [key.value for section in sections for key in section.keys if key.name == "gid"]
    if not groups:
        return None
    text = (
        f"members of {printable(' or '.join(groups))} may change ordinary files and use locks. They can no longer "
        "change the cluster's configuration, guests, storages or Proxmox VE's files, nor read the keys of nodes"
    )
    return ok(text, "They need sudo for that, or an API token with the role admin")

"""Checks that the cluster's files do not control who may log in to this host as root."""

from __future__ import annotations

from clusterd.admin.doctor.node_facts import NodeFacts
from clusterd.admin.doctor.result import Result, ok, skipped, warning


def root_keys(facts: NodeFacts) -> Result:
    """Warn if SSH key files are symbolic links into the cluster's file tree.

    In version 0.3, `updatecerts --ssh` created such links.
    """
    from clusterd.admin.access import ssh_host

    if not facts.is_host:
        return skipped("only checked for the host's own daemon")
    try:
        links = ssh_host.find_old_links()
    except PermissionError:
        return skipped("only root can see root's SSH keys")
    if links:
        text = f"{links[-1]} is a link into the cluster's files: the cluster's administrators can become root here"
        return warning(text, "To replace it with a copy, run: clusterctl updatecerts --ssh")
    return ok("clusterd has not linked root's keys to the cluster's files")

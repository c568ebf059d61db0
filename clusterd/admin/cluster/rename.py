"""Renames the cluster."""

from __future__ import annotations

from functools import partial

from clusterd.admin.cluster import discovery
from clusterd.admin.shared.config_change import ChangeReport, apply_change
from clusterd.client import Client
from clusterd.config import amend
from clusterd.jobs.config_edit import Reconfigured


def rename_cluster(client: Client, new: str, *, dry_run: bool, report: ChangeReport) -> Reconfigured:
    """Rename the cluster, and warn if a cluster nearby has the same name. Raises the errors of `apply_change`."""
    nodes = client.nodes()["nodes"]
    links = [address for node in nodes if node["local"] for address in node["addresses"]]
    same = discovery.warn_of_same_name(new, links, [address for node in nodes for address in node["addresses"]])
    report.warn(same)
    edit = partial(amend.set_totem, key="cluster_name", text=new)
    result = apply_change(client, edit, dry_run, report, f"the cluster was renamed to {new}")
    return {**result, "warnings": [*filter(None, [same]), *result["warnings"]]}

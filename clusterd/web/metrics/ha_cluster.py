"""The metrics of ha_cluster_exporter, which dashboards for corosync and Pacemaker use.

Source: doc/metrics.md in the repository ClusterLabs/ha_cluster_exporter. clusterd manages no resources, so only the
metrics of corosync and the list of nodes exist here.
"""

from __future__ import annotations

from collections import defaultdict

from clusterd.control.responses.status import Links, Status
from clusterd.web.metrics.exposition import Metric, gauge


def ha_cluster_metrics(status: Status, links: Links) -> list[Metric]:
    return [*_corosync(status), *_rings(status, links), _pacemaker_nodes(status)]


def _corosync(status: Status) -> list[Metric]:
    quorum = status["quorum"]
    votes = gauge("ha_cluster_corosync_quorum_votes", "Cluster quorum votes, one sample for each type.")
    votes.add(quorum["votes"]["expected"], type="expected_votes")
    votes.add(quorum["votes"]["highest"], type="highest_expected")
    votes.add(quorum["votes"]["total"], type="total_votes")
    votes.add(quorum["votes"]["quorum"], type="quorum")
    members = gauge("ha_cluster_corosync_member_votes", "Votes of each member.")
    for node in status["nodes"]:
        if node["online"]:
            local = "true" if node["local"] else "false"
            members.add(node["votes"], node_id=node["id"], node=node["name"], local=local)
    return [
        gauge("ha_cluster_corosync_quorate", "1 if the cluster is quorate.", quorum["quorate"]),
        votes,
        members,
    ]


def _rings(status: Status, links: Links) -> list[Metric]:
    """Return this node's links. As in `corosync-cfgtool`, a link is faulty if a member cannot be reached on it."""
    faulty = defaultdict[int, bool](bool)
    addresses: dict[int, str] = {}
    members = set(status["quorum"]["members"])
    for row in links["links"]:
        if row["state"] != "disabled":
            addresses.setdefault(row["link"], row["local"].rpartition(":")[0])
            faulty[row["link"]] |= row["peer"] in members and row["state"] != "up"
    rings = gauge("ha_cluster_corosync_rings", "1 if the link works, 0 if it is faulty.")
    ids = {"ring_id": status["ring"]["id"] or "", "node_id": status["node"]["id"]}
    for link, address in sorted(addresses.items()):
        rings.add(not faulty[link], **ids, number=link, address=address)
    return [rings, gauge("ha_cluster_corosync_ring_errors", "Number of faulty links.", sum(faulty.values()))]


def _pacemaker_nodes(status: Status) -> Metric:
    """Return the metric of Pacemaker node states.

    SUSE's dashboard needs a designated controller (DC), so the member with the lowest id is reported as the DC.
    """
    nodes = gauge("ha_cluster_pacemaker_nodes", "1 if the node has the status in the label.")
    first = min(status["quorum"]["members"], default=None)
    for node in status["nodes"]:
        for name, applies in (("online", node["online"]), ("dc", node["id"] == first)):
            nodes.add(applies, node=node["name"], type="member", status=name)
    return nodes

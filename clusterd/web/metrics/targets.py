"""Lists all nodes for Prometheus' HTTP service discovery, so that Prometheus monitors new nodes automatically.

Source: prometheus.io/docs/prometheus/latest/http_sd
"""

from __future__ import annotations

from typing import TypedDict

from clusterd.config.defaults import WEB_PORT
from clusterd.control.responses.status import Node, Status


class TargetGroup(TypedDict):
    targets: list[str]
    labels: dict[str, str]


def list_targets(status: Status, host: str, port: int | None) -> list[TargetGroup]:
    """Return a target group for each node, with the labels `cluster` and `instance` (the node's name).

    Prometheus may be unable to reach the cluster's networks. Each node is therefore listed with the same kind of
    address that Prometheus used to reach this node.

    host: this node's name or address in the request. If it has a domain, the other nodes' names get that domain too.
    port: the port in the request; None for the default.
    """
    own = next((node for node in status["nodes"] if node["local"]), None)
    return [
        {
            "targets": [f"{_bracketed(_address(node, own, host))}:{port or WEB_PORT}"],
            "labels": {"cluster": status["cluster"]["name"], "instance": node["name"]},
        }
        for node in status["nodes"]
    ]


def _address(node: Node, own: Node | None, host: str) -> str:
    if own is None or node["id"] == own["id"]:
        return host
    if host in own["addresses"]:
        link = own["addresses"].index(host)
        if link < len(node["addresses"]):
            return node["addresses"][link]
    name, dot, domain = host.partition(".")
    if name.lower() == own["name"].partition(".")[0].lower():
        return node["name"].partition(".")[0] + dot + domain
    return node["addresses"][0] if node["addresses"] else node["name"]


def _bracketed(host: str) -> str:
    return f"[{host}]" if ":" in host else host

"""Describes the cluster in the format of Proxmox VE's API, for programs that monitor Proxmox VE.

Source: pve-manager, PVE/API2/Cluster.pm and PVE/API2Tools.pm. The usage of guests is known only if a program such as
clusterd-guests or pvestatd reports it. Otherwise their status is `unknown`.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

from clusterd.control.responses.device import QuorumDevice
from clusterd.control.responses.status import Metric, Status

Row = dict[str, Any]

_NODE = {"uptime": 0, "maxcpu": 4, "cpu": 5, "maxmem": 7, "mem": 8, "maxdisk": 11, "disk": 12}
_GUEST = {"uptime": 0, "maxcpu": 5, "cpu": 6, "maxmem": 7, "mem": 8, "maxdisk": 9, "disk": 10}
_GUEST |= {"netin": 11, "netout": 12, "diskread": 13, "diskwrite": 14}
"""Field of the API -> column in a line of metrics."""
_NODE_KEYS, _GUEST_KEYS = ("pve-node-9.0/", "pve2-node/"), ("pve-vm-9.0/", "pve2.3-vm/")
"""Names of metrics, from the newest version of Proxmox VE to the oldest."""
_ALGORITHMS = {"ffsplit": "Fifty-Fifty split", "lms": "LMS"}
_STATES = {"connected": "Connected", "connecting": "Connecting", "refused": "Connect failed"}


def version(status: Status) -> Row:
    number = status["node"]["version"]
    return {"version": number, "release": ".".join(number.split(".")[:2]), "repoid": ""}


def cluster_status(status: Status) -> list[Row]:
    """Return a row for the cluster, followed by a row for each node. A standalone host has only its node row."""
    cluster, alone = status["cluster"], status["cluster"]["standalone"]
    whole = {
        "type": "cluster",
        "id": "cluster",
        "name": cluster["name"],
        "version": cluster["config_version"],
        "nodes": len(status["nodes"]),
        "quorate": int(status["quorum"]["quorate"]),
    }
    nodes = [
        {
            "type": "node",
            "id": f"node/{node['name']}",
            "name": node["name"],
            "nodeid": 0 if alone else node["id"],
            "ip": next(iter(node["addresses"]), None),
            "local": int(node["local"]),
            "online": int(node["online"]),
            "level": "",
        }
        for node in status["nodes"]
    ]
    return nodes if alone else [whole, *nodes]


def quorum_device(device: QuorumDevice | None) -> Row:
    """Return the quorum device as corosync-qdevice reports it, or an empty object if no arbiter is configured."""
    if device is None or device["state"] == "off":
        return {}
    chosen = device["tie_breaker"]
    return {
        "Model": "Net",
        "QNetd host": f"{device['host']}:{device['port']}",
        "Algorithm": _ALGORITHMS.get(device["algorithm"], device["algorithm"]),
        "Tie-breaker": f"Node with {chosen} node ID"
        if chosen in ("lowest", "highest")
        else f"Node with node ID {chosen}",
        "State": _STATES[device["state"]],
    }


def resources(status: Status, metrics: list[Metric], vmlist: str) -> list[Row]:
    """Return the guests and nodes with their usage.

    metrics: the newest lines of all nodes.
    vmlist:  the text of the special file `.vmlist`.
    """
    in_order = sorted(metrics, key=lambda row: row["time"])  # a guest's former node keeps its last line for a while
    lines = {row["key"]: row["text"].split(":") for row in in_order}
    guests = json.loads(vmlist).get("ids", {})
    return [
        *(_guest(int(number), guest, _newest(lines, _GUEST_KEYS, number)) for number, guest in guests.items()),
        *(_node(node["name"], node["online"], _newest(lines, _NODE_KEYS, node["name"])) for node in status["nodes"]),
    ]


def _node(name: str, online: bool, line: list[str]) -> Row:
    row = {"id": f"node/{name}", "type": "node", "node": name, "status": "online" if online else "offline", "level": ""}
    return {**row, **(_numbers(line, _NODE) if online else {})}


def _guest(number: int, guest: Mapping[str, Any], line: list[str]) -> Row:
    row = {"id": f"{guest['type']}/{number}", "type": guest["type"], "vmid": number, "node": guest["node"]}
    if len(line) < 4:
        return {**row, "status": "unknown"}
    return {**row, "name": line[1], "status": line[2], "template": int(line[3] == "1"), **_numbers(line, _GUEST)}


def _newest(lines: Mapping[str, list[str]], prefixes: tuple[str, ...], name: str) -> list[str]:
    return next((lines[prefix + name] for prefix in prefixes if prefix + name in lines), [])


def _numbers(line: list[str], columns: Mapping[str, int]) -> Row:
    """Parse the numeric columns of a metrics line. Skip unknown values, which are written as `U`."""
    found: Row = {}
    for field, column in columns.items():
        text = line[column] if column < len(line) else ""
        if text.replace(".", "", 1).isdecimal():
            found[field] = float(text) if "." in text else int(text)
    return found

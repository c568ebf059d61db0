"""Formats the arbiter's status (clusterd/qnetd/status.py) as readable text.

This module does not use a table library, because none is installed on the arbiter's host.
"""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Mapping, Sequence
from typing import Any

from clusterd.text import label_list
from quorum.device.status import EXPLANATIONS
from transport.witness import Reason

_HEAD = ("Node", "Address", "Since", "Together with", "Vote")
_WITHOUT_DISK = (
    "Until the disk works again, the arbiter cannot vote for a partition with only half of a cluster's nodes.\n"
    "Free some disk space, or check the kernel log.\n"
    "If the file system was remounted, run: systemctl restart clusterd-qnetd"
)


def render(answer: Mapping[str, Any]) -> str:
    parts = ["\n".join(_cluster(cluster, answer["time"])) for cluster in answer["clusters"]]
    if error := answer["disk_error"]:
        parts.insert(0, f"{_bold(f'This arbiter cannot write to its disk: {error}')}\n{_WITHOUT_DISK}")
    return "\n\n".join(parts) or "No cluster uses this arbiter yet. To set one up, run: clusterd-qnetd invite"


def _cluster(cluster: Mapping[str, Any], now: float) -> list[str]:
    nodes = cluster["nodes"]
    lines = [_bold(f"Cluster {cluster['name']}: {_verdict(cluster)}")]
    if cluster["waiting_until"]:
        lines.append(f"Decides in:  {max(0.0, cluster['waiting_until'] - now):.0f} s at the latest")
    if cluster["disk_error"]:
        lines.append(f"Disk error:  {cluster['disk_error']}")
    if cluster["algorithm"]:
        lines.append(f"Algorithm:   {cluster['algorithm']}, tie-breaker {cluster['tie_breaker']}")
    if cluster["holders"] and not any(map(_is_majority, nodes)):
        lines.append(f"Record:      the newest writes are on {_ids(cluster['holders'])}")
    return lines + _table([_HEAD, *map(_node, nodes)]) if nodes else lines


def _verdict(cluster: Mapping[str, Any]) -> str:
    """Describe which nodes have the arbiter's vote."""
    if not cluster["nodes"]:
        return "no node is connected"
    holders = sorted({member for node in cluster["nodes"] if node["vote"] for member in node["members"]})
    return f"{_ids(holders)} {'has' if len(holders) == 1 else 'have'} the vote" if holders else "no node has the vote"


def _is_majority(node: Mapping[str, Any]) -> bool:
    """Return True if the node's partition contains more than half of the configured nodes.

    In that case, the arbiter's record of which nodes have the newest writes is irrelevant.
    """
    return 2 * len(node["members"]) > len(node["configured"])


def _node(node: Mapping[str, Any]) -> tuple[str, ...]:
    others = [str(one) for one in node["members"] if one != node["id"]]
    since = time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(node["since"]))
    return str(node["id"]), node["address"], since, ", ".join(others) or "-", _vote(node)


def _vote(node: Mapping[str, Any]) -> str:
    """Explain why a node has or lacks the arbiter's vote. For a corosync node, state only whether it has the vote."""
    if node["reason"] is None:
        return "has the vote" if node["vote"] else "no vote"
    return EXPLANATIONS[Reason[node["reason"].upper()]]


def _ids(nodes: Sequence[int]) -> str:
    return label_list("node", nodes, len(nodes))


def _table(rows: Sequence[Sequence[str]]) -> list[str]:
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    lines = ["  ".join(map(str.ljust, row, widths)).rstrip() for row in rows]
    return [_bold(lines[0]), *lines[1:]]


def _bold(text: str) -> str:
    return f"\x1b[1m{text}\x1b[0m" if sys.stdout.isatty() and not os.environ.get("NO_COLOR") else text

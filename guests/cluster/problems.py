"""Finds the problems of all guests, for `clusterctl status` and the web interface."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

from clusterd.host.extensions import ProblemSource
from guests.cluster.reports import KEY, Trouble, current_reports

if TYPE_CHECKING:
    from clusterd.control.responses.status import Problem, Status, StatusValue

START_HINT = "systemctl enable --now clusterd-guests"


def find_problems(status: Status, values: list[StatusValue], vmlist: str) -> list[Problem]:
    """Return the problems. There are none in a cluster on which no service for guests runs.

    values: the nodes' reports.
    vmlist: the text of the special file `.vmlist`.
    """
    reports = current_reports(values, status["nodes"], status["time"])
    machines = [(int(vmid), one) for vmid, one in json.loads(vmlist).get("ids", {}).items() if one["type"] == "qemu"]
    found: list[Problem] = []
    for node in status["nodes"] if reports else ():
        name = node["name"]
        own = sorted(vmid for vmid, guest in machines if guest["node"] == name)
        listed = f"guest{'s' * (len(own) > 1)} {', '.join(map(str, own[:10]))}{', ...' * (len(own) > 10)}"
        troubles = reports[name].troubles if name in reports else []
        if own and not node["online"]:
            fix = f"If it is off for good: clusterctl guest take {own[0]} --from {name}"
            troubles = [Trouble("warning", f"{name} is offline and has {listed}", fix)]
        elif own and name not in reports:
            text = f"clusterd-guests is not running on {name}, which has {listed}"
            troubles = [Trouble("warning", text, f"On {name}: {START_HINT}")]
        found += [
            {
                "severity": "error" if one.severity == "error" else "warning",
                "node": node["id"],
                "text": one.text,
                "fix": one.fix or None,
                "check": "guests",
            }
            for one in troubles
        ]
    return found


SOURCE = ProblemSource(KEY, find_problems)

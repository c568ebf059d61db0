"""Finds the problems of all guests, for `clusterctl status` and the web interface."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

from clusterd.host.extensions import ProblemSource
from guests.cluster.reports import KEY, Trouble, current_reports, decode_report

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
            text, since = f"{name} is offline and has {listed}", _offline_since(status, node["id"])
            troubles = [Trouble("warning", text, fix, code="guests_offline", since=since)]
        elif own and name not in reports:
            text = f"clusterd-guests is not running on {name}, which has {listed}"
            since = _last_report(status, values, name)
            troubles = [Trouble("warning", text, f"On {name}: {START_HINT}", code="guests_service_down", since=since)]
        found += [_to_problem(one, node["id"]) for one in troubles]
    return found


def _to_problem(trouble: Trouble, node: int) -> Problem:
    problem: Problem = {
        "severity": "error" if trouble.severity == "error" else "warning",
        "node": node,
        "text": trouble.text,
        "fix": trouble.fix or None,
        "check": "guests",
        "code": trouble.code,
        "since": float(min(max(trouble.since, 0), 1 << 33)),  # a time of which a date can be made
    }
    if trouble.guest:
        problem["guest"] = trouble.guest
    return problem


def _offline_since(status: Status, node: int) -> int:
    times = (one["since"] for one in status.get("problems", ()) if (one["code"], one["node"]) == ("node_offline", node))
    return int(next(times, _started(status)))


def _last_report(status: Status, values: list[StatusValue], name: str) -> int:
    """Return the Unix time of a node's last report; without one, the time since which none has arrived."""
    last = next((decode_report(value["data"]) for value in values if value["node"] == name), None)
    return last.time if last else _started(status)


def _started(status: Status) -> int:
    return round(status["time"] - status["node"]["uptime_s"])


SOURCE = ProblemSource(KEY, find_problems)

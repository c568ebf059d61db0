"""Finds the problems of all guests, for `clusterctl status` and the web interface."""

from __future__ import annotations

from typing import TYPE_CHECKING

from clusterd.control.hints import after_quorum
from clusterd.host.extensions import ProblemSource
from clusterd.paths import MAINTENANCE_WINDOW, UNPROTECTED_GUESTS
from clusterd.text import format_moment, is_asleep, label_list, suggest_waking
from guests.cluster.reports import KEY, Report, Trouble, current_reports, decode_report
from guests.config.guest_file import guest_path, parse_owners
from guests.config.ha_pause import parse_pause
from guests.config.suspended_ha import parse_suspended_ha

if TYPE_CHECKING:
    from clusterd.control.responses.status import Problem, Status, StatusValue

START_HINT = "systemctl enable --now clusterd-guests"
_MAX_EXAMINED = 50  # guests of offline nodes
_FIXED_BY_CHANGES = (
    *("guest_copy_late", "guest_copy_schedule", "guest_copy_target_silent", "guest_disk_error"),
    *("guest_down_with_copy", "guest_moved_by_hand", "guest_stray_copy", "guest_backup_failed"),
)


def list_files(status: Status, vmlist: str) -> list[str]:
    """Return the files about planned work, and those that show who can take over offline guests."""
    offline = {node["name"] for node in status["nodes"] if not node["online"]}
    paths = [guest_path(node, vmid) for vmid, node in sorted(parse_owners(vmlist).items()) if node in offline]
    if not paths:
        return [MAINTENANCE_WINDOW, UNPROTECTED_GUESTS]
    from guests.cluster.recovery_nodes import SHARED_FILES  # too slow to import for every `clusterctl status`

    return [MAINTENANCE_WINDOW, UNPROTECTED_GUESTS, *SHARED_FILES, *paths[:_MAX_EXAMINED]]


def find_problems(status: Status, values: list[StatusValue], files: dict[str, str]) -> list[Problem]:
    """Return the problems with guests, or an empty list if no node runs clusterd-guests.

    values: the status values that contain the nodes' reports.
    files:  path -> text, for the special file `.vmlist` and the paths from `list_files`.
    """
    reports, owners = current_reports(values, status["nodes"], status["time"]), parse_owners(files[".vmlist"])
    found: list[Problem] = []
    if (pause := parse_pause(files.get(MAINTENANCE_WINDOW, ""))).seconds:
        end = format_moment(pause.since + pause.seconds)
        text = f"HA is paused until {end}: HA guests are neither fenced nor restarted"
        fix = after_quorum("clusterctl ha resume", status)
        found.append(_to_problem(Trouble("warning", text, fix, code="maintenance", since=pause.since), None))
    for vmid, grace_period in sorted(parse_suspended_ha(files.get(UNPROTECTED_GUESTS, "")).items()):
        if vmid in owners:
            found.append(_suspended_problem(status, vmid, grace_period, reports.get(owners[vmid])))
    for node in status["nodes"] if reports else ():
        name = node["name"]
        own = sorted(vmid for vmid, owner in owners.items() if owner == name)
        troubles = reports[name].troubles if name in reports else []
        if is_asleep(node):  # its guests were stopped on purpose
            continue
        if own and not node["online"]:
            text, since = f"{name} is offline, and owns {label_list('VM', own)}", _offline_since(status, node["id"])
            fix = _advise(status, name, own, files, reports)
            troubles = [Trouble("warning", text, fix, code="guests_offline", since=since)]
        elif own and name not in reports:
            text = f"clusterd-guests is not running on {name}, which owns {label_list('VM', own)}"
            since = _last_report(status, values, name)
            troubles = [Trouble("warning", text, f"On {name}: {START_HINT}", code="guests_service_down", since=since)]
        for one in troubles:
            fix = after_quorum(one.fix, status) if one.fix and one.code in _FIXED_BY_CHANGES else one.fix
            found.append(_to_problem(one._replace(fix=fix), node["id"]))
    return found


def _suspended_problem(status: Status, vmid: int, grace_period: int, report: Report | None) -> Problem:
    """Return the problem of a guest that version 0.4.0 has left unprotected. report: that of the guest's node."""
    text = f"VM {vmid} is no longer an HA guest: `node sleep` of version 0.4.0 turned its HA off"
    add_to_ha = f"Run `clusterctl ha add {vmid} --grace-period {grace_period}`"
    if report is None or vmid not in report.guests:  # `protect` leaves a stopped guest off
        add_to_ha += f", and `clusterctl guest start {vmid}` if it should run"
    if waking := suggest_waking(status["nodes"]):  # for their votes, or for a replica of its disks
        add_to_ha = f"{waking[0].upper()}{waking[1:]}. {add_to_ha}"
    fix = f"{add_to_ha}. To leave HA off instead, run only `clusterctl ha remove {vmid}`"
    return _to_problem(Trouble("warning", text, after_quorum(fix, status), code="guest_unprotected", guest=vmid), None)


def _advise(status: Status, node: str, guests: list[int], files: dict[str, str], reports: dict[str, Report]) -> str:
    """Return advice on how to recover the guests of an offline node."""
    from guests.cluster.recovery_nodes import advise_repair, find_recovery_nodes

    recovery_nodes = {
        vmid: find_recovery_nodes(vmid, files[path], files, reports)
        for vmid in guests
        if (path := guest_path(node, vmid)) in files
    }
    sentences = []
    repairs = {
        vmid: advise_repair(vmid, files[guest_path(node, vmid)], files, reports)
        for vmid, nodes in recovery_nodes.items()
        if not nodes
    }
    if repair := next(filter(None, repairs.values()), ""):
        sentences.append(f"Bring {node} back, or {repair}")
    if stuck := [vmid for vmid, repair in repairs.items() if not repair]:
        sentences.append(f"Bring {node} back: no other node has the disks of {label_list('VM', stuck)}")
    if free := next((vmid for vmid, nodes in recovery_nodes.items() if nodes), None):
        command = f"clusterctl guest recover {free} --from {node} --to {recovery_nodes[free][0]}"
        sentences.append(after_quorum(f"If {node} is powered off and will not return soon: {command}", status))
    return ". ".join(sentences)


def _to_problem(trouble: Trouble, node: int | None) -> Problem:
    problem: Problem = {
        "severity": "error" if trouble.severity == "error" else "warning",
        "node": node,
        "text": trouble.text,
        "fix": trouble.fix or None,
        "check": "guests",
        "code": trouble.code,
        "since": float(min(max(trouble.since, 0), 1 << 33)),  # within the range of valid dates
    }
    if trouble.guest:
        problem["guest"] = trouble.guest
    return problem


def _offline_since(status: Status, node: int) -> int:
    times = (one["since"] for one in status["problems"] if (one["code"], one["node"]) == ("node_offline", node))
    return int(next(times, _started(status)))


def _last_report(status: Status, values: list[StatusValue], name: str) -> int:
    """Return the Unix time of a node's last report. If there is no report, return this daemon's start time."""
    last = next((decode_report(value["data"]) for value in values if value["node"] == name), None)
    return last.time if last else _started(status)


def _started(status: Status) -> int:
    return round(status["time"] - status["node"]["uptime_s"])


SOURCE = ProblemSource(KEY, list_files, find_problems, "guests.admin.doctor:CHECKS")

"""Finds the problems of all guests, for `clusterctl status` and the web interface."""

from __future__ import annotations

from typing import TYPE_CHECKING

from clusterd.control.hints import after_quorum
from clusterd.host.extensions import ProblemSource
from clusterd.paths import HA_PAUSE, SUSPENDED_HA
from clusterd.text import format_moment, is_asleep, label_list, suggest_waking
from guests.cluster.reports import KEY, Report, Trouble, current_reports, decode_report
from guests.config.guest_file import guest_path, parse_owners
from guests.config.ha_pause import HaPause, parse_pause
from guests.config.suspended_ha import parse_suspended_ha

if TYPE_CHECKING:
    from clusterd.control.responses.status import Node, Problem, Status, StatusValue

START_HINT = "systemctl enable --now clusterd-guests"
_MAX_EXAMINED = 50  # guests of offline nodes
_FIXED_BY_CHANGES = (
    "guest_copy_late",
    "guest_copy_schedule",
    "guest_copy_target_silent",
    "guest_disk_error",
    "guest_down_with_copy",
    "guest_moved_by_hand",
    "guest_qemu_outdated",
    "guest_stray_copy",
    "guest_backup_failed",
    "guest_backup_late",
)
"""The codes of the problems whose fix needs quorum."""


def list_files(status: Status, vmlist: str) -> list[str]:
    """Return the paths that `find_problems` needs: the state of HA, and what decides where guests can be recovered."""
    offline = {node["name"] for node in status["nodes"] if not node["online"]}
    owners = parse_owners(vmlist)
    guest_paths = [guest_path(node, vmid) for vmid, node in sorted(owners.items()) if node in offline]
    if not guest_paths:
        return [HA_PAUSE, SUSPENDED_HA]

    from guests.cluster.recovery_nodes import SHARED_FILES  # too slow to import for every `clusterctl status`

    return [HA_PAUSE, SUSPENDED_HA, *SHARED_FILES, *guest_paths[:_MAX_EXAMINED]]


def find_problems(status: Status, values: list[StatusValue], files: dict[str, str]) -> list[Problem]:
    """Return the problems with guests, or an empty list if no node runs clusterd-guests.

    values: the status values that contain the nodes' reports.
    files:  path -> text, for the special file `.vmlist` and the paths from `list_files`.
    """
    reports = current_reports(values, status["nodes"], status["time"])
    owners = parse_owners(files[".vmlist"])
    problems: list[Problem] = []

    pause = parse_pause(files.get(HA_PAUSE, ""))
    if pause.seconds:
        problems.append(_pause_problem(status, pause))

    suspended = parse_suspended_ha(files.get(SUSPENDED_HA, ""))
    for vmid, grace_period in sorted(suspended.items()):
        if vmid in owners:
            problems.append(_suspended_problem(status, vmid, grace_period, reports.get(owners[vmid])))

    if not reports:
        return problems

    for node in status["nodes"]:
        if is_asleep(node):  # its guests were stopped on purpose
            continue
        vmids = sorted(vmid for vmid, owner in owners.items() if owner == node["name"])
        for trouble in _find_troubles(status, node, vmids, values, files, reports):
            fix = trouble.fix
            if fix and trouble.code in _FIXED_BY_CHANGES:
                fix = after_quorum(fix, status)
            problems.append(_to_problem(trouble._replace(fix=fix), node["id"]))
    return problems


def _find_troubles(
    status: Status,
    node: Node,
    vmids: list[int],
    values: list[StatusValue],
    files: dict[str, str],
    reports: dict[str, Report],
) -> list[Trouble]:
    """Return the problems that a node reports, or the reason why nothing is known about its guests `vmids`."""
    name = node["name"]
    if vmids and not node["online"]:
        text = f"{name} is offline, and owns {label_list('VM', vmids)}"
        since = _offline_since(status, node["id"])
        fix = _advise(status, name, vmids, files, reports)
        return [Trouble("warning", text, fix, code="guests_offline", since=since)]

    if vmids and name not in reports:
        text = f"clusterd-guests is not running on {name}, which owns {label_list('VM', vmids)}"
        since = _last_report(status, values, name)
        return [Trouble("warning", text, f"On {name}: {START_HINT}", code="guests_service_down", since=since)]

    return reports[name].troubles if name in reports else []


def _pause_problem(status: Status, pause: HaPause) -> Problem:
    end = format_moment(pause.since + pause.seconds)
    text = f"HA is paused until {end}: HA guests are neither fenced nor restarted"
    fix = after_quorum("clusterctl ha resume", status)
    return _to_problem(Trouble("warning", text, fix, code="maintenance", since=pause.since), None)


def _suspended_problem(status: Status, vmid: int, grace_period: int, report: Report | None) -> Problem:
    """Return the problem of a guest whose HA version 0.4.0 has turned off.

    report: the report of the guest's node, if it has one.
    """
    text = f"VM {vmid} is no longer an HA guest: `node sleep` of version 0.4.0 turned its HA off"

    add_to_ha = f"Run `clusterctl ha add {vmid} --grace-period {grace_period}`"
    if report is None or vmid not in report.guests:  # `ha add` leaves a stopped guest off
        add_to_ha += f", and `clusterctl guest start {vmid}` if it should run"
    if waking := suggest_waking(status["nodes"]):  # for their votes, or for a replica of its disks
        add_to_ha = f"{waking[0].upper()}{waking[1:]}. {add_to_ha}"
    fix = f"{add_to_ha}. To leave HA off instead, run only `clusterctl ha remove {vmid}`"

    return _to_problem(Trouble("warning", text, after_quorum(fix, status), code="guest_unprotected", guest=vmid), None)


def _advise(status: Status, node: str, vmids: list[int], files: dict[str, str], reports: dict[str, Report]) -> str:
    """Return advice on how to recover the guests of an offline node."""
    from guests.cluster.recovery_nodes import advise_repair, find_recovery_nodes

    targets: dict[int, str] = {}  # VMID -> the best node to recover the guest on
    repairs: list[str] = []
    stranded: list[int] = []
    for vmid in vmids:
        text = files.get(guest_path(node, vmid))
        if text is None:  # only _MAX_EXAMINED files are read
            continue
        if recovery_nodes := find_recovery_nodes(vmid, text, files, reports):
            targets[vmid] = recovery_nodes[0]
        elif repair := advise_repair(vmid, text, files, reports):
            repairs.append(repair)
        else:
            stranded.append(vmid)

    # One repair and one command are enough as examples.
    sentences = []
    if repairs:
        sentences.append(f"Bring {node} back, or {repairs[0]}")
    if stranded:
        sentences.append(f"Bring {node} back: no other node has the disks of {label_list('VM', stranded)}")
    if example := next(iter(targets), None):
        command = f"clusterctl guest recover {example} --from {node} --to {targets[example]}"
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
    """Return the Unix time at which a node went offline. If that is unknown, return this daemon's start time."""
    for problem in status["problems"]:
        if problem["code"] == "node_offline" and problem["node"] == node:
            return int(problem["since"])
    return _daemon_start(status)


def _last_report(status: Status, values: list[StatusValue], name: str) -> int:
    """Return the Unix time of a node's last report. If there is no report, return this daemon's start time."""
    report = next((decode_report(value["data"]) for value in values if value["node"] == name), None)
    return report.time if report else _daemon_start(status)


def _daemon_start(status: Status) -> int:
    return round(status["time"] - status["node"]["uptime_s"])


SOURCE = ProblemSource(KEY, list_files, find_problems, "guests.admin.doctor:CHECKS")

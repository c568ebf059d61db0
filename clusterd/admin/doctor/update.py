"""Reports how an update from version 0.3 affects this host. Each check returns None if it does not apply.

An `ok` result is informational and requires no action. The release notes list all rights that the update removes.
"""

from __future__ import annotations

from contextlib import suppress

from clusterd.admin.doctor.node_facts import NodeFacts
from clusterd.admin.doctor.result import Result, ok, warning
from clusterd.host import daily_backup
from clusterd.text import printable

_OLD = "0.3."


def old_nodes(facts: NodeFacts) -> Result | None:
    """Warn if this node is updated but other nodes still run version 0.3, which grants broader permissions."""
    from clusterd.health.clock_report import read_reports

    if facts.status is None or facts.status["node"]["version"].startswith(_OLD):
        return None
    names = []
    for node in facts.status["nodes"]:
        report = read_reports(
            (line["time"], line["text"]) for line in (facts.clock_reports or {}).get(node["name"], [])
        )
        if node["online"] and node["id"] != facts.status["node"]["id"] and report and report.version.startswith(_OLD):
            names.append(node["name"])
    if not names:
        return None
    text = (
        f"version 0.3 runs on {printable(', '.join(names))}. There, the group of uidgid can still change the whole "
        "cluster, sessions survive `node remove`, and backups contain keys"
    )
    return warning(text, "Update clusterd there. To see what is left to do: clusterctl update status")


def corosync_users(facts: NodeFacts) -> Result | None:
    """Report that the users and groups in corosync.conf's `uidgid` now have fewer rights in corosync's services."""
    from clusterd.admin.processes import replaced_units
    from clusterd.config.parser import Problems, parse

    sections = parse((facts.active_text or "").encode(), Problems()).named("uidgid")
    admitted = [f"{key.name} {key.value}" for section in sections for key in section.keys]
    if not admitted or not facts.is_host or not replaced_units.is_wanted():
        return None
    text = (
        f"uidgid in corosync.conf no longer lets programs for corosync with {printable(' or '.join(admitted))} set "
        "keys, change votes, stop nodes or join Pacemaker's groups"
    )
    return ok(text, "If they need that, copy the section to a file in /etc/corosync/uidgid.d on each host")


def heuristics(facts: NodeFacts) -> Result | None:
    """If the quorum device's heuristics fail on this node, point out that they had more privileges in version 0.3.

    The daemon reports the failure itself.
    """
    if facts.status is None:
        return None
    failed = ("heuristics_failed", facts.status["node"]["id"])
    if all((one.get("code"), one["node"]) != failed for one in facts.status.get("problems", [])):
        return None
    text = "unlike in version 0.3, they run neither as root nor with the daemon's capabilities, such as CAP_NET_ADMIN"
    return ok(text, "If one needs these, let a service of root's do the test, and check its result instead")


def old_backups(facts: NodeFacts) -> Result | None:
    """Report how many daily backups were made before the update from version 0.3."""
    count = 0
    with suppress(OSError):  # there was no update, or this user cannot see them
        if facts.is_host:
            updated = daily_backup.UPDATED.stat().st_mtime
            count = sum(path.stat().st_mtime < updated for path in daily_backup.FOLDER.glob("*.age"))
    if not count:
        return None
    text = (
        f"version 0.3 made {count} of the backups in {daily_backup.FOLDER}. Such backups contain the key of the "
        "certificate authority and the key for the arbiter, and a script needs --unverified to restore them"
    )
    return ok(text, "Once you have enough newer ones, delete them and their copies")

"""Formats the results of workflows as text, for both the command line and the web interface."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from clusterd.text import join_first, printable

if TYPE_CHECKING:
    from clusterd.admin.node.invite import PasswordChange
    from clusterd.client import Client
    from clusterd.control.responses.cluster import Reloaded


def describe_effect(preview: Reloaded) -> str:
    """List the changes that apply immediately and those that require a restart."""
    later = preview["needs_restart"]
    lines = [f"  immediately    {printable(change)}" for change in preview["changed"] if change not in later]
    lines += [f"  after restart  {printable(change)}" for change in later]
    return "\n".join(lines) or "  nothing changes"


def describe_reload(result: Reloaded, dry_run: bool) -> str:
    """Describe the effect of a configuration change, or its expected effect if `dry_run` is set."""
    would = "; these changes would be applied" if dry_run and result["changed"] else ""
    lines = [f"configuration version {result['config_version']} is active{would}"]
    lines += [f"  changed        {change}" for change in result["changed"]] or ["  nothing changed"]
    lines += [f"  needs restart  {change}" for change in result["needs_restart"]]
    lines += [f"  warning        {warning}" for warning in result["warnings"]]
    if seconds := result["confirm_s"]:
        lines.append(f"  unconfirmed    rolled back after {seconds:.0f} s unless all nodes confirm it")
    elif result["changed"] and (reason := result["confirm_why"]):
        lines.append(f"  no rollback    {reason}")
    return "\n".join(lines)


def describe_undo(result: Reloaded, dry_run: bool) -> str:
    """Describe the rollback of a configuration change."""
    return describe_effect(result) if dry_run else "the last change was rolled back on all nodes"


def describe_password(result: PasswordChange, dry_run: bool) -> str:
    """Describe the result of setting the cluster's password."""
    if dry_run:
        return "the password would be set; nothing was changed"
    return "password set" if result["changed"] else "the password is already set; nothing was changed"


def describe_certificates(made: list[str], dry_run: bool = False) -> str:
    """Return a line for each certificate or key that was created."""
    lines = [f"{'would create' if dry_run else 'created'} {one}" for one in made]
    return "\n".join(lines) or "all certificates are already valid"


def describe_removal(client: Client, result: Mapping[str, Any]) -> str:
    """Describe what remains to be done after a node's removal, or why nothing was removed."""
    name = result["node"]["name"]
    if result["changed"]:
        would = f"{name} (id {result['node']['id']}) would be removed"
        return f"{would if result['dry_run'] else _describe_next_steps(result)}\n\n{describe_review(result)}"
    status = client.status()
    text = f"{name} is not in cluster {status['cluster']['name']}: already removed, or never added"
    names = ", ".join(one["name"] for one in status["nodes"])
    return printable(f"{text}. The nodes are {names}; nothing was changed")


def describe_review(result: Mapping[str, Any]) -> str:
    """Return a line for each secret or setting that a removed node could have misused, with the command to check it."""
    name, review = result["node"]["name"], result["review"]
    lines = [f"{name} had full access to the cluster. If that host may be compromised, review or replace:"]
    width = max(len(one["command"]) for one in review)
    for one in review:
        names = f": {join_first([each[:64] for each in one['names']])}" if one["names"] else ""
        lines.append(f"  {one['command']:{width}}  # {one['what']}{names}")
    return "\n".join(map(printable, lines))


def describe_jobs(result: Mapping[str, Any]) -> str:
    """Return the files and entries that still refer to a removed node, such as `replication.cfg (100-0, 101-0)`."""
    return ", ".join(f"{path} ({join_first(names)})" if names else path for path, names in result["job_names"].items())


def _describe_next_steps(result: Mapping[str, Any]) -> str:
    name, files, lines = result["node"]["name"], result["files"], [""]
    if result["left"]:
        own = join_first([path.removeprefix(f"{files}/") for path in result["left"]])
        lines += [f"The files of {name} are still in {files}: {printable(own)}", "When you no longer need them, run:"]
        lines += [f"  clusterctl fs rm -r {files}"]
    lines += ["To use that host again, standalone or in a cluster, run this on it:"]
    lines += ["  clusterctl start && clusterctl leave"]
    if result["jobs"]:
        lines.append(printable(f"Remove the entries for {name} from {describe_jobs(result)}."))
    return "\n".join(lines)

"""`reload`: applies an edited corosync.conf to all nodes."""

from __future__ import annotations

from typing import TYPE_CHECKING

from clusterd.cli.context import CommandContext

if TYPE_CHECKING:
    from clusterd.control.responses.cluster import Reloaded


def reload(context: CommandContext) -> int:

    with context.client() as client:
        before = client.status()["cluster"]["config_version"]
        answer = client.reload(dry_run=bool(context["dry-run"]))
    unchanged = not answer["changed"] and answer["config_version"] == before
    already = f"configuration version {before} is already active; nothing was changed"
    context.print_answer(answer, lambda: already if unchanged else report(answer, bool(context["dry-run"])))
    return 0


def report(answer: Reloaded, dry_run: bool) -> str:
    """Describe the effect of a configuration change, or its expected effect if `dry_run` is set."""
    would = "; these changes would be applied" if dry_run and answer["changed"] else ""
    lines = [f"configuration version {answer['config_version']} is active{would}"]
    lines += [f"  changed        {change}" for change in answer["changed"]] or ["  nothing changed"]
    lines += [f"  needs restart  {change}" for change in answer["needs_restart"]]
    lines += [f"  warning        {warning}" for warning in answer.get("warnings", ())]
    if seconds := answer.get("confirm_s"):
        lines.append(f"  unconfirmed    rolled back after {seconds:.0f} s unless all nodes confirm it")
    elif answer["changed"] and (reason := answer.get("confirm_why")):
        lines.append(f"  no rollback    {reason}")
    return "\n".join(lines)

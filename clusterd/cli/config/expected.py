"""`expected`: changes the number of expected votes."""

from __future__ import annotations

from clusterd.cli.context import CommandContext
from clusterd.cli.status.status import verdict_line


def expected(context: CommandContext) -> int:
    from clusterd.admin.expected_votes import set_expected

    votes, dry_run = context["N"], bool(context["dry-run"])
    with context.client() as client:
        verdict, differs = set_expected(client, votes, dry_run)
    prefix = f"expected votes can be set to {votes}. Now: " if dry_run else ""
    if not differs:
        prefix = f"expected votes are already {votes}. "
    context.print_answer(verdict, lambda: prefix + verdict_line(verdict))
    return 0

"""Defines the command that recovers a cluster after a permanent loss of quorum."""

from __future__ import annotations

from clusterd.cli.command import Command, Option, number

COMMANDS = (
    Command(
        "recover",
        "cluster.recover:recover",
        "resume operation after nodes or their files were lost",
        options=(
            Option("dry-run", "show the situation and the plan without changing anything"),
            Option(
                "yes",
                "do not ask for confirmation; --dry-run prints REVISION",
                "REVISION",
                convert=number(0, 2**63 - 1),
            ),
        ),
        notes="Run this on the node whose files you want to keep. It shows the remaining nodes\n"
        "and asks for confirmation. It then lowers the expected votes, makes this node's\n"
        "files authoritative and removes the missing nodes. The missing nodes must be\n"
        "switched off and stay off until they are reinstalled. If the command is\n"
        "interrupted, run it again to continue. If two histories conflict, this node's is\n"
        "kept and the other is quarantined. If this node's store is damaged, all that is\n"
        "readable in it is kept, and the command says what may be missing. If clusterd\n"
        "cannot start because another file is damaged, the command repairs it and starts\n"
        "clusterd.",
    ),
)

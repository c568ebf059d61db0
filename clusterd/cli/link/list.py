"""`link list`: shows the links to the other nodes."""

from __future__ import annotations

from typing import Any

from clusterd.cli.declare import command
from clusterd.cli.terminal import Terminal


@command
def links(ui: Terminal) -> int:
    """Show the state of the links to the other nodes."""
    with ui.client() as client:
        answer = client.links()

    def human() -> Any:
        from clusterd.cli import render

        return render.links(answer)

    ui.print_answer(answer, human)
    return 0

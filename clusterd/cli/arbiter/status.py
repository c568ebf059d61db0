"""`arbiter status`: shows the arbiter and its vote."""

from __future__ import annotations

from typing import TYPE_CHECKING

from clusterd.cli.declare import command
from clusterd.cli.terminal import Terminal

if TYPE_CHECKING:
    from rich.console import RenderableType


@command
def status(ui: Terminal) -> None:
    """Show the arbiter and its vote."""
    with ui.client() as client:
        answer = client.status()
    device = answer["qdevice"]

    def human() -> RenderableType | str:
        if device is None:
            return (
                "There is no arbiter. To set one up, install clusterd-qnetd on a host outside the cluster,\n"
                "and run `clusterd-qnetd invite` there."
            )
        from clusterd.cli.arbiter import status_text

        return status_text.render(answer, device)

    ui.print_answer({"qdevice": device}, human)

"""`guest vnc`: prints the address of a VM's console in the web interface."""

from __future__ import annotations

from clusterd.cli.access.web_link import web_origin
from clusterd.cli.declare import command
from clusterd.cli.terminal import Terminal
from clusterd.client import Conflict
from guests.admin.session import Session
from guests.cli.runner import guest_id, with_session
from guests.cluster.overview import consoles_of


@command
@guest_id
@with_session
async def vnc(ui: Terminal, session: Session, vmid: int) -> None:
    """Print the web address of a VM's console.

    Open the address in a browser to see the graphical console (VNC). Only
    administrators can open it. It stays connected when the VM migrates.
    """
    if "screen" not in consoles_of(await session.read_guest(vmid)):
        raise Conflict(f"VM {vmid} has no display", f"for its serial console, run `clusterctl guest console {vmid}`")
    url = f"{web_origin(ui, await session.cluster.status())}/guests/{vmid}/screen"
    ui.print_answer({"id": vmid, "url": url}, lambda: url)

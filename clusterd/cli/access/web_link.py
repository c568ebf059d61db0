"""`web`: prints a one-time link to the web interface, or to the setup page of a host that is not in a cluster."""

from __future__ import annotations

import os
import time
from typing import TYPE_CHECKING

import click

from clusterd.cli.declare import command
from clusterd.cli.terminal import Terminal, is_missing
from clusterd.client import NoDaemon
from clusterd.config.defaults import CONFIG_FILE
from clusterd.control.codes import DEFAULT_SOCKET
from clusterd.host import proxmox
from clusterd.text import printable
from transport.link.events import format_address

if TYPE_CHECKING:
    from clusterd.control.responses.status import Status
    from clusterd.web.new_host.setup_page import OpenPage


@command
@click.option("--address", metavar="ADDR", help="address at which browsers reach this node; default: link 0")
def web(ui: Terminal, address: str | None) -> None:
    """Print a link that opens the web interface.

    The link logs in one browser as administrator, and is valid for ten minutes. It works without a password and without
    quorum. The web interface uses TCP port 8006.

    On a host that is not in a cluster, the link opens a page where you can create or join a cluster. That page uses TCP
    port 8007, and stays open for ten minutes or until you press Ctrl-C.
    """
    if _needs_setup(ui):
        _open_setup_page(ui, address)
        return
    with ui.client() as client:
        client.connect().check_change({})
        status = client.status()
        made = client.create_web_link()
    answer = {"url": f"{web_origin(ui, status, address)}/login?once={made['secret']}", "expires": made["expires"]}
    until = time.strftime("%H:%M", time.localtime(made["expires"]))
    ui.print_answer(answer, lambda: f"{answer['url']}\n\nValid for one browser until {until}.")


def web_origin(ui: Terminal, status: Status, address: str | None = None) -> str:
    """Return `https://ADDRESS:PORT` for this node's web interface. The default address is that of link 0."""
    address = address or next(node["addresses"][0] for node in status["nodes"] if node["local"])
    return f"https://{format_address((address, _port(ui)))}"


def _open_setup_page(ui: Terminal, address: str | None) -> None:
    from clusterd.web.new_host.setup_page import serve_setup_page

    def on_open(page: OpenPage) -> None:
        ui.print_answer(page, lambda: _explain(page))

    ui.prepare_stream()
    if not serve_setup_page(address, on_open, lambda line: ui.print_note(printable(line))):
        ui.print_note("The page is closed. This host is not in a cluster.")


def _explain(page: OpenPage) -> str:
    from clusterd.web.new_host.setup_requests import IDLE

    pairs = page["fingerprint"].split(":")
    return "\n".join(
        (
            page["url"],
            "",
            "This host is not in a cluster. Open the link in a browser to create or join one.",
            f"It works for one browser, and stays open for {IDLE / 60:.0f} minutes. To close it, press Ctrl-C.",
            "",
            "The browser will warn about the temporary certificate, which has this fingerprint:",
            f"  {':'.join(pairs[:16])}:",
            f"  {':'.join(pairs[16:])}",
            *(f"\n!!  {warning}" for warning in page["warnings"]),
        )
    )


def _port(ui: Terminal) -> int:
    """Return the port of the node's web interface. A lab node uses a different port if the default one is taken."""
    node = ui.node
    if not node:
        return proxmox.web_port()
    from clusterd.lab.layout import load_existing

    lab = load_existing(ui.lab_name)
    return lab.web_port(lab.node(node)) or proxmox.web_port()


def _needs_setup(ui: Terminal) -> bool:
    """Return True if this host is not in a cluster and should therefore get the setup page.

    If the daemon is running in standalone mode, return True only if the caller is root.
    """
    if ui.socket() != DEFAULT_SOCKET:
        return False
    try:
        with ui.client() as client:
            return os.geteuid() == 0 and bool(client.status()["cluster"]["standalone"])
    except NoDaemon:
        return is_missing(CONFIG_FILE)

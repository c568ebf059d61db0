"""`web`: prints a one-time link to the web interface, or to the setup page of a host that is not in a cluster."""

from __future__ import annotations

import os
import time
from typing import TYPE_CHECKING

from clusterd.cli.context import CommandContext, is_missing
from clusterd.cli.output import printable
from clusterd.cli.steps import check_may_change
from clusterd.client import NoDaemon
from clusterd.config.defaults import CONFIG_FILE
from clusterd.control.codes import DEFAULT_SOCKET
from clusterd.host import proxmox
from transport.link.events import format_address

if TYPE_CHECKING:
    from clusterd.web.new_host.setup_page import OpenPage


def link(context: CommandContext) -> int:
    if _needs_setup(context):
        return _open_setup_page(context)
    with context.client() as client:
        check_may_change(client)
        status = client.status()
        made = client.create_web_link()
    address = context["address"] or next(node["addresses"][0] for node in status["nodes"] if node["local"])
    place = format_address((address, _port(context)))
    answer = {"url": f"https://{place}/login?once={made['secret']}", "expires": made["expires"]}
    until = time.strftime("%H:%M", time.localtime(made["expires"]))
    context.print_answer(answer, lambda: f"{answer['url']}\n\nValid for one browser until {until}.")
    return 0


def _open_setup_page(context: CommandContext) -> int:
    from clusterd.web.new_host.setup_page import serve_setup_page

    def on_open(page: OpenPage) -> None:
        context.print_answer(page, lambda: _explain(page))

    context.prepare_stream()
    if not serve_setup_page(context["address"], on_open, lambda line: context.print_note(printable(line.rstrip("\n")))):
        context.print_note("The page is closed. This host is not in a cluster.")
    return 0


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
            "The browser warns about the temporary certificate. It has this fingerprint:",
            f"  {':'.join(pairs[:16])}:",
            f"  {':'.join(pairs[16:])}",
            *(f"\n!!  {warning}" for warning in page["warnings"]),
        )
    )


def _port(context: CommandContext) -> int:
    """Return the port of the node's web interface. In a lab, another program may use the usual one."""
    node = context.options["node"]
    if not node:
        return proxmox.web_port()
    from clusterd.lab.layout import load_existing

    lab = load_existing(context.lab_name)
    return lab.web_port(lab.node(node)) or proxmox.web_port()


def _needs_setup(context: CommandContext) -> bool:
    """Return True if this host is not in a cluster. Only root can change that on a host with files of its own."""
    if context.socket() != DEFAULT_SOCKET:
        return False
    try:
        with context.client() as client:
            return os.geteuid() == 0 and bool(client.status()["cluster"].get("standalone"))
    except NoDaemon:
        return is_missing(CONFIG_FILE)

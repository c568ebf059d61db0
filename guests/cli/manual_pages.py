"""Generates the manual pages of clusterd-guests and qm."""

from __future__ import annotations

from clusterd import __version__
from clusterd.cli.manual_pages import SECTION, add_proxmox_commands, daemon_page, finish_page
from clusterd.cli.roff import Page
from guests.__main__ import command
from guests.cli.qm import COMMANDS


def service_page() -> Page:
    statuses = {"0": "stopped", "1": "failed; see the log", "2": "invalid command line, or another one is running"}
    return daemon_page("clusterd-guests", "run the virtual machines of a cluster node", command, statuses)


def qm_page() -> Page:
    page = Page("qm", SECTION, __version__, "manage virtual machines with the command line of Proxmox VE")
    page.heading("SYNOPSIS")
    page.synopsis("qm COMMAND [ARGUMENTS] [OPTIONS]")
    page.heading("DESCRIPTION")
    page.paragraph("Accepts the most common commands of Proxmox VE's qm, on any node. See also clusterctl guest.")
    add_proxmox_commands(page, COMMANDS)
    page.heading("EXIT STATUS")
    page.entry("0", "success")
    page.entry("255", "invalid command line, or any other error")
    return finish_page(page)

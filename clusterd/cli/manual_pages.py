"""`clusterctl manual`: generates the manual pages from the command tables and the daemons' commands.

To add a page, write a function and add a row to PAGES.
"""

from __future__ import annotations

import inspect
import os
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import Any

import click

from clusterd import __version__
from clusterd.cli import declare
from clusterd.cli.declare import GLOBAL_OPTIONS, HELP, VERSION, Group
from clusterd.cli.help import parameters, usage
from clusterd.cli.pvecm import syntax
from clusterd.cli.roff import Page
from clusterd.cli.root import ROOT
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import LOCAL_FILE
from clusterd.client.errors import Failed
from clusterd.config.defaults import CONFIG_FILE, STATE_DIRECTORY
from clusterd.control.codes import DEFAULT_SOCKET
from clusterd.host import extensions

SECTION = 8
_ALSO = ("clusterctl", "clusterd", "clusterd-mount", "clusterd-web", "clusterd-firewall", "clusterd-qnetd", "pvecm")
EXIT_STATUSES = (
    ("0", "success"),
    ("1", "any other failure; see the error message"),
    ("2", "invalid command line or configuration"),
    ("3", "the daemon is not responding"),
    ("4", "no quorum: nothing was changed"),
    ("5", "unknown outcome: check it before retrying"),
    ("6", "conflict: changed by another user, already exists, or not empty"),
    ("7", "not found"),
    ("8", "permission denied"),
    ("9", "a limit was exceeded: too large, too many, or disk full"),
    ("124", "timeout"),
)
_FILES = (
    (CONFIG_FILE, "the configuration, identical on all nodes"),
    ("/etc/clusterd/authkey", "the cluster key"),
    ("/etc/clusterd/identity.key", "this node's private key"),
    (STATE_DIRECTORY, "the state directory"),
    (DEFAULT_SOCKET, "the local socket"),
)


@declare.command
@declare.argument("directory", "a directory that man searches, e.g. /usr/local/share/man", LOCAL_FILE, metavar="DIR")
def write_all(ui: Terminal, directory: str) -> None:
    """Write the manual pages, one for each installed command."""
    written = write_pages(directory, PAGES)
    read = f"To read a page, run: man -M {directory} clusterctl"
    ui.print_answer({"files": written}, lambda: "\n".join([*written, read]))


def write_pages(directory: str, names: Iterable[str]) -> list[str]:
    """Write manual pages to the man8 subdirectory of `directory`, and return their paths.

    names: the pages to write, as keys of PAGES.
    Raises Failed if a page cannot be written.
    """
    folder = f"{directory}/man{SECTION}"
    written = []
    try:
        os.makedirs(folder, exist_ok=True)
        for name in names:
            path = f"{folder}/{name}.{SECTION}"
            with open(path, "w", encoding="utf-8") as file:
                file.write(PAGES[name]().text)
            written.append(path)
    except OSError as error:
        raise Failed(f"{error.filename or folder}: {error.strerror}") from None
    return written


# -- the pages ---------------------------------------------------------------------------------------------------------


def clusterctl() -> Page:
    page = Page("clusterctl", SECTION, __version__, "inspect and change a cluster and its files")
    page.heading("SYNOPSIS")
    page.synopsis("clusterctl [--socket PATH | [--lab NAME] --node N] COMMAND [ARGUMENTS] [--json]")
    page.heading("DESCRIPTION")
    page.paragraph("Controls this host's clusterd, or a node of a lab, through its local socket.")
    page.paragraph("Options may appear anywhere before an optional --. To print the help for a command, add --help.")
    page.heading("OPTIONS")
    for spelled, text in parameters((*GLOBAL_OPTIONS, HELP, VERSION)):
        page.entry(spelled, text)
    page.heading("COMMANDS")
    for child in sorted(ROOT.children(), key=lambda one: isinstance(one, Group)):
        if isinstance(child, Group):
            page.subheading(child.paragraphs[0].removesuffix("."))
        for one in child.walk() if isinstance(child, Group) else [child]:
            page.entry(usage(one), *one.paragraphs)
            page.nested_entries(parameters(one.params))
    page.heading("EXIT STATUS")
    for code, meaning in EXIT_STATUSES:
        page.entry(code, meaning)
    page.heading("ENVIRONMENT")
    for name, meaning in (
        ("CLUSTERD_SOCKET", "default for --socket"),
        ("CLUSTERD_LAB", "default for --lab"),
        ("VISUAL, EDITOR", "the editor that fs edit starts"),
        ("NO_COLOR", "if set, output has no colors"),
    ):
        page.entry(name, meaning)
    return finish_page(page)


def clusterd() -> Page:
    statuses = {
        "0": "stopped after leaving the ring cleanly",
        "1": "failed; see the log",
        "2": "invalid configuration; all errors are printed to standard error",
    }
    command = _load_command("clusterd")
    return daemon_page("clusterd", "cluster membership, quorum and replicated files", command, statuses)


def clusterd_mount() -> Page:
    statuses = {"0": "stopped or unmounted", "1": "failed", "2": "cannot mount at this directory"}
    command = _load_command("clusterd.mount")
    return daemon_page("clusterd-mount", "mount the cluster's files in a directory", command, statuses)


def clusterd_web() -> Page:
    statuses = {"0": "stopped", "1": "failed; see the log", "2": "invalid command line"}
    command = _load_command("clusterd.web")
    return daemon_page("clusterd-web", "web service through which hosts join a cluster", command, statuses)


def clusterd_firewall() -> Page:
    statuses = {"0": "stopped", "1": "failed; see the log", "2": "invalid command line, or no access to the firewall"}
    command = _load_command("clusterd.firewall")
    return daemon_page("clusterd-firewall", "open the cluster's ports in this host's firewall", command, statuses)


def clusterd_compat() -> Page:
    statuses = {
        "0": "stopped",
        "1": "failed; see the log",
        "2": "invalid command line, or corosync or pmxcfs is running",
    }
    command = _load_command("clusterd.compat.listener")
    return daemon_page("clusterd-compat", "let programs for corosync and pmxcfs use clusterd", command, statuses)


def _load_command(package: str) -> Any:
    """Import a service's click command. This is the only place where clusterctl loads a service's code."""
    return extensions.load(f"{package}.__main__:command")


def daemon_page(name: str, about: str, command: click.Command, statuses: Mapping[str, str]) -> Page:
    """Return a daemon's manual page.

    statuses: maps each exit status to its meaning.
    """
    page = Page(name, SECTION, __version__, about)
    _add_service(page, command)
    page.heading("EXIT STATUS")
    for code, meaning in statuses.items():
        page.entry(code, meaning)
    return finish_page(page)


def clusterd_qnetd() -> Page:
    from clusterd.host.local_arbiter import SOCKET, STATE_DIRECTORY

    command = _load_command("clusterd.qnetd")
    page = Page("clusterd-qnetd", SECTION, __version__, "arbiter for clusters that this host does not belong to")
    _add_service(page, command)
    page.heading("COMMANDS")
    for name, one in command.commands.items():
        context = click.Context(one, help_option_names=[])
        page.entry(" ".join([name, *one.collect_usage_pieces(context)]), one.help or "")
        page.nested_entries(_service_options(context))
    page.heading("EXIT STATUS")
    for code, meaning in (("0", "success, or stopped"), ("1", "failed"), ("2", "invalid command line")):
        page.entry(code, meaning)
    page.paragraph("The commands return the exit statuses of clusterctl, such as 3 if the service is not running.")
    return finish_page(
        page, ((STATE_DIRECTORY, "certificates, enrolled clusters and records"), (SOCKET, "the local socket"))
    )


def pvecm() -> Page:
    from clusterd.cli.pvecm.commands import COMMANDS

    page = Page("pvecm", SECTION, __version__, "manage a cluster with the command line of Proxmox VE")
    page.heading("SYNOPSIS")
    page.synopsis("pvecm COMMAND [ARGUMENTS] [OPTIONS]")
    page.heading("DESCRIPTION")
    page.paragraph(
        "Supports scripts written for Proxmox VE: the output and exit statuses are the same. See also clusterctl."
    )
    add_proxmox_commands(page, COMMANDS)
    page.heading("EXIT STATUS")
    for code, meaning in (
        ("0", "success; status: quorate"),
        (
            "1",
            "status and nodes: the daemon is not responding; expected: refused, or the daemon is not responding; "
            "keygen: not root, or the file cannot be written",
        ),
        ("2", "status: not quorate"),
        ("255", "invalid command line, or any other error"),
    ):
        page.entry(code, meaning)
    page.paragraph("create, add and updatecerts return the exit statuses of clusterctl.")
    return finish_page(page)


def add_proxmox_commands(page: Page, commands: Iterable[syntax.Command]) -> None:
    page.heading("COMMANDS")
    for row in commands:
        page.entry(row.usage, row.help)
        page.nested_entries((f"<{one.name}> {one.shown}", one.help) for one in row.arguments)
        page.nested_entries((f"--{one.name} {one.shown}".rstrip(), one.help) for one in row.options)


def _added_page(reference: str) -> Page:
    page: Page = extensions.load(reference)()
    return page


PAGES: dict[str, Callable[[], Page]] = {
    "clusterctl": clusterctl,
    "clusterd": clusterd,
    "clusterd-mount": clusterd_mount,
    "clusterd-web": clusterd_web,
    "clusterd-firewall": clusterd_firewall,
    "clusterd-compat": clusterd_compat,
    "clusterd-qnetd": clusterd_qnetd,
    "pvecm": pvecm,
    **{name: partial(_added_page, reference) for name, reference in extensions.entry_points("programs").items()},
}

# -- parts of pages ----------------------------------------------------------------------------------------------------


def _add_service(page: Page, command: click.Command) -> None:
    """Add the synopsis, description and options of a service."""
    context = click.Context(command, **command.context_settings)
    page.heading("SYNOPSIS")
    page.synopsis(" ".join([page.name, *command.collect_usage_pieces(context)]))
    page.heading("DESCRIPTION")
    for paragraph in inspect.cleandoc(command.help or "").split("\n\n"):
        page.paragraph(paragraph)
    page.heading("OPTIONS")
    for spelling, text in _service_options(context):
        page.entry(spelling, text)


def _service_options(context: click.Context) -> list[tuple[str, str]]:
    """Return (flags, description) for each option of a service."""
    return [record for one in context.command.get_params(context) if (record := one.get_help_record(context))]


def finish_page(page: Page, files: Iterable[tuple[str, str]] = _FILES) -> Page:
    page.heading("FILES")
    for path, meaning in files:
        page.entry(path, meaning)
    page.heading("SEE ALSO")
    page.paragraph(", ".join(f"{name}({SECTION})" for name in _ALSO if name != page.name))
    return page

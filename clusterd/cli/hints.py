"""Adapts the hints in error messages to the node's current state, so that the suggested commands work as printed."""

from __future__ import annotations

import os
import re
from typing import TYPE_CHECKING

from clusterd.cli.root import ROOT
from clusterd.cli.terminal import is_missing
from clusterd.client import ClientError, NoDaemon, NoQuorum
from clusterd.config.defaults import CONFIG_FILE
from clusterd.health.quorum_hint import regain_quorum
from clusterd.lab import layout
from clusterd.text import printable

if TYPE_CHECKING:
    from clusterd.cli.terminal import Terminal

_COMMAND = re.compile(r"(?:\b[Oo]n (?P<node>\S+): )?\bclusterctl (?P<word>node restart|[a-z-]+)")  # fixed format
_JOURNAL = re.compile(r"(?:\bon (?P<node>\S+): )?journalctl -u clusterd(?![\w-])(?: --grep (?P<word>\w+))?")
_LAB_NODE = re.compile(r"n\d+")
_OWN_HOST = (
    "add",
    "join",
    "create",
    "install",
    "leave",
)
"""Commands that change this host's files, whichever node is selected."""


def hint_for(ui: Terminal, error: ClientError) -> str:
    """Return a hint with the next step after an error, followed by the error's notes.

    A generic hint is adapted to the node's state. A specific hint is kept, because it may contain facts such as that an
    earlier attempt succeeded.
    """
    hint, is_usual = error.hint, error.has_usual_hint
    if type(error) is NoDaemon:  # the arbiter, for example, has an error of its own
        hint = _without_daemon(ui, error, error.reason if is_usual else "")
    elif isinstance(error, NoQuorum) and is_usual:
        hint = _without_quorum(ui) or hint
    return ". ".join(filter(None, (hint, *getattr(error, "__notes__", ()))))


def _without_daemon(ui: Terminal, error: NoDaemon, reason: str) -> str:
    """Return a hint for when the daemon cannot be reached.

    The hint suggests repairing a damaged file, starting the daemon, joining a cluster or using a lab.
    """
    is_stopped = reason in ("not_started", "exited") or ui.node
    if is_stopped and (node := ui.stopped_node()) and (damaged := node.hint()):
        return printable(damaged)
    if "CLUSTERD_SOCKET" in os.environ or ui.socket_path or ui.node:
        return error.hint
    hint, as_root = error.hint, " as root" if os.geteuid() else ""
    if error.reason == "silent":
        return f"{hint}; if it stays that way, run `clusterctl stop && clusterctl start`{as_root}"
    if reason == "not_started" and is_missing(CONFIG_FILE):
        from clusterd.admin.importing import programs

        hint = f"this host is not in a cluster: run `clusterctl create NAME` or `clusterctl join ADDR`{as_root}"
        if programs.is_running(programs.COROSYNC):
            hint += ", or `clusterctl import` to move a cluster from corosync"
    elif reason in ("not_started", "exited"):
        hint = f"run `clusterctl start`{as_root}"
    lab = "to use the lab, add --node 1" if ui.lab_name in layout.lab_names() else ""
    return "; ".join(filter(None, (hint, lab)))


def _without_quorum(ui: Terminal) -> str:
    try:
        with ui.client() as client:
            return f"nothing was changed; {regain_quorum(client.status())}"
    except ClientError:
        return ""


def adapt_commands(ui: Terminal, text: str) -> str:
    """Rewrite the commands in a hint so that they use the selected lab and this host's log location.

    Hints are written for a regular installation. Unchanged, their commands would act on the real node, not on the lab.
    With --json, the text is returned unchanged, to match the API.
    """
    if ui.json:
        return text
    text = _JOURNAL.sub(lambda found: _read_log(ui, found), text)
    if not ui.node or "--help" in text:
        return text
    if any(found["word"] in _OWN_HOST for found in _COMMAND.finditer(text)):
        return f"{text} (on a real host; not in a lab)"
    return _COMMAND.sub(lambda found: _in_lab(ui, found), text)


def _in_lab(ui: Terminal, found: re.Match[str]) -> str:
    lab, node, word = ui.lab_name, found["node"] or ui.node or "", found["word"]
    is_command = word.split()[0] in (*ROOT.all_members(), *ROOT.aliases)
    if word == "lab" or not is_command or (found["node"] and not _LAB_NODE.fullmatch(node)):
        return found[0]
    if word.split()[-1] in ("start", "stop", "restart"):
        steps = ("stop", "start") if word not in ("start", "stop") else (word,)
        return " && ".join(layout.command(lab, f"{step} {node}") for step in steps)
    return f"clusterctl{'' if lab == layout.DEFAULT else f' --lab {lab}'} --node {node} {word}"


def _read_log(ui: Terminal, found: re.Match[str]) -> str:
    """Return the command that reads the daemon's log. In a lab, or on a host without systemd, the log is a file."""
    from clusterd.admin.processes import detached, service
    from clusterd.state.node_paths import node_paths

    read = f"grep {found['word']}" if found["word"] else "tail"
    if selected := ui.node:
        node = found["node"] if _LAB_NODE.fullmatch(found["node"] or "") else selected
        lab = layout.load_existing(ui.lab_name)
        return f"{read} {lab.node_dir(lab.node(node))}/clusterd.log"
    if service.has_systemd():
        return found[0]
    where = f"on {found['node']}: " if found["node"] else ""
    return f"{where}{read} {detached.log_path(node_paths(None, None, ui.socket()), 'clusterd')}"

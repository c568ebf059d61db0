"""Turns Pacemaker's maintenance mode on and off. In that mode, resources keep running even if Pacemaker stops.

The mode is stored in Pacemaker's configuration, so it persists when all nodes restart Pacemaker on another cluster
stack.
"""

from __future__ import annotations

import re
from xml.etree import ElementTree

from clusterd.admin.importing import programs
from clusterd.admin.importing.programs import PACEMAKER
from clusterd.client import Conflict
from clusterd.host.deadlines import run_command

OLDEST = (2, 0)
"""The oldest supported version."""
_ONLINE = ("member", "true", "false")
_STATUS = ("crm_mon", "--one-shot", "--output-as=xml")
_PROPERTY = ("crm_attribute", "--type", "crm_config", "--name", "maintenance-mode")


def read_version() -> tuple[int, int]:
    """Return the major and minor version. Raises Failed if Pacemaker is not installed."""
    found = re.search(r"Pacemaker (\d+)\.(\d+)", programs.run("pacemakerd", "--version"))
    return (int(found[1]), int(found[2])) if found else (0, 0)


def check_tools() -> None:
    """Raise ClientError unless Pacemaker is new enough and the command-line tools for the changeover work."""
    if (version := read_version()) < OLDEST:
        raise Conflict(f"Pacemaker {version[0]}.{version[1]} is too old", "update it first")
    for command in (("crm_attribute", "--version"), ("crm_resource", "--version"), _STATUS):
        programs.run(*command)


def list_node_attributes() -> dict[str, list[str]]:
    """Return the names of the permanent attributes of each node, by the node's id. Raises Failed."""
    nodes = ElementTree.fromstring(programs.run("cibadmin", "--query", "--scope", "nodes"))
    return {node.get("id", ""): [pair.get("name", "") for pair in node.iter("nvpair")] for node in nodes}


def in_maintenance() -> bool:
    """Return True if the cluster is in maintenance mode. Pacemaker must be running."""
    value = programs.read_output(*_PROPERTY, "--query", "--quiet")  # empty if it has never been set
    return value.strip().lower() in ("true", "on", "yes", "y", "1")


def begin_maintenance() -> None:
    """Turn on maintenance mode. The resources keep running, but are no longer managed. Raises Failed."""
    programs.run(*_PROPERTY, "--update", "true")


def end_maintenance() -> None:
    """Let Pacemaker manage the resources again. Raises Failed."""
    programs.run(*_PROPERTY, "--delete")


def is_complete(nodes: int) -> bool:
    """Return True if at least `nodes` nodes are online and Pacemaker has determined the state of all their resources.

    Until then, Pacemaker could start a resource that is still running on another node.
    """
    if not programs.is_running(PACEMAKER):
        return False
    try:
        status = ElementTree.fromstring(programs.read_output(*_STATUS))
    except ElementTree.ParseError:
        return False
    states = [(one.get("type"), one.get("online"), one.get("pending")) for one in status.findall("./nodes/node")]
    if states.count(_ONLINE) < nodes:
        return False
    return run_command(["crm_resource", "--wait", "--timeout=60s"], changes=False, timeout=90.0).returncode == 0

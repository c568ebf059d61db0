"""Allows the daemon to run heuristics on this host.

Any node can change the configuration, and a heuristic can read this node's keys. So the daemon runs only the command
lines that root has put on a list here (clusterd/host/allow_list.py).
"""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence

from clusterd.admin.shared import this_node
from clusterd.admin.shared.report import Changes, ReportStep
from clusterd.client import ClientError, Denied, UsageError
from clusterd.config.schema import ClusterConfig
from clusterd.host import allow_list
from clusterd.state.node_paths import NodePaths
from clusterd.text import join_first, printable

_COMMENT = "The command lines that clusterd may run as heuristics on this host. See: clusterctl arbiter allow --help"
_MAX_SHOWN = 200  # characters of a command line


def allow(paths: NodePaths, given: Sequence[str], confirm: Callable[[str], None], *, dry_run: bool) -> Changes:
    """Allow command lines on this host. Raises Denied unless the user is root, and UsageError for an invalid one.

    given:   the command lines; without any, those of the configuration.
    confirm: called with a question that shows the configured ones. It must raise ClientError unless the answer is yes.
    """
    if not paths.is_default:
        raise UsageError(
            "the list of allowed heuristics applies to the host; a lab runs all heuristics",
            "leave out --lab and --socket",
        )
    if os.geteuid() != 0:
        raise Denied("only root can do this", "run the command with sudo")
    listed = allow_list.read_list(allow_list.HEURISTICS, "heuristic") or []
    new = [line for line in dict.fromkeys(given or _read_configured(paths)) if line not in listed]
    if invalid := [line for line in new if not _is_valid(line)]:
        raise UsageError(f"{invalid[0][:200]!a} is not a printable command line with an absolute path")
    if new and not dry_run:
        if not given:
            lines = " and ".join(f"`{line}`" for line in new)
            confirm(f"The configuration has the heuristics {lines}, which can read this node's keys. Allow them?")
        allow_list.write_list(allow_list.HEURISTICS, _COMMENT, [*listed, *new])
    return {"changed": [f"{line} {'would be' if dry_run else 'is'} allowed on this host" for line in new]}


def allow_configured(paths: NodePaths, report: ReportStep, warn: ReportStep, *, only_first: bool = False) -> None:
    """Allow the heuristics of this host's configuration, and report each one. A failure is reported as a warning.

    only_first: do nothing if this host already has a list, even an empty one.
    """
    if not paths.is_default or (only_first and os.path.lexists(allow_list.HEURISTICS)):
        return
    try:
        listed = allow_list.read_list(allow_list.HEURISTICS, "heuristic") or []
        allow_list.write_list(allow_list.HEURISTICS, _COMMENT, listed)  # a later upgrade is never the first one
        new = [line for line in dict.fromkeys(_read_configured(paths)) if line not in listed and _is_valid(line)]
        allow_list.write_list(allow_list.HEURISTICS, _COMMENT, [*listed, *new])
    except (ClientError, OSError) as error:
        reason = error.message if isinstance(error, ClientError) else str(error)
        warn(f"no heuristics were allowed: {reason}; see `clusterctl arbiter allow --help`")
        return
    for line in new:
        report(f"allowed the heuristic {line} on this host")


def create_list(paths: NodePaths) -> None:
    """Create an empty list of allowed heuristics if this host has none. Raises OSError."""
    if paths.is_default and not os.path.lexists(allow_list.HEURISTICS):
        allow_list.write_list(allow_list.HEURISTICS, _COMMENT, [])


def show_unallowed(paths: NodePaths, warn: ReportStep) -> None:
    """Warn of the configured heuristics that this host does not allow, and name the command that allows them."""
    if not paths.is_default:
        return
    try:
        listed = allow_list.read_list(allow_list.HEURISTICS, "heuristic") or []
        unallowed = [line for line in dict.fromkeys(_read_configured(paths)) if line not in listed]
    except (ClientError, OSError) as error:
        reason = error.message if isinstance(error, ClientError) else str(error)
        warn(f"cannot check the cluster's heuristics: {reason}; see `clusterctl arbiter allow --help`")
        return
    if unallowed:
        warn(
            "the cluster configuration asks this host to run the "
            f"heuristics {quote_lines(unallowed)}, which could read this "
            "node's keys; they count as failed until you run: clusterctl arbiter allow"
        )


def quote_lines(lines: Sequence[str]) -> str:
    """Return command lines as a short list that is safe to print."""
    shown = [line if len(line) <= _MAX_SHOWN else f"{line[:_MAX_SHOWN]}..." for line in lines]
    return join_first([f"`{printable(line)}`" for line in shown])


def _read_configured(paths: NodePaths) -> list[str]:
    return list_configured(this_node.read_own_config(paths))


def list_configured(config: ClusterConfig | None) -> list[str]:
    """Return the command lines of a configuration's heuristics."""
    return [] if config is None or config.device is None else [line for _, line in config.device.heuristics.commands]


def _is_valid(line: str) -> bool:
    """A line that hides characters could show root something else than it allows."""
    return line.isprintable() and line.lstrip("'\"").startswith("/")

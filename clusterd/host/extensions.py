"""Finds the parts that other packages add to clusterctl and to the web interface, through Python's entry points.

group               an entry point names                  its name is
clusterd.commands   a CommandGroup (cli/declare.py)       the first word of its commands
clusterd.programs   a function that returns a man page    a program beside clusterctl, which `install` links
clusterd.services   a module that takes --socket, --lab   a word for `lab up --with`
clusterd.problems   a ProblemSource
clusterd.storages   a module that keeps the list of storages allowed on this host (admin/processes/storages.py)
clusterd.restarts   a function of a client and NodePaths; it returns a context for a restart (admin/node/restart.py)
clusterd.guests     a module that moves a node's guests away and back (admin/node/node_guests.py)
clusterd.pages      a Section (web/sections.py)
clusterd.metrics    a coroutine function that takes a client and returns metrics (web/metrics/exposition.py)
"""

from __future__ import annotations

import importlib.metadata
from collections.abc import Callable
from functools import cache
from importlib import import_module
from importlib.machinery import PathFinder
from typing import TYPE_CHECKING, Any, NamedTuple

if TYPE_CHECKING:
    from clusterd.control.responses.status import Problem, Status, StatusValue

_PREFIX = "clusterd."
_read_all = cache(importlib.metadata.entry_points)  # each call reads the metadata of all packages


class ProblemSource(NamedTuple):
    """Finds the problems of an add-on service that publishes a status value on each node.

    files:  a function that returns the paths of the files that `find` needs, at most 100. It receives the cluster's
            status and the text of `.vmlist`.
    find:   a function that returns the problems. It receives the status, the values that the nodes have published, and
            the text of each file by path. The files are `.vmlist` and those of the requested files that exist.
    checks: a `module:attribute` reference to additional doctor checks (rows for CHECKS in admin/doctor/run.py).
            `clusterctl status` does not import that module.

    `files` and `find` are called only if at least one node has published the status value.
    """

    key: str
    files: Callable[[Status, str], list[str]]
    find: Callable[[Status, list[StatusValue], dict[str, str]], list[Problem]]
    checks: str


def entry_points(group: str) -> dict[str, str]:
    """Return the entry points in the group `clusterd.GROUP`, as a map from name to reference.

    A reference has the form `module` or `module:attribute`.
    """
    listed = list(_read_all().select(group=_PREFIX + group))  # since Python 3.12, `reversed` fails on the selection
    found = {one.name: one.value for one in reversed(listed) if _is_installed(one)}
    return dict(sorted(found.items()))


def load(reference: str) -> Any:
    """Import and return the object that a `module` or `module:attribute` reference names."""
    module, _, attribute = reference.partition(":")
    return getattr(import_module(module), attribute) if attribute else import_module(module)


def load_all(group: str) -> dict[str, Any]:
    return {name: load(reference) for name, reference in entry_points(group).items()}


def _is_installed(entry: importlib.metadata.EntryPoint) -> bool:
    """Return True if an entry point's top-level package is installed. Optional ones, such as `guests`, may not be."""
    return PathFinder.find_spec(entry.module.partition(".")[0]) is not None

"""Finds the parts that other packages add to clusterctl and to the web interface, through Python's entry points.

group               an entry point names                  its name is
clusterd.commands   a CommandGroup (cli/command.py)       the first word of its commands
clusterd.programs   a function that returns a man page    a program beside clusterctl, which `install` links
clusterd.services   a module that takes --socket, --lab   a word for `lab up --with`
clusterd.problems   a ProblemSource
clusterd.storages   a function that allows the storages of the tree on this host (admin/storages.py)
clusterd.pages      a Section (web/sections.py)
clusterd.metrics    a coroutine function that takes a client and returns metrics (web/metrics/exposition.py)

This module reads the files itself, because importing importlib.metadata would slow down the start of every command.
Source: packaging.python.org/en/latest/specifications/entry-points, "File format".
"""

from __future__ import annotations

import os
import sys
from collections.abc import Callable
from contextlib import suppress
from functools import cache
from importlib import import_module
from importlib.machinery import PathFinder
from typing import TYPE_CHECKING, Any, NamedTuple

if TYPE_CHECKING:
    from clusterd.control.responses.status import Problem, Status, StatusValue

_PREFIX = "clusterd."


class ProblemSource(NamedTuple):
    """The problems of a service that publishes a status value on each node.

    files: takes the status and the text of `.vmlist`, and returns the paths of at most 100 files that `find` needs.
    find:  takes the status, the nodes' values, and the texts of `.vmlist` and of those files that exist, by path.
    Neither is called unless some node has the value.

    checks: the reference of more rows for CHECKS in cli/doctor/run.py. `status` does not import them.
    """

    key: str
    files: Callable[[Status, str], list[str]]
    find: Callable[[Status, list[StatusValue], dict[str, str]], list[Problem]]
    checks: str


def entry_points(group: str) -> dict[str, str]:
    """Return the name and the reference, `module` or `module:attribute`, of each entry point in `clusterd.GROUP`."""
    return {name: reference for (found, name), reference in sorted(_read_all().items()) if found == _PREFIX + group}


def load(reference: str) -> Any:
    """Import and return what a reference names."""
    module, _, attribute = reference.partition(":")
    return getattr(import_module(module), attribute) if attribute else import_module(module)


def load_all(group: str) -> dict[str, Any]:
    return {name: load(reference) for name, reference in entry_points(group).items()}


@cache
def _read_all() -> dict[tuple[str, str], str]:
    """Return the references by group and name. Those of packages that are not installed are skipped."""
    found: dict[tuple[str, str], str] = {}
    for folder in filter(None, sys.path):
        with suppress(OSError):
            for name in sorted(os.listdir(folder)):  # noqa: PTH208  the command line does not load pathlib
                if name.endswith(".dist-info"):
                    found = _read_file(f"{folder}/{name}/entry_points.txt") | found
    return {key: value for key, value in found.items() if PathFinder.find_spec(value.split(":")[0].split(".")[0])}


def _read_file(path: str) -> dict[tuple[str, str], str]:
    found, group = {}, ""
    with suppress(OSError, UnicodeDecodeError), open(path, encoding="utf-8") as file:  # noqa: PTH123
        for line in map(str.strip, file):
            name, equals, reference = line.partition("=")
            if line.startswith("["):
                group = line.strip("[]")
            elif equals and group.startswith(_PREFIX) and not line.startswith(("#", ";")):
                found[group, name.strip()] = reference.strip()
    return found

"""Selects the sources that are worth compiling, as patterns relative to the root; * includes subfolders."""

from __future__ import annotations

from collections.abc import Iterable
from fnmatch import fnmatch

CORES = (
    "transport/*.py",
    "quorum/*.py",
    "cfs/*.py",
    "clusterd/node/*.py",
    "clusterd/reconfig/*.py",
    "clusterd/records/*.py",
    "clusterd/compat/ipc/connection.py",
    "clusterd/compat/ipc/messages.py",
    "clusterd/compat/ipc/rings.py",
    "clusterd/compat/corosync/cpg*.py",
)
LEFT_OUT = (
    "*/__init__.py",
    "*/errors.py",  # exception classes do not become faster
    "quorum/io/*.py",  # shells wait for the system, not for Python
    "cfs/io/*.py",
    "transport/io/alarm.py",  # ctypes
    "transport/io/failures.py",
    "transport/io/files.py",
    "transport/io/fork.py",
    "transport/io/repeat.py",  # renames a function
    "transport/io/sockopts.py",
    "transport/io/waiters.py",  # see WRITE_PATH
    "quorum/options.py",  # the simulator needs its annotations, and a compiled `Mapping[int, int]` is only Mapping
)
WRITE_PATH = (
    "cfs/io/logfile.py",
    "cfs/io/store.py",
    "clusterd/server/connections/connection.py",
    "clusterd/server/connections/later_answer.py",
    "clusterd/server/connections/time_budget.py",
    "clusterd/control/tree_steps.py",
    "clusterd/server/handlers/tree_stream.py",
)
"""Shells that the product compiles too, because each write waits for them. None may await anything while it handles an
exception: compiled code forgets that exception, and crashes if it raises it again."""


def select_sources(names: Iterable[str], wanted: Iterable[str], but: Iterable[str]) -> list[str]:
    """Return the names that match a pattern in `wanted` and none in `but`."""
    wanted, but = tuple(wanted), tuple(but)
    return [
        name
        for name in names
        if any(fnmatch(name, each) for each in wanted) and not any(fnmatch(name, each) for each in but)
    ]

"""Allows the storages and heuristics that a host already uses, unless root has a list of them.

This converts old files: a host that was set up before version 0.4.0 has a configuration, but no lists. Every
installation does this before the new version runs. Debian's package runs this module as a program.
"""

from __future__ import annotations

from clusterd.admin.arbiter import allow
from clusterd.admin.processes import storages
from clusterd.admin.shared.report import ReportStep
from clusterd.control.codes import DEFAULT_SOCKET
from clusterd.state.node_paths import node_paths


def allow_configured(report: ReportStep, warn: ReportStep) -> None:
    """Create the missing lists, and report each entry. A failure is reported as a warning."""
    paths = node_paths(None, None, DEFAULT_SOCKET)
    storages.allow_configured(paths, report, warn, only_first=True)
    allow.allow_configured(paths, report, warn, only_first=True)


def _print(sentence: str) -> None:
    print(sentence.encode("unicode_escape").decode())


if __name__ == "__main__":
    allow_configured(_print, _print)

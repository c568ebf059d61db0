"""Runs another version of clusterd from its own sources, with its own command line.

The previous version comes from the git history. A later one is a copy of this version that supports one more
store level.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path
from typing import Any

from cfs.limits import LEVEL
from clusterd.lab import layout, waiting
from tests.harness.cluster import Cluster, deadline, no_progress
from tests.harness.processes import ROOT

COMMIT = "2cd9938f93baa49e9c941517d734f00bb8bd3eb6"
"""Version 0.4.0, with which this one must be compatible. Update it at each release."""

FORMER_LEVEL = 3
"""The highest store level that it supports."""

MARK = "of the version before"
"""The version that its daemons report. No other sources contain this text."""
LATER_MARK = "999.0 of a later version"

PACKAGES = ("transport", "quorum", "cfs", "clusterd")
Row = dict[str, Any]


class OtherVersion:
    """Sources in a directory, run with this interpreter and its libraries.

    mark: the version that its daemons report.
    """

    def __init__(self, directory: Path, mark: str) -> None:
        self.directory = directory
        self._mark = mark
        replace_line(directory / "clusterd" / "__init__.py", "__version__ = ", f'"{mark}"')

    @classmethod
    def former(cls, directory: Path) -> OtherVersion:
        """Return the version of COMMIT.

        Raises LookupError if the history of this checkout does not have the commit."""
        command = ["git", "archive", "--format=tar", COMMIT]
        try:
            done = subprocess.run(command, cwd=ROOT, capture_output=True, check=False)
        except OSError as error:
            raise LookupError(f"git is missing: {error}") from error
        if done.returncode:
            raise LookupError(done.stderr.decode(errors="replace").strip())
        subprocess.run(["tar", "-x", "-C", str(directory)], input=done.stdout, check=True)
        _keep_entry_points(directory)
        return cls(directory, MARK)

    @classmethod
    def later(cls, directory: Path) -> OtherVersion:
        """Return a version that supports one more store level than this one."""
        for package in PACKAGES:
            shutil.copytree(ROOT / package, directory / package, ignore=shutil.ignore_patterns("__pycache__", "*.so"))
        for name in ("LEVEL = ", "FILES_LEVEL = "):  # a mounted file system raises the store to the second one
            replace_line(directory / "cfs" / "limits.py", name, str(LEVEL + 1))
        return cls(directory, LATER_MARK)

    def clusterctl(self, *words: str, stdin: bytes = b"") -> tuple[int, Row, str]:
        """Run its command line with --json. Return the exit status, the object and stderr."""
        command = [sys.executable, "-m", "clusterd.cli.main", *words, "--json"]
        environment = {**os.environ, "PYTHONPATH": str(self.directory)}
        done = subprocess.run(
            command, cwd=self.directory, env=environment, input=stdin, capture_output=True, timeout=60, check=False
        )
        text = done.stdout.decode()
        return done.returncode, json.loads(text) if text.strip() else {}, done.stderr.decode()

    def up(self, name: str, directory: Path, *settings: str, arbiter: bool = False) -> Cluster:
        """Start three daemons, or two and an arbiter. A long token timeout keeps the ring stable on a busy machine."""
        options = [f"--set={one}" for one in ("system.sched_rr=no", "totem.token=3000", *settings)]
        self._lab(name, "up", *(("2", "--arbiter") if arbiter else ("3",)), f"--dir={directory}", *options)
        lab = layout.load(name)
        assert lab is not None
        cluster = Cluster(name, lab)
        waiting.wait_until_complete(lab, deadline(40.0), no_progress())
        assert all(self.is_running(cluster, node) for node in lab.ids)
        return cluster

    def start(self, cluster: Cluster, node: int) -> None:
        """Start a daemon on existing state."""
        self._lab(cluster.name, "start", str(node))
        assert self.is_running(cluster, node)

    def is_running(self, cluster: Cluster, node: int) -> bool:
        """Return True if this node's daemon runs this version, according to both its report and its import path."""
        reported = cluster.status(node)["node"]
        environment = Path(f"/proc/{reported['pid']}/environ").read_bytes().split(b"\0")
        path = next(entry for entry in environment if entry.startswith(b"PYTHONPATH="))
        its = path.removeprefix(b"PYTHONPATH=").split(b":")[0] == str(self.directory).encode()
        assert its == (reported["version"] == self._mark), (path, reported)
        return its

    def _lab(self, name: str, *words: str) -> None:
        status, _, stderr = self.clusterctl("--lab", name, "lab", *words)
        assert status == 0, stderr


def _keep_entry_points(directory: Path) -> None:
    """Let other sources find the entry points that they declare, instead of those of this interpreter's project."""
    groups = tomllib.loads((directory / "pyproject.toml").read_text())["project"]["entry-points"]
    sections = ([f"[{group}]", *map(" = ".join, entries.items())] for group, entries in groups.items())
    (metadata := directory / "clusterd-0.dist-info").mkdir()  # the first project of a name hides the others
    (metadata / "METADATA").write_text("Name: clusterd\nVersion: 0\n")
    (metadata / "entry_points.txt").write_text("".join(f"{line}\n" for lines in sections for line in lines))


def replace_line(file: Path, start: str, value: str) -> None:
    """Replace the value in the only line of a module that starts like this."""
    text, count = re.subn(rf"(?m)^{re.escape(start)}.*$", lambda _: start + value, file.read_text())
    assert count == 1, (file, start)
    file.write_text(text)

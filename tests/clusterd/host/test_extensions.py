"""clusterctl finds the commands of other packages through entry points, and works without them."""

from __future__ import annotations

import importlib.metadata
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

from clusterd.host import extensions

ROOT = Path(__file__).parents[3]


def test_the_entry_points_are_those_that_python_finds() -> None:
    """They are also those of pyproject.toml, and each can be loaded."""
    declared = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["entry-points"]
    for group, entries in declared.items():
        found = extensions.entry_points(group.removeprefix("clusterd."))
        assert found == entries == {one.name: one.value for one in importlib.metadata.entry_points(group=group)}
        assert all(map(extensions.load, found.values()))


@pytest.mark.slow
def test_commands_and_pages_work_without_the_package_guests(tmp_path: Path) -> None:
    for package in ("clusterd", "cfs", "quorum", "transport"):
        (tmp_path / package).symlink_to(ROOT / package)
    path = [str(tmp_path), *(one for one in sys.path if one and Path(one).resolve() != ROOT)]
    script = f"import sys; sys.path[:] = {path}; import clusterd.web.routes, clusterd.cli.main as m; m.main(['--help'])"
    done = subprocess.run([sys.executable, "-c", script], cwd="/", capture_output=True, text=True, check=True)
    assert "status" in done.stdout and "guest" not in done.stdout

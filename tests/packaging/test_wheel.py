"""The compiled wheel (packaging/compile/wheel.py) is complete, and a process detects whether its cores are compiled."""

from __future__ import annotations

import os
import subprocess
import sys
import tomllib
from pathlib import Path
from sysconfig import get_config_var
from zipfile import ZipFile

import pytest

from clusterd import __version__
from compile.copies import ROOT
from compile.product import link_data
from compile.wheel import pack

SUFFIX = get_config_var("EXT_SUFFIX")


def copy_of(place: Path, *names: str) -> Path:
    """Create files with the names of a compiled copy."""
    for name in names:
        (place / name).parent.mkdir(parents=True, exist_ok=True)
        (place / name).write_text("")
    return place


@pytest.mark.full
def test_the_wheel_has_the_libraries_and_the_sources(tmp_path: Path) -> None:
    """The wheel contains all libraries and sources, and its name includes the Python version."""
    library, shared = f"transport/replay{SUFFIX}", f"1a2b__mypyc{SUFFIX}"
    names = ["clusterd/__init__.py", "transport/__init__.py", "transport/replay.py", library, shared]
    wheel = pack(copy_of(tmp_path / "copy", *names), tmp_path / "dist")
    python = f"cp3{sys.version_info.minor}"
    assert wheel.name.startswith(f"clusterd-{__version__}-{python}-{python}-linux")
    held = ZipFile(wheel).namelist()
    assert set(names) <= set(held)
    assert "clusterd/systemd/clusterd.service" in held  # required by `clusterctl install`


@pytest.mark.full
def test_the_wheel_has_the_files_of_the_web_interface(tmp_path: Path) -> None:
    """Templates and styles are not compiled, but belong to the program."""
    copy = copy_of(tmp_path / "copy", "clusterd/__init__.py", "clusterd/web/__init__.py", f"clusterd/web/app{SUFFIX}")
    link_data(copy)
    held = ZipFile(pack(copy, tmp_path / "dist")).namelist()
    for folder in ("templates", "static"):
        files = {str(file.relative_to(ROOT)) for file in (ROOT / "clusterd/web" / folder).rglob("*") if file.is_file()}
        assert files and files <= set(held)
    assert any(name.endswith("/novnc/core/rfb.js") for name in held), "run `make assets`"


def test_the_wheel_requires_all_runtime_packages() -> None:
    """pip installs the same packages for the wheel as packaging/locks/base.in names for the other installations."""
    lines = (ROOT / "packaging/locks/base.in").read_text().splitlines()
    named = {line.partition("#")[0].strip() for line in lines} - {""}
    assert named == set(tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["dependencies"])


def test_a_process_knows_whether_its_cores_are_compiled(tmp_path: Path) -> None:
    """build() reports what Python would load, without loading it."""
    copy = copy_of(tmp_path, "transport/__init__.py", f"transport/endpoint{SUFFIX}", "transport/endpoint.py")
    for path, answer in (([], "interpreted"), ([copy], "compiled")):
        environment = {**os.environ, "PYTHONPATH": os.pathsep.join(map(str, [*path, ROOT]))}
        asked = [sys.executable, "-c", "from clusterd import build; print(build())"]
        done = subprocess.run(
            asked, env=environment, cwd=tmp_path / "transport", capture_output=True, text=True, check=True
        )
        assert done.stdout.strip() == answer

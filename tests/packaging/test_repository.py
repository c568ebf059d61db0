"""The repository that `make repo` creates (packaging/repo.sh)."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import pytest

from clusterd import __version__
from compile.copies import ROOT

pytestmark = [pytest.mark.system, pytest.mark.needs("apt-ftparchive", "gpg", "dpkg-deb")]


def pack(folder: Path, version: str) -> None:
    """Create an empty package."""
    control = folder / "tree/DEBIAN/control"
    control.parent.mkdir(parents=True, exist_ok=True)
    fields = {"Package": "clusterd", "Version": version, "Architecture": "all", "Maintainer": "a", "Description": "b"}
    control.write_text("".join(f"{name}: {value}\n" for name, value in fields.items()))
    command = [
        "dpkg-deb",
        "--build",
        "--root-owner-group",
        str(control.parents[1]),
        str(folder / f"clusterd_{version}_all.deb"),
    ]
    subprocess.run(command, check=True, capture_output=True)


def publish(place: Path) -> None:
    """Run repo.sh."""
    environment = {**os.environ, "KEYS": str(place / "keys"), "OUTPUT": str(place)}
    subprocess.run([str(ROOT / "packaging/repo.sh"), str(place / "repository")], env=environment, check=True)


def find_version(place: Path, release: str) -> str:
    """Return the version that apt would install from the repository, after checking its signature."""
    state = place / f"apt-{release}"
    (state / "lists/partial").mkdir(parents=True, exist_ok=True)
    source = state / "sources.list"
    source.write_text(f"deb [signed-by={place}/repository/clusterd.gpg] file:{place}/repository/{release} ./\n")
    (state / "status").touch()
    options = {
        "Dir::Etc::SourceList": source,
        "Dir::Etc::SourceParts": "-",
        "Dir::State::Lists": state / "lists",
        "Dir::State::Status": state / "status",
        "Dir::Cache": state,
        "APT::Sandbox::User": "root",
        "APT::Update::Error-Mode": "any",
    }
    words = [f"-o{name}={value}" for name, value in options.items()]
    subprocess.run(["apt-get", *words, "update"], check=True)
    shown = subprocess.run(["apt-cache", *words, "show", "clusterd"], capture_output=True, text=True, check=True).stdout
    return next(line.split()[1] for line in shown.splitlines() if line.startswith("Version:"))


def test_apt_accepts_the_repository(tmp_path: Path) -> None:
    """Each release finds its own newest package, and a second run keeps the key."""
    pack(tmp_path, "1.0~deb12")
    pack(tmp_path, "1.0~deb13")
    publish(tmp_path)
    key = (tmp_path / "repository/clusterd.gpg").read_bytes()
    assert (find_version(tmp_path, "12"), find_version(tmp_path, "13")) == ("1.0~deb12", "1.0~deb13")
    pack(tmp_path, "1.1~deb12")
    publish(tmp_path)
    assert (find_version(tmp_path, "12"), find_version(tmp_path, "13")) == ("1.1~deb12", "1.0~deb13")
    assert (tmp_path / "repository/clusterd.gpg").read_bytes() == key


def test_apt_sorts_a_development_version_before_its_release() -> None:
    ours = subprocess.check_output([ROOT / "packaging/deb.sh", "--version", "12"], text=True).strip()
    release, dev, _ = __version__.partition(".dev")
    for comparison in (("0.3.0~deb13", "lt", ours), (ours, "lt" if dev else "eq", f"{release}~deb12")):
        subprocess.run(["dpkg", "--compare-versions", *comparison], check=True)

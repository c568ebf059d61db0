"""`make assets` installs exactly the locked archives, and git never sees them. npm is a stand-in."""

from __future__ import annotations

import hashlib
import os
import shutil
import subprocess
import tarfile
from pathlib import Path

import pytest

from compile.copies import ROOT

ASSETS = "clusterd/web/static/assets"


@pytest.fixture
def checkout(tmp_path: Path) -> Path:
    """Return a checkout whose lock names the archive that its npm delivers."""
    for folder in ("packaging/locks", "clusterd/web/static", "bin", "package"):
        (tmp_path / folder).mkdir(parents=True)
    shutil.copy(ROOT / "packaging/assets.sh", tmp_path / "packaging")
    for name in ("wanted.js", "other.js"):
        (tmp_path / "package" / name).write_text(name)
    with tarfile.open(tmp_path / "one.tgz", "w:gz") as archive:
        archive.add(tmp_path / "package", "package")
    (tmp_path / "bin/npm").write_text(f"#!/bin/sh\ncp {tmp_path}/one.tgz . && echo one.tgz\n")
    (tmp_path / "bin/npm").chmod(0o755)
    digest = hashlib.sha256((tmp_path / "one.tgz").read_bytes()).hexdigest()
    (tmp_path / "packaging/locks/assets.lock").write_text(f"one one@1 {digest} wanted.js\n")
    return tmp_path


def fetch(checkout: Path) -> subprocess.CompletedProcess[str]:
    environment = {"PATH": f"{checkout}/bin:{os.environ['PATH']}"}
    return subprocess.run(["sh", checkout / "packaging/assets.sh"], env=environment, capture_output=True, text=True)


def test_the_listed_files_are_fetched_once(checkout: Path) -> None:
    assert fetch(checkout).returncode == 0
    assert [file.name for file in (checkout / ASSETS).glob("*/one/*")] == ["wanted.js"]
    (checkout / "one.tgz").unlink()
    assert fetch(checkout).returncode == 0


def test_an_archive_with_another_hash_is_refused(checkout: Path) -> None:
    with tarfile.open(checkout / "one.tgz", "w:gz") as archive:
        archive.add(checkout / "package/other.js", "package/wanted.js")
    done = fetch(checkout)
    assert done.returncode == 1 and "one@1 does not have the hash" in done.stderr
    assert not (checkout / ASSETS).exists()


def test_git_ignores_them() -> None:
    assert f"{ASSETS}/" in (ROOT / ".gitignore").read_text().split()

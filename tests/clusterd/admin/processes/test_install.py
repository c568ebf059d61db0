"""`clusterctl install` into a staging directory. tests/live/install/test_installed.py covers whole hosts."""

from __future__ import annotations

import os
import sys
from pathlib import Path

import pytest

from clusterd.admin.processes import install
from clusterd.admin.processes.install import PROGRAMS, InstallTarget
from clusterd.cli import complete, manual_pages
from clusterd.client import Denied, UsageError


@pytest.fixture
def target(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> InstallTarget:
    """Return the installation target of a package whose program is in /usr/lib/clusterd."""
    home = tmp_path / "usr/lib/clusterd"
    (home / "bin").mkdir(parents=True)
    for name in PROGRAMS:
        (home / "bin" / name).touch()
    monkeypatch.setattr(sys, "prefix", str(home))
    return InstallTarget(install.default_prefix(str(tmp_path)), str(tmp_path))


def files(target: InstallTarget) -> set[str]:
    return {
        str(path.relative_to(target.staging))
        for path in Path(target.staging).rglob("*")
        if not path.is_dir() and "lib/clusterd" not in str(path)
    }


def make(target: InstallTarget) -> None:
    install.install(target, manual_pages.write_pages, complete.SCRIPTS, lambda _: None)


def test_installed_files_refer_to_the_final_paths(target: InstallTarget):
    """Links and units contain the installed path, not that of the staging directory."""
    make(target)
    assert files(target) >= {
        *(f"usr/bin/{name}" for name in PROGRAMS),
        "etc/systemd/system/clusterd.service",
        "etc/systemd/system/clusterd-backup.timer",
        "usr/share/man/man8/clusterctl.8",
        "usr/share/zsh/site-functions/_clusterctl",
        "usr/share/clusterd/prometheus-alerts.yml",
        "usr/share/clusterd/grafana-dashboard.json",
    }
    assert Path(target.staging, "usr/bin/clusterd").readlink() == Path("/usr/lib/clusterd/bin/clusterd")
    unit = Path(target.staging, "etc/systemd/system/clusterd.service").read_text()
    assert 'ExecStart="/usr/lib/clusterd/bin/clusterd" ' in unit


@pytest.mark.system
@pytest.mark.needs("root")
def test_uninstall_removes_only_what_install_created(target: InstallTarget):
    """After installing twice, uninstalling once removes everything except other programs' files."""
    foreign = Path(target.staging, "usr/bin/other")
    foreign.parent.mkdir(parents=True)
    foreign.touch()
    make(target)
    make(target)
    pvecm = Path(target.staging, "usr/bin/pvecm")
    pvecm.unlink()
    pvecm.write_text("another one")
    install.uninstall(target, lambda _: None)
    assert files(target) == {"usr/bin/other", "usr/bin/pvecm"}
    assert not Path(target.staging, "usr/share/clusterd").exists()


def test_a_program_that_the_service_cannot_read_is_refused(monkeypatch: pytest.MonkeyPatch, target: InstallTarget):
    """A program in /home or /root is refused, because the systemd unit hides these directories from the daemon."""
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    monkeypatch.setattr(install, "HIDDEN", (target.staging,))
    monkeypatch.setattr(install, "has_systemd", lambda: True)
    with pytest.raises(UsageError, match="the systemd service cannot read"):
        install.install(InstallTarget(Path("/usr/local")), manual_pages.write_pages, {}, lambda _: None)


def test_without_systemd_the_program_can_be_in_any_directory(monkeypatch: pytest.MonkeyPatch, target: InstallTarget):
    """Without systemd, any directory is accepted. A note tells the builder of an image that the units will not work."""
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    monkeypatch.setattr(install, "HIDDEN", (target.staging,))
    monkeypatch.setattr(install, "has_systemd", lambda: False)
    notes: list[str] = []
    install._check(InstallTarget(Path("/usr/local")), notes.append)
    assert len(notes) == 1 and "if this host will boot with systemd" in notes[0]


def test_only_root_can_install(monkeypatch: pytest.MonkeyPatch, target: InstallTarget):
    """Without root privileges, the installation fails before it changes anything."""
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    with pytest.raises(Denied):
        install.install(InstallTarget(Path("/usr/local")), manual_pages.write_pages, {}, lambda _: None)


def test_an_installation_from_the_sources_leaves_the_files_of_a_package_alone(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    """If `uninstall` removed them, needrestart would switch off the guests of the package's node."""
    monkeypatch.setattr(install, "PACKAGED", tmp_path)
    rules, target = Path("/etc/needrestart/conf.d/clusterd.conf"), InstallTarget(Path("/usr/local"))
    assert rules in dict(install._texts(target, {}))
    (tmp_path / "current").mkdir()
    assert rules not in dict(install._texts(target, {}))

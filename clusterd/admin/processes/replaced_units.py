"""Replaces the systemd units of corosync and pmxcfs with units of the same names, which start clusterd-compat.

Other packages require these names. Units in /etc/systemd/system override those of the packages corosync and
pve-cluster, even while dpkg installs or upgrades these packages. Unlike a dpkg diversion, the replacement can be
postponed until this host is in a clusterd cluster. Until then, a corosync cluster may still be running here.
"""

from __future__ import annotations

import shutil
import sys
from pathlib import Path

import clusterd
from clusterd.host.deadlines import require_systemctl, systemctl
from clusterd.state.node_paths import DEFAULT_CONFIG

UNITS = ("corosync.service", "pve-cluster.service")
FOLDER = Path("/etc/systemd/system")
PROGRAM = "clusterd-compat"
"""The program that the units start. Its command is only installed on hosts that need the units."""
_IN_USE = {
    "corosync.service": Path("/etc/corosync/corosync.conf"),
    "pve-cluster.service": Path("/var/lib/pve-cluster/config.db"),
}
"""Unit -> a file that exists if the unit's package has been configured."""


def unit_folder() -> Path:
    """Return the directory with the unit files of this program."""
    package = Path(clusterd.__file__).parent  # in a checkout, the units are beside the package
    return next(one for one in (package / "systemd", package.parent / "systemd") if one.is_dir())


def is_wanted() -> bool:
    """Return True if the package clusterd-compat, or `clusterctl install --compat`, has been installed."""
    return shutil.which(PROGRAM) is not None


def replace_units() -> list[str]:
    """Stop the systemd units of corosync and pmxcfs, and write clusterd's replacements for them.

    Return the names of the units that changed. If this host is not in a clusterd cluster, a unit is left alone if its
    program is already configured. Raises Failed and OSError.
    """
    changed = []
    for name in UNITS:
        text = (unit_folder() / name).read_text().replace("@BINDIR@", str(Path(sys.prefix, "bin")))
        path = FOLDER / name
        if _is_ours(path):
            if path.read_text() == text:
                continue
        elif DEFAULT_CONFIG.exists():
            _stop(name)
        elif _IN_USE[name].exists():
            continue
        write_file(path, text)
        changed.append(name)
    _reload(changed)
    return changed


def write_file(path: Path, text: str, mode: int = 0o644) -> None:
    """Atomically write a unit, or another installed file that all users may read. Raises OSError."""
    path.parent.mkdir(parents=True, exist_ok=True)  # FOLDER is missing in a container without systemd
    new = path.with_name(f".{path.name}.new")
    new.write_text(text)
    new.chmod(mode)
    new.replace(path)


def start_enabled() -> None:
    """Start each replaced unit that its package, pcs or an administrator has enabled.

    The cluster works without them, so a failure is no error here. `clusterctl doctor` reports it.
    """
    for name in replaced_units() if _has_systemd() else ():
        if systemctl("is-enabled", name).returncode == 0:
            systemctl("start", name)


def restore_units() -> list[str]:
    """Stop and remove clusterd's replacement units, so that the original corosync and pmxcfs units apply again.

    Return the names of the removed units. The original units are not started, but remain enabled.
    Raises Failed and OSError.
    """
    removed = replaced_units()
    for name in removed:
        _stop(name)
        (FOLDER / name).unlink()
    _reload(removed)
    return removed


def replaced_units() -> list[str]:
    """Return the names of the units that `replace_units` has written."""
    return [name for name in UNITS if _is_ours(FOLDER / name)]


def _is_ours(path: Path) -> bool:
    try:
        return f"/{PROGRAM}" in path.read_text()
    except (OSError, UnicodeDecodeError):
        return False


def _reload(changed: list[str]) -> None:
    """Run `systemctl daemon-reload` if any units have changed."""
    if changed and _has_systemd():
        require_systemctl("daemon-reload")


def _stop(name: str) -> None:
    """Stop a unit, if systemd knows it. Raises Failed."""
    if _has_systemd() and require_systemctl("show", "--value", "--property=LoadState", name).strip() != "not-found":
        require_systemctl("stop", name)


def _has_systemd() -> bool:
    return Path("/run/systemd/system").is_dir()  # not in an image under construction

"""Checks the programs, units, directories and disk space that a changeover needs, leaving this host unchanged."""

from __future__ import annotations

import contextlib
import os
import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path

from clusterd.admin.importing import pacemaker, programs
from clusterd.admin.importing.findings import Findings
from clusterd.admin.importing.programs import CLUSTER_MANAGER, COROSYNC, LOCAL_MANAGER, PACEMAKER, PMXCFS, QDEVICE
from clusterd.admin.processes import replaced_units, service
from clusterd.client import Conflict, Failed
from clusterd.host import owner

_SMALL_FILES = 1 << 20
"""Free bytes for a configuration, its copy and the keys."""
_NOT_LOADABLE = ("bad-setting", "error")


def check_programs(findings: Findings) -> None:
    """Check that the cluster's programs can be stopped and started, and that dlm_controld and sbd are not running."""
    for name, reason in (
        ("dlm_controld", "file systems and volumes that use its locks would freeze: unmount them, then stop it"),
        ("sbd", "it would reset this host: disable it, and enable it again after the change"),
    ):
        if programs.find_processes(name):
            findings.refuse(Conflict(f"{name} is running on this host", reason))
    if programs.is_running(PACEMAKER):
        with findings.attempt():
            pacemaker.check_tools()
    if not service.has_systemd():
        return
    for program in (PACEMAKER, LOCAL_MANAGER, CLUSTER_MANAGER, QDEVICE, PMXCFS, COROSYNC):
        unit = f"{program.unit}.service"
        state = service.systemctl("is-active", unit).stdout.strip()
        if programs.is_running(program) and state in ("inactive", "failed"):
            text = f"{program.process} was not started by systemd, which therefore cannot stop it"
            findings.refuse(Conflict(text, f"stop it, then run systemctl start {program.unit}"))
    for program in (COROSYNC, PMXCFS, QDEVICE):
        unit = f"{program.unit}.service"
        path = replaced_units.FOLDER / unit
        if path.is_file() and unit not in replaced_units.replaced_units():  # a mask is a link to a device
            text = f"{path} prevents masking {program.unit}, which must not start beside clusterd"
            hint = "move it to /usr/local/lib/systemd/system/, then run systemctl daemon-reload"
            findings.refuse(Conflict(text, hint))
    try_directory(findings, replaced_units.FOLDER)


def check_own_units(findings: Findings) -> None:
    """Check that systemd can start clusterd, both now and at boot. Do nothing on a host without systemd."""
    if not service.has_systemd():
        return
    state = service.systemctl("is-enabled", "clusterd.service").stdout.strip()
    if state.startswith("masked"):
        findings.refuse(Conflict("clusterd.service is masked", "run systemctl unmask clusterd"))
    elif state in ("", "not-found"):
        text = "clusterd.service is not installed, so no cluster stack would start at boot"
        findings.refuse(Conflict(text, "run clusterctl install"))
    elif service.systemctl("show", "--value", "-p", "LoadState", "clusterd.service").stdout.strip() in _NOT_LOADABLE:
        hint = "correct the unit and its drop-ins; systemd-analyze verify clusterd.service shows the error"
        findings.refuse(Conflict("systemd cannot load clusterd.service", hint))


def try_directory(findings: Findings, directory: Path, needed: int = _SMALL_FILES) -> bool:
    """Return True if a directory has `needed` bytes of free space and a test file can be written there.

    Any problem is added to `findings`.
    """
    with findings.attempt(), scratch_directory(directory) as scratch:
        if (free := shutil.disk_usage(scratch).free) < needed:
            text = f"{scratch.parent} has {free >> 20} MiB of free space, but {needed >> 20} MiB are needed"
            raise Failed(text, "delete files there, or enlarge the file system")
        with (scratch / "file").open("wb", buffering=0) as file:
            file.write(bytes(4096))
            os.fsync(file)
        return True
    return False


@contextlib.contextmanager
def scratch_directory(directory: Path) -> Iterator[Path]:
    """Yield a temporary directory in `directory` or, if that does not exist yet, in its nearest existing parent.

    The `with` block runs with the rights of the containing directory's owner. Any OSError is raised as Failed.
    """
    present = next(one for one in (directory, *directory.parents) if os.path.lexists(one))
    try:
        with owner.rights_of_owner(present), tempfile.TemporaryDirectory(prefix=".import-", dir=present) as scratch:
            yield Path(scratch)
    except OSError as error:
        hint = f"it must be a directory on a writable disk: see findmnt -T {present} and lsattr -d {present}"
        raise Failed(f"cannot write in {present}: {error.strerror}", hint) from None

"""Runs programs as their systemd units do: with the same command line, user, groups, capabilities and umask.

Only root can do this; other users run the same command line with the rights that they have. A real systemd, which also
applies settings such as the system call filter, runs in tests/live/install/test_installed.py.
"""

from __future__ import annotations

import configparser
import os
import shlex
import subprocess
import sys
import tomllib
from collections.abc import Mapping, Sequence
from pathlib import Path

import pytest

from tests.harness.processes import ROOT

NOBODY = 65534
PACKAGES = [str(ROOT), *(path for path in sys.path if path.endswith("site-packages"))]
"""The directories with this checkout's code and the packages that it needs."""


def python_for_all_users() -> str:
    """Return a Python interpreter with which every user can run this checkout's code, or skip the test."""
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join(PACKAGES)}
    user = ["setpriv", f"--reuid={NOBODY}", f"--regid={NOBODY}", "--clear-groups"]
    for python in (sys.executable, "/usr/bin/python3"):  # the first may be in a home directory without access
        trial = [*user, "env", python, "-c", "import clusterd.daemon, encodings"]
        if subprocess.run(trial, env=environment, cwd="/", capture_output=True, check=False).returncode == 0:
            return python
    pytest.skip("this checkout or its python cannot be read by an ordinary user")


def write_program(
    name: str, folder: Path, python: str = sys.executable, packages: Sequence[str] = tuple(PACKAGES)
) -> str:
    """Write a program's start script as pip does, and return its path.

    The program and the processes that it starts run the code of this checkout.

    packages: other paths of PACKAGES.
    """
    scripts = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["scripts"]
    module, _, function = scripts[name].partition(":")
    paths = [f"sys.path[:0] = {[*packages]}", f"os.environ['PYTHONPATH'] = {os.pathsep.join(packages)!r}"]
    lines = ["import os, sys", *paths, f"from {module} import {function}", f"sys.exit({function}())"]
    path = folder / name
    path.write_text("\n".join([f"#!{python}", *lines, ""]))
    path.chmod(0o755)
    return str(path)


def unit_command(name: str, programs: Path, options: Mapping[str, str] | None = None) -> list[str]:
    """Return the command line that starts a program as its unit does.

    programs: the directory with the program, which replaces @BINDIR@.
    options:  new values for some of the options that the unit passes, such as paths.
    """
    service = _read_service(name)
    command = shlex.split(service["ExecStart"].replace("@BINDIR@", str(programs)))
    for option, value in (options or {}).items():
        command[command.index(option) + 1] = value
    return [*_rights(service, service.get("User")), *command]


def capabilities_of(name: str) -> list[str]:
    """Return the start of a command line that applies the capabilities and the umask of a unit, but not its user."""
    return _rights(_read_service(name), None)


def _read_service(name: str) -> configparser.SectionProxy:
    unit = configparser.RawConfigParser(strict=False)
    unit.optionxform = str  # type: ignore[assignment,method-assign]
    unit.read_string((ROOT / "systemd" / f"{name}.service").read_text())
    return unit["Service"]


def _rights(service: configparser.SectionProxy, user: str | None) -> list[str]:
    """Return the start of a command line that applies a unit's umask and, if this user may, its other rights.

    user: the user to change to, or None.
    """
    shell = ["/bin/sh", "-c", f'umask {service["UMask"]}; exec "$@"', "sh"]
    if os.geteuid() != 0:
        return shell
    ambient = _capabilities(service.get("AmbientCapabilities", ""))
    bounding = _capabilities(service["CapabilityBoundingSet"])
    words = [*shell, "setpriv", "--bounding-set", bounding, "--inh-caps", ambient]
    if user:
        words += ["--reuid", user, "--regid", service["Group"], "--init-groups", "--ambient-caps", ambient]
    if service.getboolean("NoNewPrivileges"):
        words.append("--no-new-privs")
    return [*words, "--"]


def _capabilities(names: str) -> str:
    """Translate a list of capabilities from systemd's format to that of setpriv."""
    return ",".join(["-all", *(f"+{name.removeprefix('CAP_').lower()}" for name in names.split())])

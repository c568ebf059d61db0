"""Finds out whether the services beside the daemon have really started or restarted.

The exit status of systemctl does not tell: nothing waits for the mount's job, and clusterd-guests is restarted as a
part of clusterd.service.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from clusterd.admin.processes import detached, service
from clusterd.client import Failed
from clusterd.host.deadlines import require_systemctl
from clusterd.host.waiting import wait_until
from clusterd.state.node_paths import NodePaths

RESTARTED = (*service.UNITS, "clusterd-guests")
"""The services that `clusterctl node restart` restarts, if they are running."""
JOB_TIMEOUT = 130.0
"""Seconds to wait for a service's restart. systemd allows the mount 60 seconds to stop, and 60 to start."""


class UnitState(NamedTuple):
    """The state of a service in systemd.

    invocation:  changes with each start.
    has_crashed: True if systemd has had to start it again by itself.
    """

    is_active: bool
    is_disabled: bool
    is_loaded: bool
    has_job: bool
    has_crashed: bool
    invocation: str


def read_state(unit: str) -> UnitState:
    """Ask systemd about a service. Raises Failed."""
    names = "ActiveState,UnitFileState,LoadState,Job,NRestarts,InvocationID"
    lines = require_systemctl("show", f"--property={names}", f"{unit}.service").splitlines()
    values = dict(line.split("=", 1) for line in lines)
    return UnitState(
        is_active=values.get("ActiveState") == "active",
        is_disabled=values.get("UnitFileState") == "disabled",
        is_loaded=values.get("LoadState") not in service.NOT_STARTABLE,
        has_job=bool(values.get("Job")),
        has_crashed=values.get("NRestarts", "0") != "0",
        invocation=values.get("InvocationID", ""),
    )


def find_start_failures(paths: NodePaths) -> list[str]:
    """Return a warning for each service that `service.start` could not start or enable. Raises Failed."""
    warnings = []
    for unit in service.UNITS[1:] if service.uses_systemd(paths) else ():
        state = read_state(unit)
        is_starting = state.has_job and not state.has_crashed
        if state.is_loaded and not state.is_active and not is_starting:
            warnings.append(f"{unit} has failed: run journalctl -u {unit}")
        elif state.is_disabled:
            warnings.append(f"{unit} will not start at boot: run systemctl enable {unit}")
    return warnings


def list_running(paths: NodePaths) -> dict[str, str]:
    """Return the running services of this host, each with its invocation in systemd or "". Raises Failed."""
    if service.uses_systemd(paths):
        states = {unit: read_state(unit) for unit in RESTARTED}
        return {unit: state.invocation for unit, state in states.items() if state.is_active}
    return {name: "" for name in RESTARTED if paths.is_default and detached.is_running(paths, name)}


def check_restarted(paths: NodePaths, before: Mapping[str, str]) -> None:
    """Wait for the restart of these services. Raises Failed unless each of them runs in a new process.

    before: the result of `list_running` before the restart.
    """
    if not before:
        return
    if service.uses_systemd(paths):
        failures = {unit: text for unit, old in before.items() if (text := _describe_failure(unit, old))}
        logs = " ".join(f"-u {unit}" for unit in failures)
        hint = f"run `journalctl {logs}`, remove the cause, then run `systemctl restart {' '.join(failures)}`"
    else:
        service.wait_for_companions(paths)
        failures = {name: "is not running" for name in before if not detached.is_running(paths, name)}
        logs = " and ".join(str(detached.log_path(paths, name)) for name in failures)
        hint = f"see {logs}, remove the cause, then run `clusterctl start`"
    if failures:
        listed = ", and ".join(f"{unit} {text}" for unit, text in failures.items())
        raise Failed(f"the restart of this node is incomplete: {listed}", hint)


def _describe_failure(unit: str, old_invocation: str) -> str:
    """Wait for the service's job, and return a phrase such as `is not running`, or "" if the restart has worked."""
    wait_until(lambda: not read_state(unit).has_job, JOB_TIMEOUT, 0.05)
    state = read_state(unit)
    if not state.is_active:
        return "is not running"
    return "still runs its old process" if state.invocation == old_invocation else ""

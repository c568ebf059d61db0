"""The unit files are valid and hardened, and have the settings that the processes need."""

import configparser
import re
import subprocess
import sys
from pathlib import Path

import pytest

from clusterd.host import power

FOLDER = Path(__file__).parents[2] / "systemd"
UNIT = FOLDER / "clusterd.service"
MOUNT = FOLDER / "clusterd-mount.service"
MOUNT_POINT = FOLDER / "clusterd-mount-point.service"
WEB = FOLDER / "clusterd-web.service"
FIREWALL = FOLDER / "clusterd-firewall.service"
BACKUP = FOLDER / "clusterd-backup.service"
ARBITER = FOLDER / "clusterd-qnetd.service"
TERMINAL = FOLDER / "clusterd-terminal@.service"
SOCKET = FOLDER / "clusterd-terminal.socket"
POWER, POWER_SOCKET = FOLDER / "clusterd-power@.service", FOLDER / "clusterd-power.socket"
GUESTS, GUEST = FOLDER / "clusterd-guests.service", FOLDER / "clusterd-guest@.service"
GUARD, FENCE = FOLDER / "clusterd-guests-guard.service", FOLDER / "clusterd-guests-fence.service"
COROSYNC, PMXCFS = FOLDER / "corosync.service", FOLDER / "pve-cluster.service"
NAMESPACED = re.compile(
    "Private(Tmp|Devices|Mounts|Network|IPC)|Protect(System|Home|Proc|ControlGroups|Kernel.*)|ProcSubset|MountFlags|"
    "Root(Directory|Image)|DynamicUser|LogNamespace|(Load|Set)Credential.*|.*(Paths|Images|FileSystem)"
)
"""Settings that create a mount namespace for a service (systemd.exec(5), PrivateMounts=)."""

needs_systemd = pytest.mark.needs("systemd-analyze")


def rendered(unit: Path, folder: Path) -> Path:
    """Return the unit as installed, with @BINDIR@ replaced by a directory that contains the programs."""
    bindir = folder / "a directory" / "bin"
    bindir.mkdir(parents=True)
    for program in {unit.stem.removesuffix("@"), "clusterctl", "clusterd-compat", "clusterd-guests"}:
        (bindir / program).symlink_to(sys.executable)
    copy = folder / unit.name
    copy.write_text(unit.read_text().replace("@BINDIR@", str(bindir)).replace("@PYTHON_PATHS@", ""))
    return copy


def settings(unit: Path) -> configparser.RawConfigParser:
    parsed = configparser.RawConfigParser(strict=False)
    parsed.optionxform = str  # type: ignore[assignment,method-assign]
    parsed.read_string(unit.read_text())
    return parsed


@pytest.mark.system
@needs_systemd
@pytest.mark.parametrize(
    "unit",
    [UNIT, MOUNT, MOUNT_POINT, WEB, FIREWALL, BACKUP, ARBITER, COROSYNC, PMXCFS, GUESTS, GUEST, GUARD, FENCE],
    ids=lambda unit: unit.stem,
)
def test_systemd_accepts_the_unit(unit: Path, tmp_path: Path):
    """`systemd-analyze verify` reports no problems."""
    command = ["systemd-analyze", "verify", str(rendered(unit, tmp_path))]
    run = subprocess.run(command, capture_output=True, text=True, check=False)
    complaints = [line for line in run.stderr.splitlines() if "clusterd" in line]
    assert (run.returncode, complaints) == (0, [])


@pytest.mark.system
@needs_systemd
@pytest.mark.parametrize(
    ("unit", "most"),
    [
        (UNIT, 3.0),
        (MOUNT, 3.8),
        (WEB, 1.5),
        (FIREWALL, 2.2),
        (BACKUP, 1.2),
        (ARBITER, 1.5),
        (COROSYNC, 2.2),
        (PMXCFS, 2.2),
        (GUEST, 1.5),
        (GUARD, 2.2),
    ],
    ids=lambda value: getattr(value, "stem", ""),
)
def test_exposure_is_limited(unit: Path, most: float, tmp_path: Path):
    """The exposure level computed by systemd stays below a limit."""
    run = subprocess.run(
        ["systemd-analyze", "security", "--offline=true", "--no-pager", str(rendered(unit, tmp_path))],
        capture_output=True,
        text=True,
        check=False,
    )
    level = re.search(r"Overall exposure level for \S+: ([\d.]+)", run.stdout)
    assert level and float(level[1]) <= most, run.stdout[-400:] + run.stderr


@pytest.mark.parametrize("unit", [MOUNT, MOUNT_POINT], ids=lambda unit: unit.stem)
def test_the_mount_is_visible_to_all_processes(unit: Path):
    """The unit of clusterd-mount has no setting that creates a mount namespace, in which only the process itself would
    see the mount. MountFlags=shared does not help."""
    assert [name for name in settings(unit)["Service"] if NAMESPACED.fullmatch(name)] == []
    assert NAMESPACED.fullmatch("ReadWritePaths") and NAMESPACED.fullmatch("ProtectKernelLogs")


def test_the_mount_outlives_a_restart_of_the_daemon():
    """Stopping or restarting clusterd does not stop or restart clusterd-mount."""
    unit = settings(MOUNT)["Unit"]
    assert {name for name, value in unit.items() if "clusterd.service" in value} == {"Wants", "After"}


def test_unit_never_passes_lab():
    """The unit never passes --lab, so the daemon accepts no simulated cuts."""
    assert "--lab" not in UNIT.read_text()


def test_journald_drops_no_line_of_the_record():
    """With its default limit, a flood of changes would hide the next one. systemd 252 ignores a limit of 0."""
    service = settings(UNIT)["Service"]
    assert service["LogRateLimitIntervalSec"] == "1s" and int(service["LogRateLimitBurst"]) >= 1_000_000


def test_systemd_restarts_without_limit():
    """systemd restarts clusterd any number of times, for example while the disk is full, but not after a configuration
    error."""
    unit = settings(UNIT)
    assert unit["Unit"]["StartLimitIntervalSec"] == "0"
    assert (unit["Service"]["Restart"], unit["Service"]["RestartPreventExitStatus"]) == ("on-failure", "2")


@pytest.mark.system
@needs_systemd
@pytest.mark.parametrize(
    ("unit", "service"), [(BACKUP.with_suffix(".timer"), BACKUP), (SOCKET, TERMINAL), (POWER_SOCKET, POWER)]
)
def test_units_that_start_services_are_valid(unit: Path, service: Path, tmp_path: Path):
    """The timer of the backup and the sockets belong to services that exist."""
    rendered(service, tmp_path)
    copy = tmp_path / unit.name
    copy.write_text(unit.read_text())
    run = subprocess.run(["systemd-analyze", "verify", str(copy)], capture_output=True, text=True, check=False)
    assert (run.returncode, [line for line in run.stderr.splitlines() if "clusterd" in line]) == (0, [])


def test_only_the_web_service_can_open_terminals():
    """The socket is closed to all other users of the host, and stops with the web service."""
    unit = settings(SOCKET)
    assert (unit["Socket"]["SocketUser"], unit["Socket"]["SocketMode"]) == ("clusterd-web", "0600")
    assert unit["Unit"]["PartOf"] == "clusterd-web.service"
    assert SOCKET.name in settings(WEB)["Unit"]["Wants"].split()


def test_only_the_daemon_can_power_the_host_off():
    """The socket is closed to all other users of the host, and no command of systemctl starts its service."""
    unit = settings(POWER_SOCKET)["Socket"]
    assert (unit["ListenStream"], unit["SocketUser"], unit["SocketMode"]) == (power.SOCKET, "clusterd", "0600")
    assert settings(POWER)["Unit"].getboolean("RefuseManualStart")
    assert all(POWER_SOCKET.name in settings(UNIT)["Unit"][key].split() for key in ("Wants", "After"))

"""Installs clusterd's commands, systemd units, users, directories, shell completion and manual pages on this host.

`make install` or pip has already installed the program in a Python environment, which these files refer to. Each step
can be repeated, for example after an update. Uninstalling removes only the files that the current version would
install.
"""

from __future__ import annotations

import contextlib
import pwd
import shutil
import sys
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path

import clusterd
from clusterd.admin.processes import replaced_units, update_tools
from clusterd.admin.processes.service import has_systemd
from clusterd.admin.shared.report import ReportStep
from clusterd.auth.credentials import WEB_USER
from clusterd.client import Failed, UsageError
from clusterd.control.codes import DEFAULT_SOCKET
from clusterd.host import extensions
from clusterd.host.deadlines import require_systemctl, run_command
from clusterd.state.node_paths import DEFAULT_CONFIG, DEFAULT_STATE, USER, node_paths, require_root

_OWN_PROGRAMS = ("clusterctl", "clusterd", "clusterd-mount", "clusterd-web", "clusterd-firewall", "pvecm")
PROGRAMS = (*_OWN_PROGRAMS, *extensions.entry_points("programs"))
_PROXMOX_PROGRAMS = {"pvecm": "/usr/bin/pvecm", "qm": "/usr/sbin/qm"}
_ALL_PROGRAMS = (*PROGRAMS, replaced_units.PROGRAM)
ARBITER_UNIT = "clusterd-qnetd.service"
"""The unit that only packaging/install-qnetd.sh installs, on a host outside the cluster."""
PACKAGED, DPKG_FILES = Path("/usr/lib/clusterd"), Path("/var/lib/dpkg/info/clusterd.list")
HIDDEN = ("/home", "/root", "/run/user", "/tmp", "/var/tmp")
"""Directories that the systemd units hide from the daemon (ProtectHome=, PrivateTmp=)."""
SHARED = "share/clusterd"
"""Directory of the alert rules and the dashboard, below the prefix."""


@dataclass(frozen=True, slots=True)
class InstallTarget:
    """The directories of an installation.

    prefix:  directory for commands, manual pages and shell completion.
    staging: replaces `/` when building a package; "" to install on this host.
    """

    prefix: Path
    staging: str = ""

    def at(self, path: Path | str) -> Path:
        """Return the location of `path` below the staging directory."""
        return Path(f"{self.staging}{path}")

    @property
    def programs(self) -> Path:
        """The directory that contains the programs after installation."""
        return Path(sys.prefix.removeprefix(self.staging), "bin")


def default_prefix(staging: str = "") -> Path:
    """Return the prefix that `make install` used, or /usr/local if the program was installed with pip."""
    home = Path(sys.prefix.removeprefix(staging))
    return home.parents[1] if home.parts[-2:] == ("lib", "clusterd") else Path("/usr/local")


def install(
    target: InstallTarget,
    pages: Callable[[str, Iterable[str]], list[str]],
    scripts: dict[str, str],
    report: ReportStep,
    compat: bool = False,
) -> None:
    """Install all parts of clusterd except the Python package itself.

    pages:   a function that writes the manual pages of the given programs to a directory.
    scripts: the completion script for each shell.
    compat:  also install the sockets that replace those of corosync and pmxcfs. If they are already installed, they
             are kept regardless of this argument.
    Raises Denied if not run as root.
    Raises UsageError if other users cannot run the program.
    May also raise Failed or OSError.
    """
    programs = (*PROGRAMS, replaced_units.PROGRAM) if compat or _has_compat(target) else PROGRAMS
    _check(target, report)
    if not target.staging:
        create_users(report)
        _check_daemon_user()
        node_paths(None, None, DEFAULT_SOCKET).make_directories()
        report(f"{DEFAULT_CONFIG.parent} and {DEFAULT_STATE} now belong to {USER}")
    _commands(target, programs, report)
    for path, text in _texts(target, scripts):
        replaced_units.write_file(target.at(path), text, 0o755 if path.parent == update_tools.HOOKS else 0o644)
    pages(str(target.at(target.prefix / "share/man")), programs)
    report(f"installed manual pages and completion for {', '.join(scripts)} in {target.prefix}/share")
    report(f"installed alert rules for Prometheus and a dashboard for Grafana in {target.prefix / SHARED}")
    report("configured needrestart and unattended-upgrades not to restart guests, and to restart one node at a time")
    if target.staging:
        return
    if replaced_units.PROGRAM in programs and (units := replaced_units.replace_units()):
        report(f"replaced the systemd units {' and '.join(units)}")
    if has_systemd():
        require_systemctl("daemon-reload")
        report("installed the systemd units; they start once this host is in a cluster")
    else:  # this may be an image under construction, whose systemd will find the units
        report("installed the systemd units; if this host boots without systemd, run clusterctl start after each boot")


def uninstall(target: InstallTarget, report: ReportStep) -> None:
    """Remove what `install` created, except users, configuration and data. Raises Denied, Failed, OSError."""
    require_root()
    if not target.staging and shutil.which("systemctl"):  # also works where systemd is not running
        if installed := [unit.name for unit in _units() if (replaced_units.FOLDER / unit.name).exists()]:
            require_systemctl("disable", *installed)
        replaced_units.restore_units()
    for name in _ALL_PROGRAMS:
        link = target.at(target.prefix / "bin" / name)
        if _ours(link, target):
            link.unlink()
    for path, _ in _texts(target, dict.fromkeys(_COMPLETION, "")):
        target.at(path).unlink(missing_ok=True)
    with contextlib.suppress(OSError):  # missing, or an administrator has files there
        target.at(target.prefix / SHARED).rmdir()
    for page in target.at(target.prefix / "share/man").glob("man8/*.8"):
        if page.stem in _ALL_PROGRAMS:
            page.unlink()
    if not target.staging and has_systemd():
        require_systemctl("daemon-reload")
    report("removed commands, systemd units, manual pages, completion, and files for monitoring and updates")


def list_installed(target: InstallTarget) -> dict[str, str]:
    """Return the installed files with their contents, and clusterd's users."""
    paths = [target.prefix / "bin" / name for name in _ALL_PROGRAMS]
    paths += [replaced_units.FOLDER / name for name in replaced_units.replaced_units()]
    paths += [path for path, _ in _texts(target, dict.fromkeys(_COMPLETION, ""))]
    paths += [target.prefix / "share/man/man8" / f"{name}.8" for name in _ALL_PROGRAMS]
    found = {}
    for path in map(target.at, paths):
        with contextlib.suppress(FileNotFoundError):
            found[str(path)] = str(path.readlink()) if path.is_symlink() else path.read_text()
    if not target.staging:
        found |= {f"user {one.pw_name}": "" for one in pwd.getpwall() if one.pw_name in (USER, WEB_USER)}
    return found


def is_packaged() -> bool:
    """Return True if a Debian package has installed this program."""
    return Path(sys.prefix).is_relative_to(PACKAGED) and DPKG_FILES.exists()


def refuse_package(target: InstallTarget) -> None:
    """Raise UsageError if a Debian package has installed this program, because apt manages its files."""
    if not target.staging and is_packaged():
        raise UsageError("clusterd was installed as a Debian package", "use apt install, upgrade or remove clusterd")


def _has_compat(target: InstallTarget) -> bool:
    return target.at(target.prefix / "bin" / replaced_units.PROGRAM).is_symlink()


def _check(target: InstallTarget, report: ReportStep) -> None:
    missing = [name for name in PROGRAMS if not Path(sys.prefix, "bin", name).exists()]
    if missing:
        text = f"{missing[0]} is missing from {sys.prefix}/bin"
        raise UsageError(text, "run clusterctl from the environment in which clusterd is installed")
    if target.staging:
        return
    require_root()
    for path in map(Path, (sys.prefix, sys.base_prefix, clusterd.__file__)):
        if any(path.resolve().is_relative_to(hidden) for hidden in HIDDEN):
            text, hint = f"the systemd service cannot read {path}", "install clusterd in another directory"
            if has_systemd():
                raise UsageError(text, f"{hint}, with /usr/bin/python3")
            report(f"{text}; if this host will boot with systemd, {hint}")
            return


def create_users(report: ReportStep) -> None:
    """Create the users that run the daemon and the web service. Raises Failed."""
    for name, home in ((USER, str(DEFAULT_STATE)), (WEB_USER, "/nonexistent")):
        try:
            pwd.getpwnam(name)
        except KeyError:
            options = ["--system", "--user-group", "--no-create-home", "--home-dir", home]
            _run("useradd", *options, "--shell", "/usr/sbin/nologin", name)
            report(f"created user {name}")
    _run("groupadd", "--force", "--system", "kvm")  # a guest's unit needs it, and a host without udev lacks it


def _check_daemon_user() -> None:
    """Raise UsageError if the daemon's user, who has fewer permissions than root, cannot run the program."""
    user = pwd.getpwnam(USER)
    program = Path(sys.prefix, "bin", "clusterd")
    command = [str(program), "--version"]
    try:
        done = run_command(command, changes=False, user=user.pw_uid, group=user.pw_gid, extra_groups=[], cwd="/")
        worked = done.returncode == 0
    except OSError:
        worked = False
    if not worked:
        raise UsageError(
            f"user {USER} cannot run {program}", "make the program and its Python interpreter readable by all users"
        )


def _commands(target: InstallTarget, programs: Iterable[str], report: ReportStep) -> None:
    """Create links to the programs in PREFIX/bin."""
    folder = target.prefix / "bin"
    target.at(folder).mkdir(parents=True, exist_ok=True)
    made = []
    for name in programs:
        if name in _PROXMOX_PROGRAMS and Path(_PROXMOX_PROGRAMS[name]).exists():
            report(f"kept this host's own {name}; use clusterctl instead")
            continue
        link = target.at(folder / name)
        new = link.with_name(f".{name}.new")
        new.unlink(missing_ok=True)
        new.symlink_to(target.programs / name)
        new.replace(link)
        made.append(name)
    report(f"installed {', '.join(made)} in {folder}")


def _ours(link: Path, target: InstallTarget) -> bool:
    return link.is_symlink() and link.readlink().parent == target.programs


_COMPLETION = {
    "bash": "bash-completion/completions/clusterctl",
    "zsh": "zsh/site-functions/_clusterctl",
    "fish": "fish/vendor_completions.d/clusterctl.fish",
}
"""Path of each shell's completion script, below PREFIX/share."""


def _texts(target: InstallTarget, scripts: dict[str, str]) -> Iterator[tuple[Path, str]]:
    """Yield (installed path, content) for each systemd unit, completion script, and file for other programs."""
    if target.staging or not (PACKAGED / "current").exists():  # otherwise they belong to the Debian package
        yield from update_tools.list_files(target.prefix / "bin")
    for unit in _units():
        text = unit.read_text().replace("@BINDIR@", str(target.programs))
        text = text.replace(" @PYTHON_PATHS@", "".join(f' "{path}"' for path in _python_paths(target)))
        yield Path("/etc/systemd/system", unit.name), text
    for shell, script in scripts.items():
        yield target.prefix / "share" / _COMPLETION[shell], f"{script}\n"
    for file in sorted(Path(clusterd.__file__).parent.glob("web/monitoring/*")):
        yield target.prefix / SHARED / file.name, file.read_text()


def _python_paths(target: InstallTarget) -> list[Path]:
    """Return the directories outside of /usr that a unit with an empty root needs in order to run the program."""
    code = Path(clusterd.__file__).parents[1]
    needed = set()
    for path in (Path(sys.prefix), Path(sys.base_prefix), code):
        for variant in (path, path.resolve()):
            needed.add(Path(str(variant).removeprefix(target.staging)))

    outermost = [path for path in needed if needed.isdisjoint(path.parents)]
    return sorted(path for path in outermost if not path.is_relative_to("/usr"))


def _units() -> list[Path]:
    """Return the systemd unit files that are installed on every node."""
    return sorted(
        path
        for path in replaced_units.unit_folder().iterdir()
        if path.suffix in (".service", ".socket", ".timer") and path.name not in (ARBITER_UNIT, *replaced_units.UNITS)
    )


def _run(*command: str) -> None:
    if shutil.which(command[0]) is None:
        raise Failed(f"{command[0]} is not installed on this host")
    done = run_command(command, changes=True)
    if done.returncode:
        raise Failed(f"{' '.join(command)}: {' '.join(done.stderr.split())}")

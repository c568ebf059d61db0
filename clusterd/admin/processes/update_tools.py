"""Configures needrestart and unattended-upgrades, which would otherwise stop guests and restart all nodes at once.

The files are installed even where these tools are missing, because they may be added later.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from clusterd.admin.processes.outcomes import RESTARTED

HOOKS = Path("/etc/needrestart/restart.d")
"""needrestart runs a program in this directory instead of restarting the service with the same name."""

_NEEDRESTART = r"""# Installed by clusterd. Its other services are restarted through ../restart.d.

# Restarting a guest switches it off, and restarting the guard kills the protected guests. The others are terminals, or
# jobs that end by themselves. needrestart must not even offer them.
push @{$nrconf{blacklist_rc}}, qr(^clusterd-(guest@|guests-guard|guests-fence|terminal@|power@|backup|restart));

# Where clusterd provides these services, restarting them restarts Pacemaker and its resources. Only report them.
$nrconf{override_rc}{qr(^(corosync|pve-cluster)\.service$)} = 0 if -e '@PROGRAMS@/clusterd-compat';

1;
"""
_HOOK = """#!/bin/sh
# Installed by clusterd. Restarts all services of this node, once the other nodes can spare it.
echo "clusterd restarts when it is this node's turn. See: journalctl -u clusterd-restart"
systemctl is-active --quiet clusterd-restart.service ||
    exec systemd-run --quiet --collect --unit=clusterd-restart "@PROGRAMS@/clusterctl" node restart --wait never
"""
_APT = """// Installed by clusterd. Automatic reboots would stop the guests, and all nodes at the same time.
// To allow them nevertheless, set the option in a file whose name sorts after this one.
Unattended-Upgrade::Automatic-Reboot "false";
"""


def list_files(programs: Path) -> Iterator[tuple[Path, str]]:
    """Yield the path and the content of each file.

    programs: the directory with the commands.
    """
    yield Path("/etc/needrestart/conf.d/clusterd.conf"), _NEEDRESTART.replace("@PROGRAMS@", str(programs))
    for unit in RESTARTED:
        yield HOOKS / f"{unit}.service", _HOOK.replace("@PROGRAMS@", str(programs))
    if Path("/etc/apt").is_dir():
        yield Path("/etc/apt/apt.conf.d/90clusterd"), _APT

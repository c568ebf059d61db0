"""Runs a real systemd on a host of tests/harness/hosts.py, in its own control group.

The host has this machine's files, and at boot starts the journal and the enabled units of clusterd, but none of this
machine's. Or it has the files of a freshly installed system.
"""

from __future__ import annotations

import copy
import os
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.harness.hosts import NamespaceHost
from tests.harness.waiting import wait_until

CGROUPS = Path("/sys/fs/cgroup/unified"), Path("/sys/fs/cgroup")
SYSTEMD = "/lib/systemd/systemd"
_THIS_SYSTEM = """
    umount --lazy {root}; umount --lazy /sys/fs/cgroup || true
    mount -t cgroup2 cgroup2 /sys/fs/cgroup
    mount -t tmpfs tmpfs /run
    for wants in /lib/systemd/system/*.wants; do mount -t tmpfs tmpfs $wants; done
    find /etc/systemd/system -path "*.wants/*" ! -name "clusterd*" -delete
    rm -rf /etc/systemd/system/*.requires
    ln -sf /dev/null /etc/systemd/system/systemd-journald-dev-log.socket
    ln -s /lib/systemd/system/systemd-journald.service /lib/systemd/system/sysinit.target.wants/
"""
_FRESH_SYSTEM = """
    cd {place}
    mkdir -p upper work new
    mount -t overlay -o lowerdir={system},upperdir=upper,workdir=work overlay new
    cp /etc/hosts new/etc
    cd new
    mount -t proc proc proc
    mount -t sysfs sysfs sys
    mount -t cgroup2 cgroup2 sys/fs/cgroup
    mount -t tmpfs tmpfs run
    mount -t tmpfs -o mode=755 tmpfs dev
    mkdir dev/pts
    mount -t devpts -o newinstance,ptmxmode=666 devpts dev/pts
    ln -s pts/ptmx dev/ptmx
    ln -s /proc/self/fd dev/fd
    for device in dev/null dev/zero dev/full dev/random dev/urandom dev/tty dev/fuse; do
        touch $device
        mount --bind /$device $device
    done
    pivot_root . mnt
    umount --lazy /mnt
"""


@contextmanager
def boot_systemd(host: NamespaceHost, system: Path | None = None) -> Iterator[NamespaceHost]:
    """Yield a host with its own processes and mounts, but with the files and networks of `host`.

    system: the files of a freshly installed system, used instead of this machine's. The host keeps its changes to them.
    """
    root = next((path for path in CGROUPS if (path / "cgroup.controllers").exists()), None)
    if root is None or not Path(SYSTEMD).exists():
        pytest.skip("systemd or control groups of version 2 are missing here")
    group = Path(tempfile.mkdtemp(prefix=f"clusterd-test-{host.name}-", dir=root))
    group.chmod(0o755)
    (host.place / "system").mkdir(exist_ok=True)
    prepare = _FRESH_SYSTEM if system else _THIS_SYSTEM
    prepare = prepare.format(root=root, place=host.place / "system", system=system)
    script = f"""
        echo $$ > {group}/cgroup.procs
        exec unshare --cgroup --ipc --mount --pid --fork --mount-proc sh -ec '
            {prepare}
            uname -n > /etc/hostname
            exec env -i container=other PATH="$PATH" {SYSTEMD} --log-target=null'
    """
    with subprocess.Popen(host.command("sh", "-ec", script)) as entered:
        inside = copy.copy(host)
        try:
            wait_until(lambda: _is_systemd(_grandchild(entered.pid)))
            inside.pid = _grandchild(entered.pid)
            up = ("starting", "running", "degraded")
            wait_until(lambda: inside.run("systemctl", "is-system-running", check=False).stdout.strip() in up)
            yield inside
        finally:
            if pid := _grandchild(entered.pid):
                os.kill(pid, signal.SIGKILL)  # this ends all processes that run there
            else:
                entered.kill()
            entered.wait()
            wait_until(lambda: _remove_group(group))


def _grandchild(pid: int) -> int:
    """Return the grandchild of nsenter, whose child is unshare, or 0 if there is none yet."""
    for _ in range(2):
        try:
            children = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
        except FileNotFoundError:
            return 0
        if not children:
            return 0
        pid = int(children[0])
    return pid


def _is_systemd(pid: int) -> bool:
    return pid > 0 and Path(f"/proc/{pid}/cmdline").read_text().startswith(SYSTEMD)


def _remove_group(group: Path) -> bool:
    """Remove the control group. Return False while the kernel still has a process in it."""
    try:
        for path in sorted((path for path in group.rglob("*") if path.is_dir()), reverse=True):
            path.rmdir()
        group.rmdir()
    except OSError:
        return False
    return True

"""Mounts and unmounts FUSE file systems, using mount(2) as root and fusermount3 as any other user.

These functions may wait for a disk or for the process that serves a mount, so they are called before the event loop
starts or on a separate thread. They avoid ordinary calls on a mounted path, which would hang if that process hangs.
"""

from __future__ import annotations

import ctypes
import errno
import os
import select
import shutil
import socket
import subprocess
import threading
from pathlib import Path

from clusterd.host import mount_table
from transport.errors import Refused

KIND = mount_table.TREE
ANSWER_TIMEOUT = 5.0
"""Seconds to wait for the process that serves a mount before reporting that it does not answer."""

_DEVICE = Path("/dev/fuse")
_NOSUID, _NODEV, _NOATIME = 1 << 1, 1 << 2, 1 << 10  # mount(2)
_FORCE, _DETACH = 1 << 0, 1 << 1  # umount2(2)
_DEAD = (errno.ENOTCONN, errno.ECONNABORTED, errno.ECONNREFUSED)

_libc = ctypes.CDLL(None, use_errno=True)


def mount(path: Path, name: str, allow_other: bool, kind: str = KIND) -> int:
    """Mount a FUSE file system at `path`. Return the descriptor from which the kernel's requests are read.

    path:        an empty directory, created if missing, or one with the floor (floor.py).
    name:        the source to show in the mount table. It must not contain commas.
    allow_other: True to allow access by all users. For an ordinary user, /etc/fuse.conf must permit this.
    kind:        the type to show in the mount table. Only root can choose it.

    Raises Refused if the mount fails.
    """
    unmount_dead(path)
    target = kernel_path(path)
    if not mount_table.list_types(target):  # the floor was laid on an empty directory
        _prepare_directory(path)
    if os.geteuid() == 0:
        return _by_root(target, name, allow_other, kind)
    return _by_user(target, name, allow_other)


def _prepare_directory(path: Path) -> None:
    target = kernel_path(path)
    try:
        target.mkdir(exist_ok=True)
        if any(target.iterdir()):
            raise Refused(f"{path} is not empty: move its files elsewhere first, because a mount would hide them")
    except OSError as error:
        raise Refused(f"{path} cannot be used as a mount point: {error.strerror}") from error


def unmount(path: Path) -> None:
    """Unmount the file system at `path`, even if it is in use. Later operations on open files fail.

    Does nothing if no file system is mounted there, or only the floor. Raises Refused if unmounting fails.
    """
    target = kernel_path(path)
    if mounted_type(target) is not None:
        unmount_topmost(target)


def unmount_topmost(target: Path) -> None:
    """Unmount whatever is mounted last at `target`, a result of `kernel_path`. Raises Refused if that fails."""
    if os.geteuid() != 0:
        _fusermount("-u", "-z", "--", str(target))
    elif _libc.umount2(os.fsencode(target), _FORCE | _DETACH) != 0:
        raise Refused(f"{target} could not be unmounted: {os.strerror(ctypes.get_errno())}")


def unmount_dead(path: Path) -> None:
    """Unmount any FUSE file system at `path` whose process has exited ("Transport endpoint is not connected").

    Raises Refused if any other file system is mounted there.
    """
    target = kernel_path(path)
    while (there := mounted_type(target)) is not None:
        if not there.startswith("fuse") or not is_dead(target):
            raise Refused(f"a file system ({there}) is already mounted at {path}: run `umount {path}` first")
        unmount(target)


def responds(path: Path) -> bool:
    """Return True if the process that serves this mount answers within ANSWER_TIMEOUT."""
    try:
        return not is_dead(path)
    except Refused:
        return False


def is_connected(descriptor: int, path: Path) -> bool:
    """Return True if the kernel has not ended this connection, and the tree is still mounted at `path`.

    Unlike `responds`, this function sends no request to the mount.
    """
    poll = select.poll()
    poll.register(descriptor, select.POLLERR)
    return not poll.poll(0) and mounted_type(kernel_path(path)) == KIND


def is_dead(target: Path) -> bool:
    """Return True if the process that served this mount has exited.

    Uses statfs, because the kernel may answer stat from its cache without asking the process. Raises Refused if the
    call times out.
    """
    found: list[int] = []

    def query_mount() -> None:
        try:
            os.statvfs(target)
            found.append(0)
        except OSError as error:
            found.append(error.errno or 0)

    query = threading.Thread(target=query_mount, daemon=True)
    query.start()
    query.join(ANSWER_TIMEOUT)
    if not found:
        raise Refused(f"the file system mounted at {target} is not responding: run `umount --force {target}`")
    return found[0] in _DEAD


def kernel_path(path: Path) -> Path:
    """Return the path as it appears in /proc/self/mountinfo. Unlike `resolve`, this does not access a mount there."""
    target = path.absolute().parent.resolve() / path.name
    return target if mount_table.list_types(target) else target.resolve()


def mounted_type(target: Path) -> str | None:
    """Return the type of the topmost file system mounted at `target`, or None if there is none or it is the floor."""
    types = mount_table.list_types(target)
    return types[-1] if types and types[-1] != mount_table.FLOOR else None


def _by_root(target: Path, name: str, allow_other: bool, kind: str) -> int:
    try:
        descriptor = os.open(_DEVICE, os.O_RDWR | os.O_CLOEXEC)
    except OSError as error:
        raise Refused(
            f"{_DEVICE} cannot be opened ({error.strerror}): load the kernel module with `modprobe fuse`"
        ) from error
    options = f"fd={descriptor},rootmode=40755,user_id=0,group_id=0,default_permissions"
    if allow_other:
        options += ",allow_other"
    flags = _NOSUID | _NODEV | _NOATIME
    if _libc.mount(name.encode(), os.fsencode(target), kind.encode(), flags, options.encode()) != 0:
        code = ctypes.get_errno()
        os.close(descriptor)
        raise Refused(f"{target} could not be mounted: {os.strerror(code)}")
    return descriptor


def _by_user(target: Path, name: str, allow_other: bool) -> int:
    """Mount with fusermount3, which opens /dev/fuse and sends the descriptor over the socket given in _FUSE_COMMFD."""
    options = f"fsname={name},subtype={KIND.partition('.')[2]},nosuid,nodev,noatime,default_permissions"
    if allow_other and _others_allowed():
        options += ",allow_other"
    ours, theirs = socket.socketpair()
    with ours, theirs:
        _fusermount("-o", options, "--", str(target), channel=theirs.fileno())
        _, descriptors, _, _ = socket.recv_fds(ours, 1, 1, socket.MSG_CMSG_CLOEXEC | socket.MSG_DONTWAIT)
    return descriptors[0]


def _others_allowed(configuration: Path = Path("/etc/fuse.conf")) -> bool:
    try:
        return "user_allow_other" in map(str.strip, configuration.read_text(errors="replace").splitlines())
    except OSError:
        return False


def _fusermount(*arguments: str, channel: int | None = None) -> None:
    """Run fusermount3. Raises Refused if it fails.

    channel: the socket on which fusermount3 sends the descriptor of the mount, or None when unmounting.
    """
    program = shutil.which("fusermount3")
    if program is None:
        raise Refused("mounting as an ordinary user requires fusermount3: install the fuse3 package")
    environment, passed = dict(os.environ), list[int]()
    if channel is not None:
        environment["_FUSE_COMMFD"] = str(channel)
        passed.append(channel)
    command = [program, *arguments]
    done = subprocess.run(command, env=environment, pass_fds=passed, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise Refused(done.stderr.strip() or f"fusermount3 exited with status {done.returncode}")

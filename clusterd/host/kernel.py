"""Calls kernel functions that some builds of Python lack.

For example, conda-forge builds Python for older systems, without os.pidfd_open, signal.pidfd_send_signal and
os.memfd_create. Linux has had these functions since version 5.3, so this module can call them through the C library.

Python also cannot change the user of a single thread. The C library's wrappers change all threads, and wait forever if
one is blocked by a hung disk. This module therefore makes the system calls directly on the platforms listed in
_SET_USER, and falls back to the wrappers elsewhere.
"""

from __future__ import annotations

import errno
import os
import signal
import sys
from array import array
from collections.abc import Sequence
from contextlib import suppress

_SEND_SIGNAL, _OPEN_PROCESS = 424, 434  # system call numbers, the same on all architectures of Debian 12 and later
_CLOSE_ON_EXEC = 1  # MFD_CLOEXEC
_SOCKET_LEVEL, _PEER_GROUPS = 1, 59  # SOL_SOCKET, SO_PEERGROUPS
_AMBIENT, _CLEAR_ALL = 47, 4  # PR_CAP_AMBIENT, PR_CAP_AMBIENT_CLEAR_ALL
_SET_DUMPABLE, _SET_SECCOMP, _SET_NO_NEW_PRIVS, _FILTER = 4, 22, 38, 2  # of prctl(2)
_NEW_MOUNTS = 0x20000  # CLONE_NEWNS
_BIND = 1 << 12  # MS_BIND
_WITH_SUBMOUNTS = 1 << 14  # MS_REC
_SLAVE = 1 << 19  # MS_SLAVE
_DETACH = 2  # MNT_DETACH
_SET_MOUNT = 442  # the number of mount_setattr(2)
_RECURSIVE = 0x8000  # AT_RECURSIVE
_READ_ONLY = 1  # MOUNT_ATTR_RDONLY
_SET_USER = {"x86_64": (116, 119, 117), "aarch64": (159, 149, 147)}  # setgroups, setresgid, setresuid


def open_process(pid: int) -> int:
    """Return a file descriptor for a process.

    It never refers to a later process with the same id, and becomes readable when the process ends.
    Raises ProcessLookupError if there is no such process.
    """
    try:
        return os.pidfd_open(pid) if hasattr(os, "pidfd_open") else _call("syscall", _OPEN_PROCESS, pid, 0)
    except OSError as error:
        # The id belongs to a thread, or only to the session or group of a process that has ended. The error for that
        # depends on the version of Linux.
        if error.errno in (errno.EINVAL, errno.ENOENT):
            raise ProcessLookupError(errno.ESRCH, os.strerror(errno.ESRCH)) from None
        raise


def send_signal(process: int, number: int) -> None:
    """Send a signal to a process.

    process: a file descriptor from `open_process`.
    Raises ProcessLookupError if the process has ended.
    """
    if hasattr(signal, "pidfd_send_signal"):
        signal.pidfd_send_signal(process, number)
    else:
        _call("syscall", _SEND_SIGNAL, process, number, 0, 0)


def create_memory_file(name: str) -> int:
    """Return a file descriptor for a new file that exists only in memory."""
    if hasattr(os, "memfd_create"):
        return os.memfd_create(name)  # closed on exec
    return _call("memfd_create", name.encode(), _CLOSE_ON_EXEC)


def read_peer_groups(connection: int) -> frozenset[int]:
    """Return the supplementary groups of the process at the other end of a Unix socket.

    The set is empty if the groups are unknown. `socket.getsockopt` is not used, because it returns at most 256 groups.
    """
    size = array("I", [0])  # in bytes
    for _ in range(2):  # if the buffer is too small, the kernel stores the size that it needs
        groups = array("I", bytes(size[0]))
        with suppress(OSError):
            _call("getsockopt", connection, _SOCKET_LEVEL, _PEER_GROUPS, groups.buffer_info()[0], size.buffer_info()[0])
            return frozenset(groups)
    return frozenset()


def clear_ambient_capabilities() -> None:
    """Stop passing capabilities on to the programs that the current thread starts. Raises OSError."""
    _call("prctl", _AMBIENT, _CLEAR_ALL, 0, 0, 0)


def forbid_tracing() -> None:
    """Prevent other processes of this user from accessing this process's memory and descriptors. Raises OSError."""
    _call("prctl", _SET_DUMPABLE, 0, 0, 0, 0)


def filter_system_calls(program: bytes) -> None:
    """Install a seccomp filter, and prevent this process from gaining privileges.

    program: the filter, as a `struct sock_fprog`.
    Raises OSError if the kernel refuses.
    """
    _call("prctl", _SET_NO_NEW_PRIVS, 1, 0, 0, 0)
    _call("prctl", _SET_SECCOMP, _FILTER, program, 0, 0)


def detach_mounts() -> None:
    """Give this process a mount namespace of its own, whose changes no other process sees. Raises OSError."""
    _call("unshare", _NEW_MOUNTS)
    _call("mount", 0, b"/", 0, _WITH_SUBMOUNTS | _SLAVE, 0)


def mount_tmpfs(place: os.PathLike[str]) -> None:
    """Mount an empty file system in memory, to which only root can write. Raises OSError."""
    _call("mount", b"tmpfs", os.fsencode(place), b"tmpfs", 0, b"mode=755")


def bind_mount(source: os.PathLike[str], place: os.PathLike[str]) -> None:
    """Make a file, or a directory with all mounts below it, appear in a second place. Raises OSError."""
    _call("mount", os.fsencode(source), os.fsencode(place), 0, _BIND | _WITH_SUBMOUNTS, 0)


def make_working_directory_root() -> None:
    """Make the working directory, which must be a mount point, the root, and unmount all that is outside of it.

    Call `detach_mounts` first. Raises OSError. Source: pivot_root(2), "NOTES".
    """
    _call("pivot_root", b".", b".")
    _call("umount2", b".", _DETACH)
    os.chdir("/")


def make_mounts_read_only() -> None:
    """Make all file systems read-only for this process. Files that are already open stay writable.

    Call `detach_mounts` first. Raises OSError. On kernels older than Linux 5.12, the error code is ENOSYS.
    """
    attributes = array("Q", [_READ_ONLY, 0, 0, 0]).tobytes()
    _call("syscall", _SET_MOUNT, -1, b"/", _RECURSIVE, attributes, len(attributes))


def set_thread_user(uid: int, gid: int, groups: Sequence[int]) -> None:
    """Change the effective user and groups of the current thread. Raises OSError."""
    numbers = _SET_USER.get(os.uname().machine) if sys.maxsize > 1 << 32 else None
    if os.geteuid() != 0:  # only root may change the groups
        _set_user(numbers, uid)
    if numbers is None:
        os.setgroups(groups)
        os.setegid(gid)
    else:
        _call("syscall", numbers[0], len(groups), array("I", groups).tobytes())
        _call("syscall", numbers[1], -1, gid, -1)
    _set_user(numbers, uid)


def _set_user(numbers: tuple[int, int, int] | None, uid: int) -> None:
    if numbers is None:
        os.seteuid(uid)
    else:
        _call("syscall", numbers[2], -1, uid, -1)


def _call(function: str, *arguments: int | bytes) -> int:
    """Call a function of the C library and return its result. Raises OSError."""
    import ctypes

    call = getattr(ctypes.CDLL(None, use_errno=True), function)
    call.restype = ctypes.c_long if function == "syscall" else ctypes.c_int
    result = int(call(*(ctypes.c_long(one) if isinstance(one, int) else one for one in arguments)))
    if result < 0:
        error = ctypes.get_errno()
        raise OSError(error, os.strerror(error))
    return result

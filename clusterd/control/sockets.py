"""Opens Unix sockets at paths of any length, and replaces socket files that are no longer in use.

The kernel accepts paths of up to 107 bytes. A longer path is reached through a file descriptor for its directory, as
`/proc/self/fd/N/NAME`. The kernel resolves this name like any other path, both for bind and for connect.
"""

from __future__ import annotations

import contextlib
import errno
import os
import socket
import stat
import struct
from collections.abc import Iterator

from transport.errors import Refused

MAX_PATH = 107
BACKLOG = 512


@contextlib.contextmanager
def short_path(path: str) -> Iterator[str]:
    """Yield a name for `path` that is short enough for the kernel. It is valid only inside the `with` block.

    Raises OSError if the directory does not exist. A file name that is itself too long is not shortened.
    """
    if len(os.fsencode(path)) <= MAX_PATH:
        yield path
        return
    directory, name = os.path.split(path)
    descriptor = os.open(directory, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        yield f"/proc/self/fd/{descriptor}/{name}"
    finally:
        os.close(descriptor)


def connect(path: str, timeout: float | None) -> socket.socket:
    """Connect to the Unix socket at `path`, and return the stream socket.

    timeout: the timeout in seconds. None waits forever; 0 makes the socket non-blocking.

    Raises FileNotFoundError if the path does not exist, ConnectionRefusedError if no process is listening, and
    PermissionError if access is denied. Raises BlockingIOError if the server's backlog is still full after the timeout.
    """
    sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_CLOEXEC)
    try:
        if timeout:  # the kernel waits for a place in the backlog, but only if the socket is blocking
            seconds, fraction = divmod(timeout, 1)
            limit = struct.pack("@ll", int(seconds), max(1, int(fraction * 1e6)))
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_SNDTIMEO, limit)
        else:
            sock.settimeout(timeout)
        with short_path(path) as name:
            sock.connect(name)
            while not _is_connected(sock):  # a signal interrupted connect(), which Python reports as success
                sock.connect(name)
        sock.settimeout(timeout)
    except BaseException:
        sock.close()
        raise
    return sock


def _is_connected(sock: socket.socket) -> bool:
    try:
        sock.getpeername()
    except OSError as error:
        if error.errno != errno.ENOTCONN:
            raise
        return False
    return True


def listen(path: str, mode: int = 0o666, group: int | None = None) -> socket.socket:
    """Return a listening, non-blocking socket at `path`.

    An old socket file is replaced atomically, so the path is never missing and never has the wrong mode.

    mode:  the socket file's mode. By default, every local user may connect, and credentials.py identifies the client.
    group: the ID of the socket file's group, if it is not this process's.

    Raises Refused if another process is listening at the path or the existing file is not a socket.
    Raises OSError if a system call fails.
    """
    _refuse_if_taken(path)
    sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_CLOEXEC)
    fresh = f"{path}.{os.getpid()}"
    try:
        with contextlib.suppress(FileNotFoundError):
            os.unlink(fresh)
        with short_path(fresh) as name:
            sock.bind(name)
        if group is not None:
            os.chown(fresh, -1, group, follow_symlinks=False)
        os.chmod(fresh, mode)
        sock.listen(BACKLOG)
        sock.setblocking(False)
        os.rename(fresh, path)
    except BaseException:
        sock.close()
        with contextlib.suppress(OSError):
            os.unlink(fresh)
        raise
    return sock


def _refuse_if_taken(path: str) -> None:
    try:
        kind = os.lstat(path).st_mode
    except FileNotFoundError:
        return
    if not stat.S_ISSOCK(kind):
        raise Refused(f"{path} exists but is not a socket: move or delete it first")
    try:
        connect(path, timeout=0).close()
    except (ConnectionRefusedError, FileNotFoundError):
        return
    except BlockingIOError:
        pass  # a process is listening, but its backlog is full
    raise Refused(f"another process is already listening on {path}")

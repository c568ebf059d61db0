"""Determines the paths and owner of a node's files, from the command line or the defaults."""

from __future__ import annotations

import os
import pwd
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from pathlib import Path

from clusterd.config.defaults import CONFIG_FILE, STATE_DIRECTORY
from clusterd.control.client_errors import Denied
from clusterd.control.codes import DEFAULT_SOCKET
from clusterd.host import owner
from transport.io.files import write_durably

DEFAULT_CONFIG = Path(CONFIG_FILE)
DEFAULT_STATE = Path(STATE_DIRECTORY)
USER = "clusterd"
"""The user that the daemon runs as, provided that this user exists and root sets up the node."""


@dataclass(frozen=True, slots=True)
class NodePaths:
    """The paths and owner of a node's files.

    uid, gid: the user and group that own the files and run the daemon.
    """

    config: Path = DEFAULT_CONFIG
    state: Path = DEFAULT_STATE
    socket: str = DEFAULT_SOCKET
    uid: int = field(default_factory=os.geteuid)
    gid: int = field(default_factory=os.getegid)

    @property
    def authkey(self) -> Path:
        return self.config.with_name("authkey")

    @property
    def identity(self) -> Path:
        return self.config.with_name("identity.key")

    @property
    def is_default(self) -> bool:
        """True for the paths that the systemd units use."""
        return (self.config, self.state, self.socket) == (DEFAULT_CONFIG, DEFAULT_STATE, DEFAULT_SOCKET)

    def check_permission(self) -> None:
        """Raise Denied if this user may not change this host. Call this before anything else."""
        if self.is_default:
            require_root()

    def owner_rights(self) -> AbstractContextManager[None]:
        """Return a context manager that switches to the rights of the daemon's user.

        Use it for every access to the node's files. Otherwise, the daemon's user could replace them with links and
        trick root into reading or changing other files.
        """
        return owner.rights_of(self.uid, self.gid)

    def make_directories(self) -> None:
        """Create the directories for the configuration, the state and the socket. Raises Denied if one is not writable.

        The default directories may contain files that root owns, such as a key copied by an administrator. The daemon's
        user becomes the owner of these files. Files in the socket's directory keep their owner
        (clusterd/admin/processes/detached.py).
        """
        runtime = Path(self.socket).parent
        for directory, mode in ((self.config.parent, 0o750), (self.state, 0o750), (runtime, 0o755)):
            try:
                new = not directory.is_dir()
                if new:
                    directory.mkdir(mode=mode, parents=True)
                if self.uid != os.geteuid() and self.is_default and directory != runtime:
                    owner.change_owner(directory, self.uid, self.gid)
                elif self.uid != os.geteuid() and (new or self.is_default):
                    os.chown(directory, self.uid, self.gid, follow_symlinks=False)
                with self.owner_rights():
                    if not os.access(directory, os.W_OK | os.X_OK, effective_ids=True):
                        raise PermissionError(13, "Permission denied")
            except OSError as error:
                hint = "run the command as root" if os.geteuid() != 0 else ""
                if self.uid != os.geteuid() and isinstance(error, PermissionError):
                    hint = f"run chown {self.uid}:{self.gid} {directory}"
                raise Denied(f"cannot write {directory}: {error.strerror}", hint) from error

    def write(self, path: Path, data: bytes, mode: int = 0o600) -> None:
        """Replace a file durably. The new file belongs to the daemon's user. Raises OSError."""
        with self.owner_rights():
            write_durably(path, data, mode)


def require_root() -> None:
    """Raise Denied without root privileges."""
    if os.geteuid() != 0:
        raise Denied("only root can do this", "run the command with sudo")


def node_paths(config: str | None, state: str | None, socket: str) -> NodePaths:
    """Return the paths given on the command line.

    If root runs the command, the files belong to the user `clusterd`, if it exists.
    """
    found = NodePaths(
        Path(config).absolute() if config else DEFAULT_CONFIG,
        Path(state).absolute() if state else DEFAULT_STATE,
        socket,
    )
    if os.geteuid() == 0:
        try:
            user = pwd.getpwnam(USER)
        except KeyError:
            return found
        return NodePaths(found.config, found.state, found.socket, user.pw_uid, user.pw_gid)
    return found

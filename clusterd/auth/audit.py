"""Provides audit log helpers for commands and the daemon. They identify the user and limit the size of an entry.

The daemon writes the audit log (clusterd/server/handlers/record.py); a command only adds notes.

When the web service runs a command for a user, it sets CLUSTERD_USER to the user's name and CLUSTERD_ADDRESS to the
address of their browser. The daemon does not trust CLUSTERD_USER. It takes the name from the user's credential.
"""

from __future__ import annotations

import contextlib
import os
import pwd
from typing import Protocol

from clusterd.control.client_errors import ClientError
from clusterd.host.process_stat import read_stat

MAX_TEXT = 400
"""Bytes of text in an entry."""


class LogWriter(Protocol):
    """A client that can add an entry to the cluster log."""

    def write_log(self, text: str, *, tag: str, user: str) -> object: ...


def current_user() -> tuple[str, str]:
    """Return the name and login address of the user who ran the command. Under sudo, this is the invoking user."""
    if name := os.environ.get("CLUSTERD_USER"):
        return name, os.environ.get("CLUSTERD_ADDRESS", "")
    return os.environ.get("SUDO_USER") or user_name(), login_address()


def find_origin() -> str:
    """Return the origin of this command, for the audit log.

    For a web user, this is the browser's address. For an SSH login, it is `NAME from ADDRESS`. For a local login, it is
    the name of the user who ran sudo, or "" without sudo.
    """
    name, address = current_user()
    if "CLUSTERD_USER" in os.environ:
        return address
    return f"{name} from {address}" if address else os.environ.get("SUDO_USER", "")


def user_name() -> str:
    """Return the name of the user that this process runs as."""
    try:
        return pwd.getpwuid(os.getuid()).pw_name
    except KeyError:
        return str(os.getuid())


def describe_user() -> str:
    """Return the current user as text, for example `anna from 192.0.2.7`."""
    name, address = current_user()
    return f"{name} from {address}" if address else name


def login_address() -> str:
    """Return the address from which the user logged in via SSH, or "" for a local login.

    sudo and `su -` remove SSH_CONNECTION from the environment, but a parent process still has it.
    """
    process, given = os.getpid(), os.environb.get(b"SSH_CONNECTION", b"")
    with contextlib.suppress(OSError, ValueError, IndexError):
        while not given and process > 1:
            process = read_stat(process).parent
            with open(f"/proc/{process}/environ", "rb") as file:  # noqa: PTH123  # pathlib is slow to import
                words = file.read().split(b"\0")
            given = next((one[15:] for one in words if one.startswith(b"SSH_CONNECTION=")), b"")
    return given.partition(b" ")[0].decode("ascii", "replace")


def log(client: LogWriter, text: str) -> None:
    """Log a local action that does not go through the daemon. Ignore errors, because the action is already done."""
    with contextlib.suppress(ClientError):
        client.write_log(f"{text} (by {describe_user()})", tag="clusterctl", user=f"{user_name()}@pam")


def clean(text: str, size: int = MAX_TEXT) -> str:
    """Escape the unprintable characters in a text, and truncate the result to `size` bytes."""
    data = "".join(one if one.isprintable() else ascii(one)[1:-1] for one in text[: size + 1]).encode()
    return data.decode() if len(data) <= size else data[: size - 3].decode(errors="ignore") + "..."

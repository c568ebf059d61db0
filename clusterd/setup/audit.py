"""Records cluster changes and their authors in the cluster log, which all nodes share.

If the web service runs a command for one of its users, it sets CLUSTERD_USER to the user's name and CLUSTERD_ADDRESS to
the address of their browser.
"""

from __future__ import annotations

import contextlib
import os
import pwd
from pathlib import Path
from typing import TYPE_CHECKING

from clusterd.client import ClientError
from clusterd.host.process_stat import read_stat

if TYPE_CHECKING:
    from clusterd.client import Client

WEB_REALM = "pve"
"""The realm of the web interface's users in the cluster log. Users of the hosts have the realm `pam`."""


def current_user() -> tuple[str, str]:
    """Return the name of the user who ran the command, with or without sudo, and the address they logged in from."""
    if name := os.environ.get("CLUSTERD_USER"):
        return name, os.environ.get("CLUSTERD_ADDRESS", "")
    return os.environ.get("SUDO_USER") or user_name(), login_address()


def is_web_user() -> bool:
    """Return True if the web service runs this command for one of its users."""
    return bool(os.environ.get("CLUSTERD_USER"))


def account_name() -> str:
    """Return the current user with the realm that knows them."""
    return f"{current_user()[0]}@{WEB_REALM if is_web_user() else 'pam'}"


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
            words = Path(f"/proc/{process}/environ").read_bytes().split(b"\0")
            given = next((one[15:] for one in words if one.startswith(b"SSH_CONNECTION=")), b"")
    return given.partition(b" ")[0].decode("ascii", "replace")


def log(client: Client, text: str) -> None:
    """Write an entry to the cluster log. Errors are ignored, because the change itself is already complete."""
    with contextlib.suppress(ClientError):
        client.write_log(f"{text} (by {describe_user()})", tag="clusterctl", user=account_name())

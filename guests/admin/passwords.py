"""Hashes the passwords for cloud-init, and moves those that viewers can read to private files."""

from __future__ import annotations

import subprocess

from typing_extensions import TypedDict

from clusterd.client import ClientError, Conflict, Failed, UsageError
from clusterd.host.deadlines import PROGRAM_TIMEOUT
from clusterd.text import join_names, label_list
from guests.admin.session import Session
from guests.cluster import tree
from guests.cluster.overview import require_own_management
from guests.cluster.passwords import find_outdated_nodes
from guests.config.password import is_exposed, is_hash
from guests.qemu.programs import find_program

_KNOWN_TO_CLOUD_INIT = ("$1$", "$2a$", "$2y$", "$5$", "$6$")
"""The beginnings of the hashes that cloud-init recognizes in its setting `password`."""


class HiddenPasswords(TypedDict):
    """guests: the IDs of the VMs whose files no longer have a password."""

    changed: bool
    guests: list[int]


def hash_password(password: str) -> str:
    """Return a hash for /etc/shadow. A hash that cloud-init knows is returned as it is. Raises UsageError."""
    if is_hash(password):
        if not password.startswith(_KNOWN_TO_CLOUD_INIT):
            text = "cipassword: cloud-init would take this kind of hash for the password itself"
            raise UsageError(text, "give the password, or the output of `openssl passwd -6`")
        return password

    command = [find_program("openssl"), "passwd", "-6", "-stdin"]
    process = subprocess.run(
        command, input=password, capture_output=True, text=True, timeout=PROGRAM_TIMEOUT, check=False
    )
    if process.returncode or len(process.stdout.split()) != 1:
        raise UsageError("cipassword: openssl cannot hash this password", "use a single line, or give a hash")
    return process.stdout.strip()


async def require_updated_nodes(session: Session) -> None:
    """Raise Conflict if a node would store a password where viewers can read it, or could not run its VM."""
    if outdated := await find_outdated_nodes(session.cluster):
        text = f"cipassword: the version of clusterd on {join_names(outdated)} cannot keep a password private"
        raise Conflict(text, "update all nodes first")


async def hide_passwords(session: Session) -> HiddenPasswords:
    """Move the passwords in the files of all VMs to private files. Raises Failed at the end if any of them remain."""
    cluster = session.cluster
    await require_own_management(cluster)
    await tree.catch_up(cluster)
    await require_updated_nodes(session)

    hidden = []
    remaining = []
    for guest in await tree.read_guests(cluster, await tree.read_owners(cluster)):
        if not is_exposed(guest.text):
            continue
        await session.join_group()  # a lack of permissions is not a failure of one VM
        session.check_aborted()
        try:
            await session.ask(guest.node, "hide-password", vmid=guest.vmid)
        except ClientError as error:
            hint = f" ({error.hint})" if error.hint else ""
            session.report.warn(f"VM {guest.vmid}: {error.message}{hint}")
            remaining.append(guest.vmid)
        else:
            session.report(f"only administrators can now read the password of VM {guest.vmid}")
            hidden.append(guest.vmid)

    if remaining:
        text = f"viewers can still read the password of {label_list('VM', remaining)}"
        raise Failed(text, "remove the causes, and run the command again")
    if not hidden:
        session.report("no VM has a password that viewers can read; nothing was changed")
    return {"changed": bool(hidden), "guests": hidden}

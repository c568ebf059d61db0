"""Lets web users enable and remove their own second factor.

The daemon writes the user's file on their behalf, because users with the viewer role have no write permission.
"""

from __future__ import annotations

from typing import Protocol

from cfs.tree.state import TreeState
from clusterd.auth import totp, web_users
from clusterd.control.requests.files import Part
from clusterd.control.requests.logins import ChangeTotp
from clusterd.server.admission.password_check import WRONG_CODE, NotAdmitted, PasswordCheck
from transport.errors import Refused


class Cluster(Protocol):
    """The parts of a node that `change_factor` uses. Implemented by clusterd/server/admission/node_adapter.py."""

    @property
    def state(self) -> TreeState: ...
    async def change(self, conditions: dict[str, int], parts: list[Part]) -> None: ...


async def change_factor(cluster: Cluster, passwords: PasswordCheck, user: str, asked: ChangeTotp, now: float) -> bytes:
    """Enable or remove the second factor of a logged-in user, and return the new content of the user's file.

    A valid session is not enough. Both changes require the password and a code from the factor in question.

    now: the current Unix time.
    Raises NotAdmitted if the password or the code is wrong. Raises Refused if the user has no password, or if there is
    nothing to change. Errors from writing the file are passed on.
    """
    path = web_users.user_path(user)
    entry = cluster.state.get(path)
    if entry is None:
        raise Refused(f"{user} has no password: set one with `clusterctl password`")
    file, revision, factor = bytes(entry.data), entry.revision, None
    if bool(asked.key) == (totp.read_factor(file) is not None):
        raise Refused(f"{user} already has {'a' if asked.key else 'no'} second factor")
    if asked.key:
        step = totp.Factor(asked.key).find_step(asked.code, now)
        if step is None:
            raise NotAdmitted("the code is wrong: enter the next one, and check the clock of your device")
        factor = totp.Factor(asked.key, step)
    instead = "ask an administrator"
    if not await passwords.verify(asked.address, user, file, asked.secret, "" if asked.key else asked.code, instead):
        raise NotAdmitted("wrong password" if asked.key else WRONG_CODE)
    changed = totp.with_factor(file, factor)
    await cluster.change({path: revision}, [Part(op="put", path=path, data=changed)])
    return changed

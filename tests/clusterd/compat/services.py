"""Creates the daemon's services for programs of corosync and pmxcfs, without a daemon."""

from __future__ import annotations

from typing import Any

from clusterd.auth.credentials import Authority
from clusterd.compat.programs import CompatServices
from transport.errors import Refused


async def _refuse(node: int, votes: int) -> None:
    raise Refused("there is no daemon")


def create_services(node: Any, handlers: Any, log: Any, **given: Any) -> CompatServices:
    """Return services that record nothing and change no votes, unless `given` has other arguments for that."""
    defaults: dict[str, Any] = {"authority": Authority(), "record": lambda *_: None, "change_votes": _refuse}
    return CompatServices(node, handlers, log, **(defaults | given))

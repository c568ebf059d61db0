"""`guest start`, `shutdown`, `stop` and `reset`."""

from __future__ import annotations

from typing import Any

from guests.cli.session import Session, command


@command
async def start(session: Session) -> int:
    return await _switch(session, "start", "running", "is running")


@command
async def shut_down(session: Session) -> int:
    timeout, force = session.context["timeout"], bool(session.context["force"])
    return await _switch(session, "shutdown", "stopped", "is off", timeout=timeout, force=force)


@command
async def stop(session: Session) -> int:
    return await _switch(session, "stop", "stopped", "is off")


@command
async def reset(session: Session) -> int:
    return await _switch(session, "reset", "running", "was reset")


async def _switch(session: Session, operation: str, state: str, result: str, **arguments: Any) -> int:
    guest, done = await session.ask_owner(operation, **arguments)
    answer = {"id": guest.vmid, "node": guest.node, "state": state, "changed": done["changed"]}
    unchanged = "" if done["changed"] else "; nothing was changed"
    return session.finish(answer, f"guest {guest.vmid} {result} on {guest.node}{unchanged}")

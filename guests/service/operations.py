"""Lists the operations that commands and other services can call, and answers their calls."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import cache
from typing import Any

from pydantic import ConfigDict, ValidationError, validate_call

from clusterd.client import ClientError, Conflict, Failed, OutcomeUnknown, UsageError
from guests.cluster.calls import Call
from guests.cluster.overview import require_own_management
from guests.cluster.tree import require_node
from guests.service.activity import Answer, Caller
from guests.service.backup import backups
from guests.service.console import serial
from guests.service.ha import add_remove, failover, planned_work
from guests.service.host import Host, as_client_error
from guests.service.lifecycle import clone, create_destroy, power, renumber, settings
from guests.service.migration import incoming, outgoing
from guests.service.replication import updates
from guests.service.storage import resize

Operation = Callable[..., Awaitable[Answer]]
OPERATIONS: dict[str, Operation] = {
    "define": create_destroy.define,
    "set": settings.change,
    "hide-password": settings.hide_password,
    "resize": resize.resize,
    "clone": clone.clone,
    "backup": backups.back_up,
    "list-backups": backups.list_backups,
    "restore": backups.restore,
    "destroy": create_destroy.destroy,
    "renumber": renumber.renumber,
    "start": power.start,
    "shutdown": power.shut_down,
    "stop": power.stop,
    "reset": power.reset,
    "console": serial.console,
    "log": serial.read_log,
    "migrate": outgoing.migrate,
    "check-arrival": incoming.check_arrival,
    "arrive": incoming.arrive,
    "take": failover.recover,
    "protect": add_remove.add_to_ha,
    "unprotect": add_remove.remove_from_ha,
    "check-standby": add_remove.check_failover_node,
    "update-guard": planned_work.update_fencer,
    "replicate": updates.replicate,
    "receive-copy": updates.receive_replica,
    "stop-copying": updates.stop_replicating,
    "remove-copy": updates.remove_replica,
}
"""Each function takes the host, the caller and the request's arguments, which are validated against its annotations."""
_CHANGE_OWNERS = (
    "define",
    "clone",
    "restore",
    "destroy",
    "renumber",
    "migrate",
    "check-arrival",
    "arrive",
    "take",
)
"""The operations whose result would be lost if this node's join were rolled back."""

_CHECK = "see its log, and run `clusterctl guest list` to see what was changed"


def on_request(host: Host, call: Call, request: dict[str, Any]) -> None:
    """Run the requested operation in the background, and send its result or error to the caller."""
    host.spawn(_answer(host, call, request))


async def _answer(host: Host, call: Call, request: dict[str, Any]) -> None:
    try:
        await call.send("accepted")
        outcome = await _find_outcome(host, call, request)
        await host.publish()  # so that the caller's next command sees the result
        if isinstance(outcome, ClientError):
            await call.send("error", **outcome.as_dict())
        else:
            await call.send("done", **outcome)
    finally:
        host.exchange.forget(call)


async def _find_outcome(host: Host, call: Call, request: dict[str, Any]) -> Answer | ClientError:
    """Run an operation, and return its result, or the error to send to the caller."""
    try:
        return await _run(host, call, request)
    except ClientError as error:
        return await _blame_planned_work(host, error)
    except OSError as error:  # "No space left on device" does not say where
        text = as_client_error(error).message
        with suppress(ClientError):
            node_name = (await require_node(host.cluster))["name"]
            text = f"{node_name}: {text}"
        return Failed(text)
    except Exception:
        host.log.exception("internal error")
        return OutcomeUnknown("internal error in clusterd-guests", _CHECK)


async def _blame_planned_work(host: Host, error: ClientError) -> ClientError:
    """Return the error of an operation, with the real cause if this service or its host is stopping."""
    if not isinstance(error, Failed):
        return error

    if host.is_stopping or await planned_work.is_host_shutting_down(host):
        with suppress(ClientError):
            node_name = (await require_node(host.cluster))["name"]
            prefix = node_name if host.is_stopping else f"{node_name} is shutting down"
            hint = f"run the command again when {node_name} is back"
            return Failed(f"{prefix}: {error.message}", hint, **error.details)
    return error


async def _run(host: Host, call: Call, request: dict[str, Any]) -> Answer:
    name = str(request.get("operation"))[:40]
    arguments = request.get("arguments")
    if name not in OPERATIONS or not isinstance(arguments, dict):
        raise UsageError(f"this version of clusterd-guests does not know the operation {name}", "update all nodes")

    await require_own_management(host.cluster)
    if name in _CHANGE_OWNERS:
        status = await host.cluster.status()
        if status["cluster"]["joining"]:
            text = f"{status['node']['name']} is still joining the cluster"
            raise Conflict(text, "run the command again afterwards")
    if call.lost or call.cancelled:
        raise Failed("aborted on request")

    caller = Caller(call, user=str(request.get("user", ""))[:200])
    try:
        return await _checked(name)(host, caller, **arguments)
    except ValidationError as error:  # its text could contain a key
        location = error.errors()[0]["loc"]
        argument = ".".join(map(str, location))[:80]
        raise UsageError(f"invalid argument {argument} for {name}", "update all nodes") from None


@cache
def _checked(name: str) -> Operation:
    """Return an operation's function, wrapped so that it validates its arguments."""
    config = ConfigDict(arbitrary_types_allowed=True)
    return validate_call(OPERATIONS[name], config=config)  # type: ignore[call-overload,no-any-return]

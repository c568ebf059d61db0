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
    host.spawn(_answer(host, call, request))


async def _answer(host: Host, call: Call, request: dict[str, Any]) -> None:
    try:
        await call.send("accepted")
        try:
            kind, fields = "done", await _run(host, call, request)
        except ClientError as error:
            kind, fields = "error", (await _blame_planned_work(host, error)).as_dict()
        except OSError as error:  # "No space left on device" does not say where
            text = as_client_error(error).message
            with suppress(ClientError):
                text = f"{(await require_node(host.cluster))['name']}: {text}"
            kind, fields = "error", Failed(text).as_dict()
        except Exception:
            host.log.exception("internal error")
            kind, fields = "error", OutcomeUnknown("internal error in clusterd-guests", _CHECK).as_dict()
        await host.publish()  # so that the caller's next command sees the result
        await call.send(kind, **fields)
    finally:
        host.exchange.forget(call)


async def _blame_planned_work(host: Host, error: ClientError) -> ClientError:
    """Return the error of an operation, with the real cause if this service or its host is stopping."""
    if isinstance(error, Failed) and (host.is_stopping or await planned_work.is_host_shutting_down(host)):
        with suppress(ClientError):
            name = (await require_node(host.cluster))["name"]
            text = f"{name}{'' if host.is_stopping else ' is shutting down'}: {error.message}"
            return Failed(text, f"run the command again when {name} is back", **error.details)
    return error


async def _run(host: Host, call: Call, request: dict[str, Any]) -> Answer:
    name, arguments = str(request.get("operation"))[:40], request.get("arguments")
    if name not in OPERATIONS or not isinstance(arguments, dict):
        raise UsageError(f"this version of clusterd-guests does not know the operation {name}", "update all nodes")
    await require_own_management(host.cluster)
    if name in _CHANGE_OWNERS and (status := await host.cluster.status())["cluster"]["joining"]:
        raise Conflict(f"{status['node']['name']} is still joining the cluster", "run the command again afterwards")
    if call.lost or call.cancelled:
        raise Failed("aborted on request")
    try:
        return await _checked(name)(host, Caller(call, str(request.get("user", ""))[:200]), **arguments)
    except ValidationError as error:  # its text could contain a key
        argument = ".".join(map(str, error.errors()[0]["loc"]))[:80]
        raise UsageError(f"invalid argument {argument} for {name}", "update all nodes") from None


@cache
def _checked(name: str) -> Operation:
    return validate_call(OPERATIONS[name], config=ConfigDict(arbitrary_types_allowed=True))  # type: ignore[call-overload,no-any-return]

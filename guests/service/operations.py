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
from guests.service import (
    arrival,
    backups,
    cloning,
    console,
    creation,
    departure,
    power,
    protecting,
    relaxing,
    renumbering,
    replication,
    resizing,
    settings,
    takeover,
)
from guests.service.activity import Caller
from guests.service.host import Host, as_client_error
from guests.service.power import Answer

Operation = Callable[..., Awaitable[Answer]]
OPERATIONS: dict[str, Operation] = {
    "define": creation.define,
    "set": settings.change,
    "resize": resizing.resize,
    "clone": cloning.clone,
    "backup": backups.back_up,
    "list-backups": backups.list_backups,
    "restore": backups.restore,
    "destroy": creation.destroy,
    "renumber": renumbering.renumber,
    "start": power.start,
    "shutdown": power.shut_down,
    "stop": power.stop,
    "reset": power.reset,
    "console": console.console,
    "log": console.read_log,
    "migrate": departure.migrate,
    "check-arrival": arrival.check_arrival,
    "arrive": arrival.arrive,
    "take": takeover.take,
    "protect": protecting.protect,
    "unprotect": protecting.unprotect,
    "check-standby": protecting.check_standby,
    "update-guard": relaxing.update_guard,
    "replicate": replication.replicate,
    "receive-copy": replication.receive_copy,
    "stop-copying": replication.stop_copying,
    "remove-copy": replication.remove_copy,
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
    if isinstance(error, Failed) and (host.is_stopping or await relaxing.is_host_shutting_down(host)):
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
    if name in _CHANGE_OWNERS and (status := await host.cluster.status())["cluster"].get("joining"):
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

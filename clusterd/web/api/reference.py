"""Shows the reference documentation of the HTTP API as a web page."""

from __future__ import annotations

import json
import shlex
from collections.abc import Iterator, Mapping
from functools import cache
from typing import Any, NamedTuple

from starlette.requests import Request

from clusterd.client import AsyncClient
from clusterd.control.responses.status import Status
from clusterd.web.api.openapi import document
from clusterd.web.api.schemas import Schema
from clusterd.web.api.version import BASE

_VALUES = {
    "votes": 3,
    "version": 7,
    "text": "...",
    "path": "notes/today",
    "to": "notes/yesterday",
    "data": "...",
    "on": True,
    "parts": [{"op": "rm", "path": "notes/today"}],
    "vmid": 100,
    "new": 101,
    "node": "hp2",
    "from": "hp1",
    "state": "on",
    "storage": "local",
    "image": "local:import/debian.qcow2",
    "backup": "local:backup/vm-100-20261224T020000Z",
    "disk": "scsi0",
    "size": "+10G",
    "confirm": True,
}
"""Field -> its value in the examples."""
_PATHS = {
    "/files/{path}": "/files/storage.cfg",
    "/leases/{name}": "/leases/backup",
    "/outcomes/{operation_id}": "/outcomes/8e03978e40d543e8bc936fb9c6ea5e4f",
    "/special/{name}": "/special/.members",
    "/tasks/{id}": "/tasks/1-5c0e9a41b7d2",
    "/commands/guest/status": "/commands/guest/status?vmid=100",
    "/commands/guest/log": "/commands/guest/log?vmid=100",
    "/values/{key}": "/values/load",
}
"""Path that needs an argument -> the same path in the examples."""


class Field(NamedTuple):
    """An argument of an operation, or a field of a type, on the API reference page.

    link: the name of the type that `kind` refers to, or "" if there is none.
    """

    name: str
    kind: str
    link: str
    required: bool
    meaning: str


class Entry(NamedTuple):
    """One operation on the API reference page.

    is_task: True if the operation starts a task. `result` is then that task's result.
    options: the options of an example curl command that calls the operation.
    example: the URL path for that command.
    """

    method: str
    path: str
    summary: str
    permission: str
    arguments: list[Field]
    result: Field
    is_task: bool
    options: str
    example: str


async def load(request: Request, _: AsyncClient, __: Status) -> Mapping[str, Any]:
    entries, types = _describe()
    return {"entries": entries, "types": types, "origin": f"https://{request.url.netloc}", "base": BASE}


@cache
def _describe() -> tuple[list[Entry], dict[str, list[Field]]]:
    """Return the operations, and the fields of each type that they mention."""
    described = json.loads(document())
    entries = [
        _entry(method.upper(), path, operation)
        for path, methods in described["paths"].items()
        for method, operation in methods.items()
    ]
    types = {
        name: list(_fields(schema))
        for name, schema in sorted(described["components"]["schemas"].items())
        if "properties" in schema
    }
    return entries, types


def _entry(method: str, path: str, operation: Schema) -> Entry:
    arguments = [
        _field(each["name"], each["schema"] | {"description": each.get("description", "")}, each["required"])
        for each in operation["parameters"]
    ]
    body = operation.get("requestBody", {}).get("content", {}).get("application/json", {}).get("schema")
    if body is not None:
        arguments += _fields(body)
    is_task = "202" in operation["responses"]
    success = operation["responses"]["202" if is_task else "200"]
    shape = success.get("x-event") or success.get("x-result") or success["content"]["application/json"]["schema"]
    result = _field("", shape, True)
    about = operation["summary"], operation["x-permission"]
    options = _example(method, path, body)
    return Entry(method, path, *about, arguments, result, is_task, options, _PATHS.get(path, path))


def _fields(schema: Schema) -> Iterator[Field]:
    for name, each in schema["properties"].items():
        yield _field(name, each, name in schema.get("required", ()))


def _field(name: str, schema: Schema, required: bool) -> Field:
    kind, link = _kind(schema)
    return Field(name, kind, link, required, schema.get("description", ""))


def _kind(schema: Schema) -> tuple[str, str]:
    """Return a readable description of a schema's type, and the name of the referenced type ("" if there is none)."""
    if "$ref" in schema:
        name = schema["$ref"].rpartition("/")[2]
        return name, name
    if "anyOf" in schema:
        kinds = [_kind(one) for one in schema["anyOf"]]
        return " or ".join(dict.fromkeys(kind for kind, _ in kinds)), next((link for _, link in kinds if link), "")
    if "enum" in schema or "const" in schema:
        return " | ".join(map(str, schema.get("enum", [schema.get("const")]))), ""
    if "items" in schema:
        kind, link = _kind(schema["items"])
        return f"list of {kind}", link
    kind = schema.get("type", "any")
    return " or ".join(kind) if isinstance(kind, list) else str(kind), ""


def _example(method: str, path: str, body: Schema | None) -> str:
    """Return the options that precede the URL in an example curl command."""
    if path.endswith("/watch"):
        return "-N "
    if path.startswith("/files/") and method == "PUT":
        return "-T storage.cfg "
    options = [] if method == "GET" else ["-X", method]
    needed = body.get("required", []) if body is not None else []
    if needed:
        options += ["--json", json.dumps({name: _VALUES.get(name, "...") for name in needed})]
    return "".join(f"{shlex.quote(option)} " for option in options)

"""Describes the HTTP API in OpenAPI 3.1 format, from the types of the socket's operations and of the commands."""

from __future__ import annotations

import json
from functools import cache

from clusterd import __version__
from clusterd.control.codes import EXIT_STATUS
from clusterd.control.requests import OPERATIONS
from clusterd.control.requests.base import Operation
from clusterd.control.requests.files import Cat, List, Put, Remove, WatchFiles
from clusterd.web.api.arguments import has_ident
from clusterd.web.api.commands import method_of, path_of
from clusterd.web.api.schemas import Schema, Schemas
from clusterd.web.api.version import BASE
from clusterd.web.offered.parameters import CONFIRM, DRY_RUN
from clusterd.web.offered.table import Offered, api_commands

_TAG = '^(W/)?"[0-9]{1,19}"$'
_BINARY = {"application/octet-stream": {"schema": {"type": "string", "format": "binary"}}}
_ERRORS = {
    "Error": {
        "type": "object",
        "description": "The reason for a failed request. Some errors have additional fields.",
        "properties": {
            "code": {"enum": list(EXIT_STATUS), "description": "The error code, for programs."},
            "message": {"type": "string", "description": "A human-readable message."},
            "hint": {"type": "string", "description": 'What to do next, or "".'},
            "node": {"type": ["integer", "null"], "description": "The ID of the node that answered."},
            "operation_id": {"type": "string", "description": "Send this as Idempotency-Key when you retry."},
            "parameter": {"type": "string", "description": "The name of the parameter that is wrong."},
        },
        "required": ["code", "message", "hint", "node"],
    },
    "Failure": {
        "type": "object",
        "properties": {"error": {"$ref": "#/components/schemas/Error"}},
        "required": ["error"],
    },
}
_ACCEPTED = {
    "type": "object",
    "description": "A task that has been queued.",
    "properties": {
        "id": {"type": "string", "description": "The task's ID."},
        "address": {"type": "string", "description": "The path at which every node answers with the task's state."},
    },
    "required": ["id", "address"],
}
_HEADERS = {
    "Idempotency-Key": "A UUID that you choose. Repeating a request with the same key has no further effect.",
    "If-Match": "Change the entry only if it still has this ETag.",
    "If-None-Match": "The ETag that you already have; `*` creates a file only if it does not exist.",
    "Last-Event-ID": "Continue after this event.",
}


@cache
def document() -> bytes:
    """Return the OpenAPI document as JSON. The first call takes a tenth of a second."""
    return json.dumps(describe()).encode()


def describe() -> Schema:
    """Build the OpenAPI description of all operations that HTTP clients can call."""
    offered = [operation for operation in OPERATIONS.values() if operation.http]
    commands = api_commands()
    schemas = Schemas([*offered, List.operation], {words: command.result_type for words, command in commands.items()})
    paths: dict[str, Schema] = {}
    for operation in offered:
        method, path = operation.http.split()
        paths.setdefault(path, {})[method.lower()] = _describe_operation(operation, schemas)
    for command in commands.values():
        paths[path_of(command)] = {method_of(command).lower(): _describe_command(command, schemas)}
    return {
        "openapi": "3.1.0",
        "info": {
            "title": "clusterd",
            "version": __version__,
            "description": "Fields may be added to requests and responses, but existing fields never change.",
        },
        "servers": [{"url": BASE}],
        "security": [{"token": []}, {"session": []}],
        "paths": paths,
        "components": {
            "schemas": {**schemas.used_by(paths), **_ERRORS, "Accepted": _ACCEPTED},
            "securitySchemes": {
                "token": {"type": "http", "scheme": "bearer", "description": "An API token: NAME:SECRET"},
                "session": {"type": "apiKey", "in": "cookie", "name": "__Host-clusterd"},
            },
        },
    }


def _describe_operation(operation: Operation, schemas: Schemas) -> Schema:
    arguments = schemas.arguments(operation)
    method, path = operation.http.split()
    fixed = path.partition("{")[2].rstrip("}")
    parameters = [_parameter("path", fixed, arguments["properties"].pop(fixed), required=True)] if fixed else []
    described: Schema = {
        "operationId": operation.name,
        "summary": operation.summary,
        "x-permission": "admin" if operation.permission in ("write", "owner") else "viewer",
        "responses": {"200": _success(operation, schemas), "default": _error()},
    }
    if operation is Put.operation:
        arguments["properties"] = {"timeout": arguments["properties"]["timeout"]}
        described["requestBody"] = {"required": True, "content": _BINARY}
        parameters += _conditions(create=True)
    elif operation is Remove.operation:
        parameters += _conditions()
    elif operation is Cat.operation:
        arguments["properties"] |= schemas.arguments(List.operation)["properties"]
        del arguments["properties"]["path"]
        parameters.append(_parameter("header", "If-None-Match", {"type": "string", "pattern": _TAG}))
        described["responses"]["304"] = {"description": "The client already has this revision."}
    elif operation is WatchFiles.operation:
        parameters.append(_parameter("header", "Last-Event-ID", {"type": "string", "pattern": "^[0-9]{1,19}$"}))
    if has_ident(operation):
        ident = {"type": "string", "pattern": "^[0-9a-f]{32}(-[0-9a-f]{1,16})?$"}
        parameters.append(_parameter("header", "Idempotency-Key", ident))
    if method in ("GET", "DELETE") or operation is Put.operation:
        needed = arguments.get("required", ())
        parameters += [
            _parameter("query", name, schema, required=name in needed)
            for name, schema in arguments["properties"].items()
        ]
    else:
        arguments["required"] = [name for name in arguments.get("required", ()) if name in arguments["properties"]]
        described["requestBody"] = {
            "required": bool(arguments["required"]),
            "content": {"application/json": {"schema": arguments}},
        }
    return {**described, "parameters": parameters}


def _describe_command(command: Offered, schemas: Schemas) -> Schema:
    described: Schema = {
        "operationId": command.words.replace(" ", "_").replace("-", "_"),
        "summary": command.summary,
        "description": "\n\n".join([*command.notes, f"The same as `clusterctl {command.words}`."]),
        "x-permission": "viewer" if command.offer.kind == "view" else "admin",
    }
    result = schemas.command_result(command.words)
    properties = {
        parameter.name: {**parameter.schema, "description": parameter.help[:1].upper() + parameter.help[1:] + "."}
        for parameter in command.parameters.values()
    }
    required = [parameter.name for parameter in command.parameters.values() if parameter.is_required]

    if command.offer.kind != "task":
        success = {"description": "Done.", "content": {"application/json": {"schema": result}}}
        parameters = [_parameter("query", name, schema, name in required) for name, schema in properties.items()]
        return {**described, "parameters": parameters, "responses": {"200": success, "default": _error()}}

    confirmation = command.offer.confirmation
    if confirmation and confirmation.is_needed is None and DRY_RUN not in command.parameters:
        required.append(command.parameters[CONFIRM].name)
    body = {"type": "object", "properties": properties, "required": required, "additionalProperties": False}
    accepted = {
        "description": "The task is queued. Once it has succeeded, its field `result` is as in x-result.",
        "headers": {"Location": {"description": "The task's address.", "schema": {"type": "string"}}},
        "content": {"application/json": {"schema": {"$ref": "#/components/schemas/Accepted"}}},
        "x-result": result,
    }
    return {
        **described,
        "parameters": [],
        "requestBody": {"required": bool(required), "content": {"application/json": {"schema": body}}},
        "responses": {"202": accepted, "default": _error()},
    }


def _conditions(create: bool = False) -> list[Schema]:
    """Return the OpenAPI parameters for the headers that make a change conditional, such as If-Match."""
    match = _parameter("header", "If-Match", {"type": "string", "pattern": _TAG})
    return [match, _parameter("header", "If-None-Match", {"const": "*"})] if create else [match]


def _parameter(place: str, name: str, schema: Schema, required: bool = False) -> Schema:
    described = {"name": name, "in": place, "required": required, "schema": schema}
    meaning = schema.pop("description", "") or _HEADERS.get(name, "")
    return described | ({"description": meaning} if meaning else {})


def _success(operation: Operation, schemas: Schemas) -> Schema:
    shape = schemas.result(operation)
    if operation.stream:
        text = "Server-sent events. The data of each event is a JSON object as in x-event."
        return {"description": text, "content": {"text/event-stream": {"schema": {"type": "string"}}}, "x-event": shape}
    if operation is Cat.operation:
        content = {**_BINARY, "application/json": {"schema": schemas.result(List.operation)}}
        return {"description": "The content of the file, or a page of the directory.", "content": content}
    return {"description": "Done.", "content": {"application/json": {"schema": shape}}}


def _error() -> Schema:
    schema = {"$ref": "#/components/schemas/Failure"}
    return {"description": "The request failed.", "content": {"application/json": {"schema": schema}}}

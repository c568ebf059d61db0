"""Translates between HTTP requests, JSON, and the arguments and results of the daemon's operations.

JSON carries binary data as text. The accompanying `encoding` field is `utf-8` or `base64`, as in `clusterctl --json`.
"""

from __future__ import annotations

import re
from base64 import b64decode, b64encode
from collections.abc import Mapping
from typing import Any, get_args
from urllib.parse import parse_qsl, unquote_to_bytes

from pydantic import ValidationError
from starlette.requests import Request

from clusterd.client import UsageError
from clusterd.control.errors import first_problem
from clusterd.control.requests.base import Operation

KEY = "idempotency-key"
MAX_PARAMETERS = 50
_IDENT = re.compile(r"[0-9a-f]{32}(-[0-9a-f]{1,16})?")
_UUID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")


def read_path(request: Request) -> str:
    """Return the decoded URL path. Raises UsageError for invalid UTF-8, which uvicorn would silently replace."""
    raw: bytes = request.scope.get("raw_path") or request.scope["path"].encode()
    try:
        return unquote_to_bytes(raw).decode()
    except UnicodeDecodeError:
        raise UsageError("the path is not valid UTF-8") from None


def read_query(request: Request) -> dict[str, list[str]]:
    """Return the query parameters, each with all its values. Raises UsageError."""
    text: bytes = request.scope["query_string"]
    found: dict[str, list[str]] = {}
    try:
        pairs = parse_qsl(text.decode("ascii"), True, errors="strict", max_num_fields=MAX_PARAMETERS)
    except ValueError:
        raise UsageError("the query parameters are not valid UTF-8, or too many") from None
    for name, value in pairs:
        found.setdefault(name, []).append(value)
    return found


def read_key(request: Request) -> str | None:
    """Return the operation id from the Idempotency-Key header, or None without that header.

    Raises UsageError if the id is malformed.
    """
    given = request.headers.get(KEY)
    if given is None:
        return None
    ident = given.strip('"').lower()
    if _UUID.fullmatch(ident):
        return ident.replace("-", "")
    if not _IDENT.fullmatch(ident):
        raise UsageError("Idempotency-Key: expected a UUID, or the operation_id of an earlier response")
    return ident


def refuse_key(request: Request) -> None:
    """Raise UsageError if a request has the header Idempotency-Key. Its sender would rely on it."""
    if KEY in request.headers:
        text = "Idempotency-Key: this operation does not support it"
        raise UsageError(text, "nothing was changed; send the request without that header", parameter="Idempotency-Key")


def parse_query(operation: Operation, query: Mapping[str, list[str]], fixed: Mapping[str, str]) -> dict[str, Any]:
    """Parse an operation's arguments from the query parameters. Raises UsageError if they are invalid.

    fixed: the arguments that were taken from the URL path.
    """
    fields = operation.request.model_fields
    texts, lists = dict(fixed), {}
    for name, values in query.items():
        if name not in fields or name in fixed or name == "operation_id":
            raise UsageError(f"unknown parameter {name[:40]!a}", "see /api/v1/")
        if _is_list(fields[name].annotation):
            lists[name] = values
        elif len(values) > 1:
            raise UsageError(f"the parameter {name} was given more than once")
        else:
            texts[name] = values[0]
    try:
        parsed = operation.request.model_validate_strings(with_placeholder(operation, texts))
    except ValidationError as error:
        raise UsageError(first_problem(operation.name, error)) from None
    return {name: getattr(parsed, name) for name in texts} | lists


def check(operation: Operation, arguments: Mapping[str, Any]) -> Any:
    """Return the validated request. Raises UsageError.

    The daemon validates requests too, but some malformed ones would make it close the connection.
    """
    try:
        return operation.request.model_validate(with_placeholder(operation, arguments))
    except ValidationError as error:
        raise UsageError(first_problem(operation.name, error)) from None


def has_ident(operation: Operation) -> bool:
    """Return True if repeating the operation under the same id has no further effect."""
    return "operation_id" in operation.request.model_fields and "{operation_id}" not in operation.http


def with_placeholder(operation: Operation, arguments: Mapping[str, Any]) -> dict[str, Any]:
    """Return the arguments with a placeholder operation id, if one is needed. The client adds the real id later."""
    return {**arguments, "operation_id": "0" * 32} if has_ident(operation) else dict(arguments)


def decode_data(arguments: dict[str, Any]) -> dict[str, Any]:
    """Decode the `data` argument to bytes, including in each part of a transaction. Raises UsageError."""
    parts = arguments.get("parts")
    if isinstance(parts, list):
        arguments["parts"] = [decode_data(part) if isinstance(part, dict) else part for part in parts]
    data = arguments.get("data")
    if not isinstance(data, str):
        return arguments
    encoding = arguments.get("encoding", "utf-8")
    try:
        if encoding == "base64":
            data = b64decode(data, validate=True)
        elif encoding == "utf-8":
            data = data.encode()
        else:
            raise UsageError("encoding: expected utf-8 or base64")
    except ValueError:
        raise UsageError(f"data: this is not valid {encoding}") from None
    return {name: value for name, value in arguments.items() if name != "encoding"} | {"data": data}


def encode_data(result: dict[str, Any]) -> dict[str, Any]:
    """Encode a result's binary `data` as text, including the `data` of objects in the result's lists."""
    for name, value in result.items():
        if isinstance(value, list) and value and isinstance(value[0], dict) and "data" in value[0]:
            result = {**result, name: [encode_data(one) for one in value]}
    data = result.get("data")
    if not isinstance(data, bytes):
        return result
    try:
        return {**result, "encoding": "utf-8", "data": data.decode()}
    except UnicodeDecodeError:
        return {**result, "encoding": "base64", "data": b64encode(data).decode()}


def _is_list(annotation: Any) -> bool:
    return getattr(annotation, "__origin__", None) is list or any(_is_list(one) for one in get_args(annotation))

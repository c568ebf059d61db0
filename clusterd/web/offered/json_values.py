"""Converts the JSON object or the query of an API request to the values of a command."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from clusterd.web.offered.command_line import invalid
from clusterd.web.offered.parameters import Parameter
from clusterd.web.offered.table import Offered
from clusterd.web.worker.messages import Given

_JSON_TYPES: dict[str, tuple[tuple[type, ...], str]] = {
    "string": ((str,), "a string"),
    "integer": ((int,), "a whole number"),
    "number": ((int, float), "a number"),
}
"""A type in a JSON schema -> its Python types, and its name in messages."""


def from_json(offered: Offered, fields: Mapping[str, Any]) -> Given:
    """Return the values in a request's body. Raises UsageError for an unknown field, or a value of the wrong type."""
    given: dict[str, str | list[str]] = {}
    for name, value in fields.items():
        parameter = _find_parameter(offered, name)
        if parameter.is_flag:
            if not isinstance(value, bool):
                raise invalid(name, "expected true or false")
            if value:
                given[parameter.spelling] = "yes"
        elif parameter.kind.is_pair:
            given[parameter.spelling] = _format_pairs(parameter, value)
        elif parameter.is_repeated:
            if not isinstance(value, list):
                raise invalid(name, "expected a list")
            given[parameter.spelling] = [_format_value(parameter, item) for item in value]
        else:
            given[parameter.spelling] = _format_value(parameter, value)
    return given


def from_query(offered: Offered, query: Mapping[str, list[str]]) -> Given:
    """Return the values in a request's query. Raises UsageError for an unknown name."""
    given = {}
    for name, values in query.items():
        parameter = _find_parameter(offered, name)
        if parameter.is_flag and values not in (["true"], ["false"]):
            raise invalid(name, "expected true or false")
        if not parameter.is_flag or values == ["true"]:
            given[parameter.spelling] = values
    return given


def _find_parameter(offered: Offered, name: str) -> Parameter:
    for parameter in offered.parameters.values():
        if parameter.name == name:
            return parameter
    known = ", ".join(parameter.name for parameter in offered.parameters.values())
    hint = f"its parameters are {known}" if known else "it has no parameters"
    raise invalid(name[:40], f"`{offered.words}` has no such parameter", hint)


def _format_value(parameter: Parameter, value: object) -> str:
    types, expected = _JSON_TYPES[parameter.kind.schema["type"]]
    if type(value) not in types:  # not isinstance, because a bool is an int
        raise invalid(parameter.name, f"expected {expected}")
    return str(value)


def _format_pairs(parameter: Parameter, value: object) -> list[str]:
    """Return the fields of an object as KEY=VALUE. True and false become 1 and 0."""
    if not isinstance(value, dict):
        raise invalid(parameter.name, "expected an object")

    pairs = []
    for key, item in value.items():
        if "=" in key or not isinstance(item, str | int | float):
            raise invalid(parameter.name, f"{key[:40]}: expected a key without `=`, and a string, number or boolean")
        pairs.append(f"{key}={int(item) if isinstance(item, bool) else item}")
    return pairs

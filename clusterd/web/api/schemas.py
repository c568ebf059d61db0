"""Derives JSON schemas from the types of the socket's operations.

The docstrings of these types describe their fields. This module copies each description into the field's schema.
"""

from __future__ import annotations

import copy
import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Literal

from pydantic import TypeAdapter
from pydantic.json_schema import GenerateJsonSchema

from clusterd.control.requests.base import Operation

Schema = dict[str, Any]
_REFERENCE = "#/components/schemas/"
_FIELDS = re.compile(r"^([a-z_]+(?:, [a-z_]+)*): +(.+(?:\n +.+)*)\n?", re.MULTILINE)
"""Matches the description of one or more fields in a docstring."""

_COMMON = {
    "after": "The last path of the previous page.",
    "data": "Binary data as text, see `encoding`.",
    "dry_run": "Only check the change and report its effects.",
    "key": "The name of the value.",
    "limit": "The maximum number of entries.",
    "linearizable": "First wait until all earlier writes in the cluster are visible.",
    "parents": "Create missing parent directories, too.",
    "past": "The number of past events to start with.",
    "path": "A path relative to /etc/pve.",
    "recursive": "Include everything below the directory.",
    "timeout": "Seconds to wait for the result.",
    "to": "The new path.",
}
"""Argument -> its description, if its type has none."""


class _Generator(GenerateJsonSchema):
    """A JSON schema generator that omits field titles, because they only repeat the field names."""

    def field_title_should_be_set(self, schema: Any) -> bool:
        return False


class Schemas:
    """The JSON schemas of a set of operations, and of the results of a set of commands.

    components: the schemas of all referenced types, by name.
    """

    def __init__(self, operations: Sequence[Operation], commands: Mapping[str, Any]) -> None:
        """commands: the words of each command -> the type of its result."""
        mode: Literal["validation"] = "validation"
        inputs = [
            ((operation.name, kind), mode, TypeAdapter(shape))
            for operation in operations
            for kind, shape in (("arguments", operation.request), ("result", operation.shape))
        ]
        inputs += [((words, "command"), mode, TypeAdapter(shape)) for words, shape in commands.items()]
        found, shared = TypeAdapter.json_schemas(
            inputs, ref_template=f"{_REFERENCE}{{model}}", schema_generator=_Generator
        )
        self.components: dict[str, Schema] = shared.get("$defs", {})
        self._found: dict[tuple[str, str], Schema] = {key: schema for (key, _), schema in found.items()}
        for schema in [*self.components.values(), *self._found.values()]:
            for part in _objects(schema):
                _describe_fields(part)
                _encode_data(part)

    def result(self, operation: Operation) -> Schema:
        return self._found[operation.name, "result"]

    def command_result(self, words: str) -> Schema:
        return self._found[words, "command"]

    def arguments(self, operation: Operation) -> Schema:
        """Return a copy of an operation's argument schema. Omit the operation id unless it is part of the path."""
        schema = self._found[operation.name, "arguments"]
        if "$ref" in schema:
            schema = self.components[schema["$ref"].removeprefix(_REFERENCE)]
        made = {"properties": {}, **copy.deepcopy(schema)}
        if "{operation_id}" not in operation.http:
            made["properties"].pop("operation_id", None)
        for name, value in made["properties"].items():
            common = {"description": _COMMON[name]} if name in _COMMON else {}
            made["properties"][name] = common | _without_null(value)
        return made

    def used_by(self, paths: Schema) -> dict[str, Schema]:
        """Return the schemas of all types that these OpenAPI paths refer to, directly or indirectly."""
        used: dict[str, Schema] = {}
        waiting = [paths]
        while waiting:
            for name in _references(waiting.pop()):
                if name not in used and name in self.components:
                    used[name] = self.components[name]
                    waiting.append(used[name])
        return dict(sorted(used.items()))


def _references(schema: Any) -> Iterator[str]:
    if isinstance(schema, dict):
        if "$ref" in schema:
            yield schema["$ref"].removeprefix(_REFERENCE)
        schema = list(schema.values())
    if isinstance(schema, list):
        for value in schema:
            yield from _references(value)


def _objects(schema: Any) -> Iterator[Schema]:
    """Yield every nested schema that describes an object with known fields."""
    if isinstance(schema, dict):
        if isinstance(schema.get("properties"), dict):
            yield schema
        for value in list(schema.values()):
            yield from _objects(value)
    elif isinstance(schema, list):
        for value in schema:
            yield from _objects(value)


def _describe_fields(schema: Schema) -> None:
    properties, text = schema["properties"], schema.get("description", "")
    for names, meaning in _FIELDS.findall(text):
        for name in names.split(", "):
            if name in properties:
                properties[name]["description"] = _sentence(meaning)
    rest = _sentence(_FIELDS.sub("", text))
    if rest:
        schema["description"] = rest
    else:
        schema.pop("description", None)


def _encode_data(schema: Schema) -> None:
    """Describe binary data as text with an encoding (see arguments.py)."""
    data = schema["properties"].get("data", {})
    if data.get("format") == "binary":
        del data["format"]
        schema["properties"]["encoding"] = {"enum": ["utf-8", "base64"], "description": "The encoding of `data`."}


def _without_null(schema: Schema) -> Schema:
    """Remove null from the schema of an optional argument, because clients omit the argument instead."""
    kinds = [kind for kind in schema.get("anyOf", ()) if kind != {"type": "null"}]
    if len(kinds) != 1:
        return schema
    rest = {name: value for name, value in schema.items() if name not in ("anyOf", "default")}
    return {**rest, **kinds[0]}


def _sentence(text: str) -> str:
    text = " ".join(text.split())
    return text[:1].upper() + text[1:]

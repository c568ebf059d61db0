"""Runs clusterd-guests of any version, and notes the shape of each message that it receives and each record it writes.

This is run as a script, with that version's sources on PYTHONPATH. It therefore uses only names that all versions have.
The notes go to the file `formats` in the node's directory, which is the last argument.
"""

from __future__ import annotations

import dataclasses
import inspect
import json
import os
import re
import sys
import typing
from collections.abc import AsyncIterator, Iterator
from contextlib import aclosing
from pathlib import Path
from typing import Any

import msgpack

from clusterd.client import AsyncClient
from guests.__main__ import main
from guests.service.operations import OPERATIONS

_TIMED = ("progress", "cancel", "error")  # these messages occur only in some runs
_HELPER = re.compile(r"run/\d+-")  # a QEMU that only copies disks; it never outlives its service
_RANDOM_ID = re.compile(r"[0-9a-f]{16}")


def describe_shape(name: str, value: object) -> Iterator[str]:
    """Yield a line such as `NAME.offer.sizes.scsi0: int` for each value inside `value`."""
    if isinstance(value, dict) and value:
        for key, inner in value.items():
            yield from describe_shape(f"{name}.{_RANDOM_ID.sub('ID', str(key))}", inner)
    elif isinstance(value, list) and value:
        is_record = len({type(inner) for inner in value}) > 1
        for index, inner in enumerate(value):
            yield from describe_shape(f"{name}[{index if is_record else ''}]", inner)
    else:
        yield f"{name}: {type(value).__name__}"


def describe_parameters() -> Iterator[str]:
    """Yield a line for each parameter of each operation, and for each field of a parameter that is a record."""
    for operation, function in OPERATIONS.items():
        kinds = typing.get_type_hints(function)
        for parameter in list(inspect.signature(function).parameters.values())[2:]:
            is_required = parameter.default is inspect.Parameter.empty
            yield from _describe_field(f"parameter {operation} {parameter.name}", kinds[parameter.name], is_required)


def _describe_field(name: str, kind: Any, is_required: bool) -> Iterator[str]:
    yield f"{name}: {'required' if is_required else 'optional'}"
    for option in (kind, *typing.get_args(kind)):
        if dataclasses.is_dataclass(option):
            kinds = typing.get_type_hints(option)
            for field in dataclasses.fields(option):
                has_default = {field.default, field.default_factory} != {dataclasses.MISSING}
                yield from _describe_field(f"{name}.{field.name}", kinds[field.name], not has_default)
        elif hasattr(option, "_fields"):  # a NamedTuple is sent as an array, so only the positions matter
            yield f"{name}: {len(option._fields)} values"


def _note(lines: Iterator[str]) -> None:
    with (Path(sys.argv[-1]) / "formats").open("a") as file:
        file.writelines(f"{line}\n" for line in lines)


def _note_record(event: str, arguments: tuple[Any, ...]) -> None:
    """Note a record just before it gets its final name. This is an audit hook."""
    if event != "os.rename" or not os.fsdecode(arguments[0]).endswith("~"):
        return
    found = re.search(r"/guests/((run|state)/.*)", os.fsdecode(arguments[1]))
    if found and not _HELPER.match(found[1]):
        _note(describe_shape(f"record {found[1]}", json.loads(Path(arguments[0]).read_text())))


def _tap_messages() -> None:
    join_group = AsyncClient.join_group
    operations: dict[bytes, str] = {}

    async def join_and_note(client: AsyncClient, group: str) -> AsyncIterator[Any]:
        async with aclosing(join_group(client, group)) as events:
            async for event in events:
                for _, _, data in event["messages"]:
                    version, call, _, _, kind, fields = msgpack.unpackb(data)
                    operation = operations.setdefault(call, fields.get("operation", "ping"))
                    if operation != "ping" and kind not in _TIMED:
                        _note(describe_shape(f"message {version} {operation} {kind}", fields))
                yield event

    AsyncClient.join_group = join_and_note


if __name__ == "__main__":
    _note(describe_parameters())
    _tap_messages()
    sys.addaudithook(_note_record)
    sys.exit(main())

"""Describes the parameters of an offered command: their names in the API, their JSON types and their help."""

from __future__ import annotations

from typing import Any, NamedTuple

import click

from clusterd.cli.declare import Argument, Command
from clusterd.cli.offer import Offer
from clusterd.cli.values import Value

CONFIRM = "--yes"
DRY_RUN = "--dry-run"
MAX_ITEMS = 200
"""Values of a parameter that can be repeated."""
_TEXT = Value()


class Parameter(NamedTuple):
    """An argument or option that a request may set.

    spelling: as on the command line, such as `NODE` or `--max-pause`.
    name:     in the API, such as `node` or `max_pause`.
    kind:     the type of each of its values.
    default:  the value that applies if it is omitted; None if the command decides.
    """

    spelling: str
    name: str
    help: str
    kind: Value
    is_flag: bool
    is_repeated: bool
    is_required: bool
    default: str | float | None
    declaration: click.Parameter

    @property
    def is_option(self) -> bool:
        return self.spelling.startswith("--")

    @property
    def schema(self) -> dict[str, Any]:
        """The JSON schema of the parameter's value."""
        if self.is_flag:
            return {"type": "boolean"}
        if self.kind.is_pair:
            values = {"type": ["string", "number", "boolean"]}
            return {"type": "object", "additionalProperties": values, "maxProperties": MAX_ITEMS}
        if self.is_repeated:
            return {"type": "array", "items": dict(self.kind.schema), "maxItems": MAX_ITEMS}
        if self.default is None:
            return dict(self.kind.schema)
        return {**self.kind.schema, "default": self.default}


def list_parameters(command: Command, offer: Offer) -> dict[str, Parameter]:
    """Return the parameters that a request may set, by spelling. The global options are not among them."""
    found = {}
    for declared in command.params:
        parameter = _describe(declared)
        if parameter is None or parameter.spelling in offer.without:
            continue
        if parameter.spelling == CONFIRM and offer.confirmation:
            parameter = parameter._replace(name=offer.confirmation.name, help=offer.confirmation.text)
        found[parameter.spelling] = parameter
    return found


def _describe(declared: click.Parameter) -> Parameter | None:
    """Return None for a hidden option, and for a type that is not known to be safe."""
    is_flag = isinstance(declared, click.Option) and declared.is_flag
    if isinstance(declared.type, Value) and not declared.type.is_local_file:
        kind = declared.type
    elif is_flag or declared.type is click.STRING:
        kind = _TEXT
    else:
        return None

    if isinstance(declared, Argument):
        spelling = declared.human_readable_name
        name = str(declared.name)
    elif isinstance(declared, click.Option) and not declared.hidden:
        spelling = max(declared.opts, key=len)
        name = spelling.removeprefix("--").replace("-", "_")
    else:
        return None

    has_default = not is_flag and isinstance(declared.default, str | int | float)
    return Parameter(
        spelling=spelling,
        name=name,
        help=declared.help or "",
        kind=kind,
        is_flag=is_flag,
        is_repeated=declared.multiple or declared.nargs == -1,
        is_required=declared.required,
        default=declared.default if has_default else None,  # type: ignore[arg-type]
        declaration=declared,
    )

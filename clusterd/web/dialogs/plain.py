"""Derives a plain form from the declaration of an offered command, with one field for each parameter."""

from __future__ import annotations

from starlette.requests import Request

from clusterd.client import AsyncClient
from clusterd.control.responses.status import Status
from clusterd.web.dialogs.dialog import Build, Choice, Dialog, Field
from clusterd.web.offered.parameters import CONFIRM, DRY_RUN, Parameter
from clusterd.web.offered.table import api_commands, find_offered

_LABELS = {"vmid": "VM ID", "new": "New ID", "on": "Node", "as": "Attach as", "keys": "Settings"}
"""The labels of the parameters whose names only make sense on a command line."""


def plain_dialog(words: str, status: Status) -> Dialog:
    """Return the form of an offered command, such as `guest clone`."""
    offered = find_offered(words)
    confirmation = offered.offer.confirmation
    fields = []
    for parameter in offered.parameters.values():
        if parameter.spelling == CONFIRM and confirmation:
            is_required = confirmation.is_needed is None
            fields.append(Field(CONFIRM, f"I {confirmation.text}", type="checkbox", required=is_required))
        elif parameter.spelling != DRY_RUN:
            fields.append(_field(parameter, status))

    return Dialog(
        command=words,
        title=offered.summary.removesuffix("."),
        text=" ".join(offered.notes),
        fields=tuple(fields),
        button="Run",
        back="/tasks",
        dangerous=confirmation is not None and confirmation.is_needed is None,
        previews=DRY_RUN in offered.parameters,
    )


def find_plain_dialog(name: str) -> Build | None:
    """Return the function that builds the form at /change/NOUN-VERB, or None if the API has no such task."""
    for words, offered in api_commands().items():
        if offered.offer.kind == "task" and words.replace(" ", "-") == name:
            break
    else:
        return None

    async def build(_: Request, __: AsyncClient, status: Status) -> Dialog:
        return plain_dialog(words, status)

    return build


def _field(parameter: Parameter, status: Status) -> Field:
    spelling = parameter.spelling
    about = parameter.help[:1].upper() + parameter.help[1:]
    if parameter.is_flag:
        return Field(spelling, about, type="checkbox")

    label = _LABELS.get(parameter.name) or parameter.name.replace("_", " ").capitalize()
    if parameter.is_repeated:
        about += ". Separate several with spaces"
        return Field(spelling, label, about, type="words", required=parameter.is_required)

    schema = parameter.kind.schema
    if parameter.kind.is_node and parameter.is_required:
        choices = tuple(
            Choice(node["name"], node["name"], "" if node["online"] else "offline") for node in status["nodes"]
        )
    else:
        choices = tuple(Choice(word, word) for word in schema.get("enum", ()))
    is_number = schema["type"] == "integer"
    return Field(spelling, label, about, "number" if is_number else "text", choices, required=parameter.is_required)

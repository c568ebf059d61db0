"""Defines a dialog: a form whose fields are the arguments and options of one `clusterctl` command."""

from __future__ import annotations

import shlex
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, replace
from typing import Literal, NamedTuple
from urllib.parse import urlencode

from starlette.requests import Request

from clusterd.client import AsyncClient
from clusterd.control.responses.status import Status
from clusterd.web.measurements import Targets
from clusterd.web.offered.command_line import format_line
from clusterd.web.offered.parameters import CONFIRM
from clusterd.web.offered.table import Offered, find_offered
from clusterd.web.worker.messages import Given, Order


class Choice(NamedTuple):
    """One option in a selection list.

    note:    text shown next to the option.
    problem: the reason why the option cannot be chosen.
    targets: if the option is a network, the hosts to measure while the dialog is open.
    """

    value: str
    text: str
    note: str = ""
    problem: str = ""
    targets: Targets = ()


@dataclass(frozen=True, slots=True)
class Field:
    """One field of a dialog.

    name:     the command argument or option that the field sets, such as `NODE` or `--priority`.
    type:     the kind of input. A `hidden` field holds a value that the page has already chosen. A `secret` field is
              never shown, logged or put on a command line. A `words` field sets an argument that can be repeated.
    choices:  the options that the user selects from, if any. Any other value is treated as empty. A hidden field with a
              single choice always has that value.
    value:    the default value. A checkbox is checked if its value is not empty.
    required: True if the command cannot run without this field.
    present:  the setting's value before the change. The field is left out of the command while it has this value.
    further:  True for an advanced field whose default suits most users. Such fields come last and are shown on request.
    key:      the key in corosync.conf that the field sets. It is shown beside the label.
    """

    name: str
    label: str = ""
    help: str = ""
    type: Literal["text", "number", "secret", "checkbox", "hidden", "words"] = "text"
    choices: tuple[Choice, ...] = ()
    value: str = ""
    required: bool = False
    present: str = ""
    further: bool = False
    key: str = ""

    @property
    def words(self) -> list[str]:
        """The values in a field of the type `words`. Quotes work as in a shell."""
        try:
            return shlex.split(self.value)
        except ValueError:  # a quote that is not closed
            return self.value.split()


@dataclass(frozen=True, slots=True)
class Dialog:
    """A form for one command, which must be offered (clusterd/cli/offer.py).

    command:       the command's name, such as `link add`.
    text:          what the command does and what to consider before running it.
    facts:         sentences about the present state, shown as a list.
    reveals:       the field of the command's answer that contains a new secret. It is shown once, and not stored.
    promise:       what the user must confirm with a checkbox, because the command cannot check it.
    button:        the text of the button that runs the command.
    back:          the page to which the user returns.
    dangerous:     the change cannot be undone by another command.
    needs_quorum:  the command fails without quorum.
    previews:      the command has the option --dry-run, whose output is shown while the form is filled in.
    repeatable:    the command has the option --id. If its outcome is unknown, the user can retry with the same id.
    """

    command: str
    title: str
    text: str
    fields: tuple[Field, ...]
    button: str
    back: str
    dangerous: bool = False
    needs_quorum: bool = True
    previews: bool = True
    facts: tuple[str, ...] = ()
    reveals: str = ""
    promise: str = ""
    promised: bool = False
    repeatable: bool = False

    def filled(self, form: Mapping[str, str], submitted: bool) -> Dialog:
        """Return a copy of the dialog, filled in with the values from a form.

        submitted: True if the user has submitted the form. A checkbox that is absent from it then counts as unchecked.
        """
        fields = []
        for field in self.fields:
            default = "" if submitted and field.type == "checkbox" else field.value
            value = form.get(field.name, default).strip()
            choosable = {choice.value for choice in field.choices if not choice.problem}
            is_preset_confirmation = field.name == CONFIRM and not (submitted and value == "yes")  # as by a link
            if field.type == "hidden" and len(field.choices) == 1:
                value = field.choices[0].value  # browsers would change line breaks in it
            elif is_preset_confirmation or (field.choices and value not in choosable):
                value = ""
            fields.append(replace(field, value=value))
        return replace(self, fields=tuple(fields), promised=submitted and "promised" in form)

    @property
    def is_complete(self) -> bool:
        """True if all required fields are filled in.

        In a dialog that edits existing values, at least one value must also have changed.
        """
        if any(field.present for field in self.fields) and not any(
            field.value != field.present for field in self.fields if field.type != "hidden"
        ):
            return False
        return all(field.value for field in self.fields if field.required)

    @property
    def may_run(self) -> bool:
        return self.is_complete and (self.promised or not self.promise)

    @property
    def line(self) -> str:
        """The equivalent command line for a terminal. It omits secrets, because the command prompts for them."""
        return format_line(self.offered, self._given)

    @property
    def offered(self) -> Offered:
        return find_offered(self.command)

    @property
    def guest(self) -> int | None:
        """The ID of the guest that the dialog is about, or None."""
        text = next((field.value for field in self.fields if field.name == "ID"), "")
        is_id = text.isascii() and text.isdigit() and len(text) < 10
        return int(text) or None if is_id else None

    @property
    def _given(self) -> Given:
        """The values that the command line contains."""
        return {
            field.name: field.words if field.type == "words" else field.value
            for field in self.fields
            if field.value not in ("", field.present) and field.type != "secret"
        }

    def _has_secret(self, field: Field) -> bool:
        parameter = self.offered.parameters.get(field.name)
        is_masked = parameter is not None and any(parameter.kind.mask(word) != word for word in field.words)
        return field.type == "secret" or is_masked

    def address(self, path: str, query: Mapping[str, str]) -> str:
        """Return the URL that reopens the dialog with the same values, except secrets.

        path, query: the parts of the current URL.
        """
        values = {**query, **{field.name: field.value for field in self.fields}}
        for field in self.fields:
            if self._has_secret(field):
                del values[field.name]
        return f"{path}?{urlencode(values)}"

    def order(self, dry_run: bool, operation_id: str = "") -> Order:
        """Return the request for a worker process. Unless the form has a field for it, its button confirms."""
        values = dict(self._given)
        if CONFIRM in self.offered.parameters and all(field.name != CONFIRM for field in self.fields):
            values[CONFIRM] = "yes"
        secret = next((field.value for field in self.fields if field.type == "secret"), "")
        return Order(self.command, values, secret, dry_run, operation_id)


Build = Callable[[Request, AsyncClient, Status], Awaitable[Dialog]]
"""Returns a dialog for the present state of the cluster. The client has the permissions of the page's user.

Parameters of the dialog's address fill in its fields: `/change/remove-node?NODE=hp2`."""

"""Defines the types of arguments and options: how their text is checked, and how a shell completes them."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Mapping
from typing import TYPE_CHECKING, Any

import click

from clusterd.client import ClientError
from clusterd.text import parse_seconds

if TYPE_CHECKING:
    from click.shell_completion import CompletionItem

    from clusterd.cli.terminal import Terminal
    from clusterd.client import Client

_COMPLETION_TIMEOUT = 0.5  # seconds to wait for the daemon


class Value(click.ParamType):  # type: ignore[type-arg,unused-ignore]
    """The type of an argument or an option.

    parse:    converts the user's text, or a default value that is a string. If the text is invalid, it raises
              ValueError with a message of the form "expected ...".
    complete: takes the Terminal and the text typed so far, and returns possible completions. Those that do not start
              with the typed text are dropped.

    The others matter if the command is offered (offer.py):

    schema:        the JSON schema of the value in the API. The default is a string.
    mask:          returns the text with any secret in it replaced, for the list of tasks.
    is_local_file: True if the value names a file of this host. Requests cannot set such a parameter.
    is_node:       True if the value names a node of the cluster. A form then offers the nodes.
    is_pair:       True for KEY=VALUE. The API takes all pairs as one object.
    """

    name = "value"

    def __init__(
        self,
        parse: Callable[[str], Any] = str,
        complete: Callable[[Terminal, str], Iterable[str]] | None = None,
        *,
        schema: Mapping[str, Any] | None = None,
        mask: Callable[[str], str] = str,
        is_local_file: bool = False,
        is_node: bool = False,
        is_pair: bool = False,
    ) -> None:
        self.parse = parse
        self.complete = complete
        self.schema = schema or {"type": "string"}
        self.mask = mask
        self.is_local_file = is_local_file
        self.is_node = is_node
        self.is_pair = is_pair

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        try:
            return self.parse(value) if isinstance(value, str) else value
        except ValueError as error:
            self.fail(f"invalid value {value!r}: {error}", param, ctx)

    def shell_complete(self, ctx: click.Context, param: click.Parameter, incomplete: str) -> list[CompletionItem]:
        """Return the matching values. Errors are not reported, because the user is still typing."""
        from click.shell_completion import CompletionItem

        if self.is_local_file or self is FILE_OR_VOLUME:
            return [CompletionItem(incomplete, type="file")]
        try:
            found = sorted(self.complete(ctx.obj, incomplete)) if self.complete else []
        except (ClientError, OSError, ValueError):
            return []
        return [CompletionItem(word) for word in found if word.startswith(incomplete)]


def number(low: int, high: int) -> Value:
    """Return a parameter type that accepts integers from `low` to `high`."""

    def parse(text: str) -> int:
        if not (text.isascii() and text.isdigit() and low <= int(text) <= high):
            raise ValueError(f"expected a whole number from {low} to {high}")
        return int(text)

    return Value(parse, schema={"type": "integer", "minimum": low, "maximum": high})


def one_of(*words: str) -> Value:
    """Return a parameter type that accepts only the given words."""

    def parse(text: str) -> str:
        if text not in words:
            raise ValueError(f"expected {', '.join(words[:-1])} or {words[-1]}")
        return text

    return Value(parse, lambda ui, typed: words, schema={"type": "string", "enum": list(words)})


def completion_client(ui: Terminal) -> Client:
    """Return a client that gives up quickly, so that the shell does not hang."""
    from clusterd.client import Client  # needs msgpack, which the host of an arbiter lacks

    return Client(ui.socket(), timeout=_COMPLETION_TIMEOUT)


def _tree_paths(ui: Terminal, typed: str) -> list[str]:
    with completion_client(ui) as client:
        return [row["path"] + "/" * (row["type"] == "dir") for row in client.ls(typed.rpartition("/")[0])["entries"]]


def _members(ui: Terminal, typed: str) -> list[str]:
    with completion_client(ui) as client:
        return [node["name"] for node in client.nodes()["nodes"]]


def _labs(ui: Terminal, typed: str) -> Iterable[str]:
    from clusterd.lab import layout

    return layout.lab_names()


def _lab_nodes(ui: Terminal, typed: str) -> list[str]:
    from clusterd.lab import layout

    lab = layout.load(ui.lab_name)
    return [word for ident in (lab.ids if lab else ()) for word in (str(ident), f"n{ident}")]


def _new_file(text: str) -> str:
    if text in _VERBS and not os.path.isdir(text):  # Path.is_dir raises PermissionError
        raise ValueError(f"expected a file, not a subcommand; for a file of this name, write ./{text}")
    return text


def tree_path(text: str) -> str:
    """Return a path of the cluster's file tree, which may be given as it appears in the mount."""
    return text.removeprefix(_MOUNT) or "/" if f"{text}/".startswith(f"{_MOUNT}/") else text


_MOUNT = "/etc/pve"
_VERBS = [
    "add",
    "check",
    "create",
    "delete",
    "help",
    "info",
    "list",
    "ls",
    "make",
    "new",
    "now",
    "remove",
    "restore",
    "rm",
    "run",
    "show",
    "start",
    "status",
    "verify",
]
SECONDS = Value(parse_seconds, schema={"type": "number", "exclusiveMinimum": 0, "maximum": 3600})
REVISION = number(0, 2**63 - 1)
LOCAL_FILE = Value(is_local_file=True)
"""A file or directory on this host. The shell completes it."""
NEW_FILE = Value(_new_file, is_local_file=True)
"""The same for a file that the command creates. A word that looks like a subcommand is refused."""
SECRET_FILE = Value(is_local_file=True)
"""The same for a file with a password or a token. For a dialog, the worker supplies the secret on standard input."""
FILE_OR_VOLUME = Value()
"""A disk image: a volume or, only in a terminal, a file on this host."""
TREE_PATH = Value(tree_path, _tree_paths)
"""A path in the cluster's file tree."""
MEMBER = Value(complete=_members, is_node=True)
"""The name, id or address of a node of the cluster."""
LAB = Value(complete=_labs)
LAB_NODE = Value(complete=_lab_nodes)

"""Defines the types used in the command table (grammar.py), and converters and options shared by many commands."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, NamedTuple


class Argument(NamedTuple):
    """A positional argument.

    many:     takes all remaining words.
    convert:  converts the text; raises ValueError with the reason if the text is invalid.
    complete: kind of value for shell completion (see complete.py).
    """

    name: str
    help: str
    required: bool = True
    many: bool = False
    convert: Callable[[str], Any] = str
    complete: str = ""

    @property
    def shown(self) -> str:
        """The argument as shown in the usage line, such as `NAME...` or `[NAME]`."""
        name = self.name + ("..." if self.many else "")
        return name if self.required else f"[{name}]"


class Option(NamedTuple):
    """An option `--name VALUE`, or a flag if metavar is empty.

    short:  one letter, for `-x`.
    many:   may be given more than once.
    hidden: omitted from `--help`, because another option's text covers it.
    """

    name: str
    help: str
    metavar: str = ""
    short: str = ""
    many: bool = False
    required: bool = False
    default: Any = None
    convert: Callable[[str], Any] = str
    complete: str = ""
    hidden: bool = False

    @property
    def spelled(self) -> str:
        """All spellings of the option, such as `-x, --name VALUE`."""
        return (f"-{self.short}, " if self.short else "") + f"--{self.name} {self.metavar}".rstrip()


class Command(NamedTuple):
    """A clusterctl command.

    words: the command's name as typed, such as `fs put`.
    run:   `module:function` in `package`, imported when the command runs. The function takes the CommandContext and
           returns the exit status.
    notes: further help, in lines of at most 80 characters.
    own:   names of global options that this command redefines. Before the command's name, they keep their global
           meaning.
    """

    words: str
    run: str
    summary: str
    arguments: tuple[Argument, ...] = ()
    options: tuple[Option, ...] = ()
    notes: str = ""
    own: tuple[str, ...] = ()
    package: str = "clusterd.cli"

    @property
    def usage(self) -> str:
        """The command line, such as `fs put PATH [FILE] [--timeout S]`."""
        parts = [self.words, *(argument.shown for argument in self.arguments)]
        for option in self.options:
            if option.hidden:
                continue
            spelled = (f"-{option.short}" if option.short else f"--{option.name}") + (
                f" {option.metavar}" if option.metavar else ""
            )
            parts.append(spelled if option.required else f"[{spelled}]" + ("..." if option.many else ""))
        return " ".join(parts)


class CommandGroup(NamedTuple):
    """The commands that another package adds under one word."""

    title: str
    commands: tuple[Command, ...]


def setup_rule(rule: str) -> Callable[[str], Any]:
    """Return a converter that calls a function in clusterd/admin/names.py, which is imported on first use."""

    def convert(text: str) -> Any:
        from clusterd.admin import names

        return getattr(names, rule)(text)

    return convert


def seconds(text: str) -> float:
    try:
        value = float(text)
    except ValueError:
        value = 0.0
    if not 0 < value <= 3600:
        raise ValueError("expected a number of seconds, greater than 0 and at most 3600")
    return value


def number(low: int, high: int) -> Callable[[str], int]:
    """Return a converter for whole numbers from low to high."""

    def convert(text: str) -> int:
        if not (text.isascii() and text.isdigit() and low <= int(text) <= high):
            raise ValueError(f"expected a whole number from {low} to {high}")
        return int(text)

    return convert


def votes(text: str) -> list[int]:
    one = number(0, 65535)
    return [one(part) for part in text.split(",")]


WRITE_TIMEOUT = Option("timeout", "give up after S seconds (exit 5); default: 10", "S", default=10.0, convert=seconds)
WRITE_OPTIONS = (
    WRITE_TIMEOUT,
    Option("id", "operation id of an earlier attempt that exited with 5", "ID"),
)

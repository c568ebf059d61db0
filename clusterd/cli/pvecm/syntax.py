"""Defines the types of pvecm's command table (commands.py), and converters that use Proxmox VE's error messages."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, NamedTuple


class Failure(Exception):  # noqa: N818  its text is printed on stderr
    """Raised to end a command with this message and exit status."""

    def __init__(self, message: str, status: int = 255) -> None:
        super().__init__(message)
        self.status = status


class Parameter(NamedTuple):
    """An argument or an option of a pvecm command.

    shown:    the type of the value, as shown in the help, or "" for a flag. A flag accepts an optional value:
              `--force` is true and `--force 0` is false.
    convert:  converts the text to a value. Raises ValueError with the reason if the text is invalid.
    optional: True if the argument may be omitted. Options may always be omitted.
    """

    name: str
    help: str
    shown: str = ""
    convert: Callable[[str], Any] = str
    optional: bool = False


class Command(NamedTuple):
    """A command of pvecm, or of another `program` with the same syntax.

    run: the function that runs the command, as `module:function` relative to `package`. It receives all parameters by
         name, with None for omitted ones, and returns the exit status.
    others: a regular expression for further options with a value. The function receives only those that were given.
    """

    name: str
    run: str
    help: str
    arguments: tuple[Parameter, ...] = ()
    options: tuple[Parameter, ...] = ()
    program: str = "pvecm"
    package: str = "clusterd.cli"
    others: str = ""

    @property
    def usage(self) -> str:
        """The command line, such as `pvecm expected <expected>`."""
        words = [f"[<{one.name}>]" if one.optional else f"<{one.name}>" for one in self.arguments]
        return " ".join([self.program, self.name, *words, *(["[OPTIONS]"] if self.options or self.others else [])])


def integer(least: int) -> Callable[[str], int]:
    """Return a converter for whole numbers of at least `least`."""

    def convert(text: str) -> int:
        if not text.removeprefix("-").isdecimal() or not text.isascii():
            raise ValueError(f"type check ('integer') failed - got '{text}'")
        if int(text) < least:
            raise ValueError(f"value must have a minimum value of {least}")
        return int(text)

    return convert


def boolean(text: str) -> bool:
    """Convert a flag's value, which is "" if the flag was given without one."""
    known = {"": True, "1": True, "on": True, "yes": True, "true": True}
    known |= {"0": False, "off": False, "no": False, "false": False}
    if text.lower() not in known:
        raise ValueError(f"type check ('boolean') failed - got '{text}'")
    return known[text.lower()]

"""Lists the commands of other packages that are still rows."""

from __future__ import annotations

from clusterd.cli.command import CommandGroup
from clusterd.host import extensions

_ADDED = [one for one in extensions.load_all("commands").values() if isinstance(one, CommandGroup)]
COMMANDS = tuple(command for group in _ADDED for command in group.commands)

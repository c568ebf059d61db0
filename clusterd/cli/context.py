"""Defines the context of the commands that are still rows in `specs/`."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from clusterd.cli.terminal import Terminal, is_missing

__all__ = ["CommandContext", "is_missing"]


class CommandContext(Terminal):
    """A Terminal with the command's values and the global options by name."""

    def __init__(self, values: Mapping[str, Any], options: Mapping[str, Any]) -> None:
        super().__init__(options.get("socket"), options.get("lab"), options.get("node"), bool(options["json"]))
        self.values = values
        self.options = options

    def __getitem__(self, name: str) -> Any:
        return self.values[name]

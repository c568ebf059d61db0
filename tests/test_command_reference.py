"""Generates docs/reference/commands.md from click's commands. Run this module to update the page."""

from __future__ import annotations

from pathlib import Path

from clusterd.cli.declare import GLOBAL_OPTIONS, HELP, VERSION, Command, Group
from clusterd.cli.help import parameters, usage
from clusterd.cli.manual_pages import EXIT_STATUSES
from clusterd.cli.root import ROOT

PAGE = Path(__file__).resolve().parent.parent / "docs/reference/commands.md"
HEAD = """# Commands

This page is generated from the commands of `clusterctl`. Each prints the same text with `--help`. Options may appear
anywhere; `--` ends them. These apply to all commands:"""


def bullets(rows: list[tuple[str, str]]) -> str:
    return "\n".join(f"- `{name}`: {text}" for name, text in rows)


def prose(paragraph: str) -> str:
    return f"```text\n{paragraph}\n```" if "  " in paragraph else paragraph


def section(command: Command, level: str) -> list[str]:
    blocks = [f"{level} {command.words}"]
    if isinstance(command, Group):
        return [*blocks, command.paragraphs[0], *(one for child in command.children() for one in section(child, "###"))]
    shown = parameters(one for one in command.params if not getattr(one, "hidden", False))
    return [*blocks, f"`{usage(command)}`", *map(prose, command.paragraphs), bullets(shown)]


def generate() -> str:
    renamed = [(old, f"`{new}`") for old, new in ROOT.aliases.items() if ":" not in new]
    blocks = [HEAD, bullets(parameters((*GLOBAL_OPTIONS, HELP, VERSION)))]
    blocks += [block for child in ROOT.children() for block in section(child, "##")]
    blocks += ["## Exit status", bullets(list(EXIT_STATUSES))]
    blocks += ["## Words of version 0.3", "All of them still work. These are now called differently:", bullets(renamed)]
    return "\n\n".join(filter(None, blocks)) + "\n"


def test_the_page_describes_the_present_commands() -> None:
    assert PAGE.read_text() == generate(), f"run: python -m {__name__}"


if __name__ == "__main__":
    PAGE.write_text(generate())

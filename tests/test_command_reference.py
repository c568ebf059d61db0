"""Generates docs/reference/commands.md from click's commands. Run this module to update the page."""

from __future__ import annotations

from collections import Counter
from pathlib import Path

from clusterd.cli.declare import GLOBAL_OPTIONS, HELP, VERSION, Command, Group
from clusterd.cli.help import parameters, usage
from clusterd.cli.manual_pages import EXIT_STATUSES
from clusterd.cli.root import PVECM_WORDS, ROOT

PAGE = Path(__file__).resolve().parent.parent / "docs/reference/commands.md"
HEAD = """# Commands

This page is generated from the commands of `clusterctl`. Each prints the same text with `--help`. Options may appear
anywhere; `--` ends them. These apply to all commands:"""
SHARED = "These mean the same in every command that has them, unless it explains them itself:"
SHARED_FROM = 4  # commands
LINKED_FROM = 30  # words
RENAMED = [
    ("guest protect 100 --patience 20", "`ha add 100 --grace-period 20`"),
    ("guest unprotect 100", "`ha remove 100`"),
    ("maintenance on", "`ha pause`"),
    ("maintenance off", "`ha resume`"),
    ("guest take 100 --from n1 --use-copy", "`guest recover 100 --from n1 --use-replica`"),
    ("guest screen 100", "`guest vnc 100`"),
    ("restart", "`node restart`"),
    ("set totem.token 3000", "`config set totem.token 3000`"),
    ("reload", "`config reload`"),
]


def bullets(rows: list[tuple[str, str]]) -> str:
    return "\n".join(f"- `{name}`: {text}" for name, text in rows)


def prose(paragraph: str) -> str:
    return f"```text\n{paragraph}\n```" if "  " in paragraph else paragraph


def rows_of(command: Command) -> list[tuple[str, str]]:
    """Return the visible parameters of a command, or of all commands below a group."""
    if isinstance(command, Group):
        return [row for child in command.children() for row in rows_of(child)]
    return parameters(one for one in command.params if not getattr(one, "hidden", False))


def shared_rows() -> list[tuple[str, str]]:
    """Return the parameters that many commands describe alike, each name with its most frequent description."""
    frequent = [row for row, count in Counter(rows_of(ROOT)).most_common() if count >= SHARED_FROM]
    return sorted(dict(reversed(frequent)).items())


def description(command: Command, first_use: dict[str, str]) -> list[str]:
    """Return a command's paragraphs. A long last one that also ends an earlier command becomes a link to it."""
    *blocks, last = map(prose, command.paragraphs)
    first = first_use.setdefault(last, command.words)
    if first != command.words and len(last.split()) >= LINKED_FROM:
        last = f"The last paragraph of [{first}](#{first.replace(' ', '-')}) applies too."
    return [*blocks, last]


def section(command: Command, level: str, shared: list[tuple[str, str]], first_use: dict[str, str]) -> list[str]:
    blocks = [f"{level} {command.words}"]
    if isinstance(command, Group):
        below = [block for child in command.children() for block in section(child, "###", shared, first_use)]
        return [*blocks, command.paragraphs[0], *below]
    shown = [row for row in rows_of(command) if row not in shared]
    if usage(command) != command.words:  # otherwise it would repeat the heading
        blocks.append(f"`{usage(command)}`")
    return [*blocks, *description(command, first_use), bullets(shown)]


def generate() -> str:
    of_pvecm = [(word, f"`{command}`") for word, command in PVECM_WORDS.items()]
    shared = shared_rows()
    first_use: dict[str, str] = {}
    blocks = [HEAD, bullets(parameters((*GLOBAL_OPTIONS, HELP, VERSION))), SHARED, bullets(shared)]
    blocks += [block for child in ROOT.children() for block in section(child, "##", shared, first_use)]
    blocks += ["## Exit status", bullets(list(EXIT_STATUSES))]
    blocks += ["## Words of pvecm", "If you know `pvecm`, you can use its words for these commands:", bullets(of_pvecm)]
    blocks += ["## Words of version 0.4.0", "These still work, but the help shows only the new ones:", bullets(RENAMED)]
    return "\n\n".join(filter(None, blocks)) + "\n"


def test_the_page_describes_the_present_commands() -> None:
    assert PAGE.read_text() == generate(), f"run: python -m {__name__}"


if __name__ == "__main__":
    PAGE.write_text(generate())

"""Completes commands, options, nodes and paths. The shells' completion scripts call `clusterctl --complete`."""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Iterable
from itertools import pairwise
from typing import Any

from clusterd.cli.context import CommandContext
from clusterd.cli.grammar import BY_WORDS, COMMANDS, GLOBAL_OPTIONS, GROUP_WORDS, Command, Option
from clusterd.client import Client, ClientError, UsageError

_TIMEOUT = 0.5  # seconds to wait for the daemon

LOCAL_FILE = 10
"""Exit status of `--complete` if the word names a local file, which the shell completes itself."""

_BASH = """\
_clusterctl() {
    local found status
    [[ $COMP_TYPE == 42 ]] && return  # insert-completions would remove the opening quote
    found=$(clusterctl --complete-bash "${COMP_WORDS[@]:1:COMP_CWORD}" 2>/dev/null)
    status=$?
    COMPREPLY=()
    [[ $found ]] && mapfile -t COMPREPLY <<< "$found"
    [[ $status == 10 ]] && compopt -o default
    [[ ${COMPREPLY[0]} == */ ]] && compopt -o nospace
}
complete -F _clusterctl clusterctl"""

_ZSH = """\
#compdef clusterctl
_clusterctl() {
    local -a found
    found=("${(@f)$(clusterctl --complete "${(@Q)words[2,CURRENT-1]}" "${(Q)PREFIX}" 2>/dev/null)}")
    if (( $? == 10 )); then _files; return; fi
    found=(${found:#})
    compadd -S '' -- ${(M)found:#*/}
    compadd -- ${found:#*/}
}
if [[ ${funcstack[1]} == _clusterctl ]]; then _clusterctl; else compdef _clusterctl clusterctl; fi"""

_FISH = """\
function __clusterctl
    set -l words (commandline -opc)[2..-1] (string trim -lc '"\\'' -- (commandline -ct))
    clusterctl --complete $words 2>/dev/null
    if test $status -eq 10
        __fish_complete_path (commandline -ct)
    end
end
complete -c clusterctl -f -a '(__clusterctl)'"""


SCRIPTS = {"bash": _BASH, "zsh": _ZSH, "fish": _FISH}
"""Shell -> its completion script, to be evaluated or installed where the shell looks for completions."""


def script(context: CommandContext) -> int:
    """Print the completion script for the given shell."""
    if context["SHELL"] not in SCRIPTS:
        raise UsageError(
            f"{context['SHELL']}: unknown shell, expected bash, zsh or fish", "clusterctl completion --help"
        )
    context.print(SCRIPTS[context["SHELL"]])
    return 0


def print_candidates(words: list[str]) -> int:
    """Print the completions of the last word, unquoted and one per line. Return 0 or LOCAL_FILE."""
    return _print_completions(words, lambda word: word)


def print_bash_candidates(words: list[str]) -> int:
    """Print the completions of the last word, quoted for bash. Return 0 or LOCAL_FILE.

    words: as typed, with quotes. bash replaces the last word, or its text after an open quote, and adds no escapes.
    """
    *before, (done, quote, text) = map(split_at_open_quote, words or [""])
    if any("$'" in word for word in words):  # $'...' has its own quoting rules
        return 0
    return _print_completions(
        [*(text for _, _, text in before), done + text],
        lambda word: quote_for_bash(word[len(done) :], quote),
    )


def split_at_open_quote(word: str) -> tuple[str, str, str]:
    """Return the text before a word's open quote, that quote, and the text after it.

    Without an open quote, the first two are empty.
    """
    done, quote, text = "", "", ""
    letters = iter(word)
    for letter in letters:
        if letter == "\\" and quote != "'":
            escaped = next(letters, "")
            text += escaped if not quote or escaped in '"\\$`' else letter + escaped
        elif letter == quote:
            done, quote, text = "", "", done + text
        elif not quote and letter in "'\"":
            done, quote, text = text, letter, ""
        else:
            text += letter
    return done, quote, text


def quote_for_bash(text: str, quote: str) -> str:
    """Quote text for insertion after an open quote. If `quote` is empty, escape the text with backslashes."""
    if not quote:
        return re.sub(r"[^\w%+,./-]", r"\\\g<0>", text)
    if quote == "'":
        quoted = text.replace("'", "'\\''")
    else:  # backslashes do not protect `!`, or `$` within backquotes
        quoted = re.sub(r'["!]|\$(?!$)', lambda found: f"\"'{found[0]}'\"", text)
    # readline adds the outer quotes, but merges them with adjacent ones.
    return quote * quoted.startswith(quote) + quoted + quote * quoted.endswith(quote)


def _print_completions(words: list[str], spell: Callable[[str], str]) -> int:
    """Print the completions of the last word, each quoted by `spell`. Return 0 or LOCAL_FILE.

    If an error occurs, print no candidates and no message, because the user is still typing the command line.
    """
    before, last = words[:-1], words[-1] if words else ""
    try:
        values = _candidates(before, last)
        if values is None:
            return LOCAL_FILE
        found = sorted(word for word in values if word.startswith(last) and _is_safe(word))
    except (ClientError, OSError, ValueError):
        found = []
    print("\n".join(map(spell, found)))
    return 0


def _is_safe(word: str) -> bool:
    """Return False for names that a terminal would interpret, or that cannot be quoted within backquotes."""
    return word.isprintable() and not set(word) & {"\\", "`"}


def _candidates(before: list[str], last: str) -> Iterable[str] | None:
    """Return all possible words, whether or not they start with `last`, or None for a local file."""
    command, typed = _command(before)
    options = (*(command.options if command else ()), *GLOBAL_OPTIONS)  # a command's own --node takes precedence
    pending = _option_without_value(before, options)
    if pending is not None:
        return _values(pending.complete, before, last)
    if last.startswith("-"):
        return {f"--{option.name}" for option in options}
    if command is None:
        depth = len(typed)
        return {
            c.words.split()[depth]
            for c in COMMANDS
            if tuple(c.words.split()[:depth]) == typed and len(c.words.split()) > depth
        }
    given = len(typed) - len(command.words.split())
    arguments = command.arguments
    if not arguments or (given >= len(arguments) and not arguments[-1].many):
        return []
    return _values(arguments[min(given, len(arguments) - 1)].complete, before, last)


def _command(before: list[str]) -> tuple[Command | None, tuple[str, ...]]:
    """Return the command (None if its name is incomplete) and all typed words except options and their values."""
    words: list[str] = []
    skip = False
    takes_value = {f"--{o.name}" for c in COMMANDS for o in (*GLOBAL_OPTIONS, *c.options) if o.metavar}
    for word in before:
        if skip:
            skip = False
        elif word.startswith("-"):
            skip = word in takes_value
        else:
            words.append(word)
    size = 2 if words and words[0] in GROUP_WORDS else 1
    return BY_WORDS.get(tuple(words[:size])), tuple(words)


def _option_without_value(before: list[str], options: tuple[Option, ...]) -> Option | None:
    return next((o for o in options if before and o.metavar and before[-1] == f"--{o.name}"), None)


def _values(kind: str, before: list[str], last: str) -> Iterable[str] | None:
    """Return the possible values of a parameter with this `complete` kind, or None for a local file."""
    if kind == "file":
        return None
    from clusterd.lab import layout

    values = dict(pairwise(before))
    name = values.get("--lab") or os.environ.get("CLUSTERD_LAB") or "default"
    if kind in ("node", "nodes"):
        lab = layout.load(name)
        ids = lab.ids if lab else []
        if kind == "nodes" and lab and lab.arbiter:
            return ["all", "arbiter", *map(str, ids), *(f"n{ident}" for ident in ids)]
        return [*(["all"] if ids and kind == "nodes" else []), *map(str, ids), *(f"n{ident}" for ident in ids)]
    if kind == "lab":
        return layout.lab_names()
    if kind == "shell":
        return SCRIPTS
    if kind == "path":
        return _paths(values, last)
    if kind == "member":
        with _client(values) as client:
            return [node["name"] for node in client.nodes()["nodes"]]
    if kind == "key":
        from clusterd.config.sections import Logging, QuorumSection, Totem

        keys = {"totem": Totem.model_fields, "quorum": QuorumSection.model_fields, "logging": Logging.model_fields}
        refused = {"totem.config_version", "totem.key"}
        return {f"{section}.{key}" for section, known in keys.items() for key in known} - refused
    if kind == "quarantined":
        with _client(values) as client:
            return [row["id"] for row in client.discarded()["discarded"]]
    return []


def _client(values: dict[str, Any]) -> Client:
    options = {
        "socket": values.get("--socket"),
        "node": values.get("--node"),
        "lab": values.get("--lab"),
        "json": False,
    }
    return Client(CommandContext({}, options).socket(), timeout=_TIMEOUT)


def _paths(values: dict[str, Any], last: str) -> Iterable[str]:
    directory = last.rpartition("/")[0]
    with _client(values) as client:
        return [row["path"] + "/" * (row["type"] == "dir") for row in client.ls(directory)["entries"]]

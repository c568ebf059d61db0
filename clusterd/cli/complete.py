"""Passes click's completions to bash, zsh and fish, whose scripts call `clusterctl --complete`.

click's own script for bash inserts completions unquoted. Other users choose the file names in the tree, so a crafted
name could run a command as root. The scripts here quote every name, and add no space after a directory.
"""

from __future__ import annotations

import re
from collections.abc import Callable

from click.shell_completion import ShellComplete

from clusterd.cli.declare import argument, command
from clusterd.cli.root import ROOT
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import one_of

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


@command
@argument("shell", "bash, zsh or fish", one_of(*SCRIPTS))
def script(ui: Terminal, shell: str) -> None:
    """Print the completion script for your shell.

    bash: eval "$(clusterctl completion bash)"   (in ~/.bashrc)
    zsh:  eval "$(clusterctl completion zsh)"    (in ~/.zshrc, after compinit)
    fish: clusterctl completion fish > ~/.config/fish/completions/clusterctl.fish

    `install` sets this up for all users.
    """
    ui.print(SCRIPTS[shell])


def print_candidates(words: list[str]) -> int:
    """Print the completions of the last word, unquoted and one per line.

    Return 0, or LOCAL_FILE if the shell should complete local file names instead.
    """
    return _print_completions(words, lambda word: word)


def print_bash_candidates(words: list[str]) -> int:
    """Print the completions of the last word, quoted for bash.

    Return 0, or LOCAL_FILE if bash should complete local file names instead.

    bash inserts a completion without escaping it. The completion replaces the last word. If that word has an unclosed
    quote, only the text after the quote is replaced.

    words: the words as typed, including quotes.
    """
    *before, (done, quote, text) = map(split_at_open_quote, words or [""])
    if any("$'" in word for word in words):  # $'...' has its own quoting rules
        return 0
    return _print_completions(
        [*(text for _, _, text in before), done + text],
        lambda word: quote_for_bash(word[len(done) :], quote),
    )


def split_at_open_quote(word: str) -> tuple[str, str, str]:
    """Split a shell word at its unclosed quote. Return the text before the quote, the quote, and the text after it.

    If all quotes are closed, the first two values are empty.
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
    """Print the completions of the last word, each quoted by the function `spell`.

    Return 0, or LOCAL_FILE if the shell should complete local file names instead.
    """
    *before, last = words or [""]
    found = ShellComplete(ROOT, {"obj": Terminal()}, "clusterctl", "").get_completions(before, last)
    if any(item.type == "file" for item in found):
        return LOCAL_FILE
    print("\n".join(map(spell, sorted(item.value for item in found if _is_safe(item.value)))))
    return 0


def _is_safe(word: str) -> bool:
    """Return False for a word with unprintable characters, backslashes or backquotes, which cannot be quoted safely."""
    return word.isprintable() and not set(word) & {"\\", "`"}

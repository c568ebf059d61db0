"""Asks for passwords and confirmation."""

from __future__ import annotations

import sys
from collections.abc import Callable

from clusterd.cli.output import for_terminal
from clusterd.client import Failed, UsageError

MAX_PASSWORD = 128  # characters


class NotConfirmed(UsageError):  # noqa: N818  its text is printed for the user
    """A command needs a confirmation, and has no terminal on which to ask. option: the one that would give it."""

    def __init__(self, question: str, option: str) -> None:
        super().__init__(f"{question} Cannot ask without a terminal; nothing was changed", f"add {option} to confirm")
        self.question = question
        self.option = option


def read_secret(path: str) -> str:
    """Return the first line of a file, or of standard input if `path` is `-`.

    Raises UsageError if the file cannot be read or the line is too long.
    """
    if path == "-" and sys.stdin is None:  # closed by the caller (`<&-`)
        raise UsageError("cannot read the secret: standard input is closed")
    try:
        if path == "-":
            line = sys.stdin.readline()
        else:
            with open(path, encoding="utf-8") as file:
                line = file.readline(4096)
    except (OSError, UnicodeDecodeError) as error:
        reason = error.strerror if isinstance(error, OSError) else "not a text file"
        raise UsageError(f"{path}: cannot read the secret: {reason}") from None
    return _check_length(line.rstrip("\r\n"))


def _check_length(secret: str) -> str:
    if len(secret) > MAX_PASSWORD:
        raise UsageError(f"the secret is longer than {MAX_PASSWORD} characters")
    return secret


def prompt_secret(prompt: str, instead: str) -> str:
    """Prompt for a secret without echoing it.

    instead: the option, or a whole command with that option, that reads the secret from a file. Without a terminal,
             the error's hint suggests it.
    Raises UsageError if the secret is too long or if there is no terminal.
    """
    import getpass

    if not is_interactive():
        text = f"cannot prompt without a terminal: {prompt}"
        step = f"add `{instead} FILE` to the command" if instead.startswith("--") else f"run `{instead} FILE`"
        raise UsageError(text, f"{step}; for standard input, use `-` as FILE")
    return _check_length(getpass.getpass(f"{prompt}: "))


def read_code(path: str | None, prompt: str = "") -> str:
    """Read a TOTP code from the next line of a file or, if `path` is None, from the terminal.

    Raises UsageError if the code does not have six digits.
    """
    code = "".join((prompt_secret(prompt, "--code-file") if path is None else read_secret(path)).split())
    if not (len(code) == 6 and code.isascii() and code.isdigit()):
        raise UsageError("a code has six digits", "nothing was changed")
    return code


def prompt_new_secret(prompt: str, instead: str) -> str:
    """Prompt for a new secret twice, and repeat until both inputs match. Return "" if the first input is empty.

    instead: see `prompt_secret`.
    """
    while True:
        secret = prompt_secret(prompt, instead)
        if not secret or prompt_secret("Repeat", instead) == secret:
            return secret
        sys.stderr.write("The inputs do not match. Try again.\n")


def is_interactive() -> bool:
    """Return True if the user can be prompted on a terminal."""
    return sys.stdin is not None and sys.stdin.isatty() and sys.stderr.isatty()


def ask(question: str) -> str:
    """Ask a question on the terminal, and return the answer without surrounding spaces."""
    sys.stderr.write(f"{for_terminal(question)} ")
    sys.stderr.flush()
    return sys.stdin.readline().strip()


def confirm(question: str, yes: bool, option: str = "--yes", accept: Callable[[str], bool] | None = None) -> None:
    """Ask for confirmation on the terminal.

    yes:    the user has already confirmed on the command line.
    option: the command-line option that confirms; the hint mentions it.
    accept: returns True for answers that confirm; by default, only for `y` and `yes`.
    Raises Failed if the user does not confirm, and NotConfirmed if there is no terminal.
    """
    if yes:
        return
    if not is_interactive():
        raise NotConfirmed(question.removesuffix(" (yes/no)"), option)
    answer = ask(question)
    if not (accept(answer) if accept else answer.lower() in ("y", "yes")):
        raise Failed("not confirmed; nothing was changed")

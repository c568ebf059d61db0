"""`fs edit`: opens a replicated file in the user's editor, and writes it back unless someone else has changed it.

The user's text is never lost. A private copy is kept until the text has been written, and error messages show the path
of that copy.
"""

from __future__ import annotations

import sys
from functools import partial
from typing import TYPE_CHECKING

from clusterd.admin.files.edit import Clash, open_file, save_file
from clusterd.cli import options
from clusterd.cli.declare import command
from clusterd.cli.files.editor import PrivateCopy, interrupt_on_signals
from clusterd.cli.files.files import path_argument, written_line
from clusterd.cli.output import print_error
from clusterd.cli.steps import is_interactive
from clusterd.cli.terminal import Terminal
from clusterd.text import printable

if TYPE_CHECKING:
    from clusterd.client import Client


@command
@path_argument
@options.write_timeout
def edit(ui: Terminal, path: str, timeout: float) -> None:
    """Edit or create a file in your editor.

    Uses $VISUAL, $EDITOR or an installed editor. If the editor exits with an error,
    nothing is written. If the file has been changed in the meantime, you are asked
    what to do; without a terminal, the command exits with 6. If your text cannot be
    written, a private copy is kept and the error message shows its path.
    """
    interrupt_on_signals()
    with ui.client() as client:
        seen = open_file(client, path)
        with PrivateCopy(seen.path.rpartition("/")[2], seen.data) as copy:
            client.close()  # no connection is needed while the user edits
            copy.edit()
            result = save_file(client, copy, seen, partial(_resolve_conflict, client, copy), timeout)
    if result["changed"] is True:
        text = written_line(result)
    else:
        text = f"{printable(result['path'])}  {'unchanged' if result['revision'] else 'empty, not created'}"
    ui.print_answer(result, lambda: text)


def _resolve_conflict(client: Client, copy: PrivateCopy, clash: Clash) -> None:
    """Ask the user how to handle a concurrent change. Raise Conflict unless `copy` may overwrite it."""
    conflict = clash.error
    if not is_interactive():
        raise conflict
    print_error(conflict.message)
    answer = _prompt("[e]dit again with both versions, [o]verwrite theirs, [q]uit and keep your copy", "eoq")
    if answer == "e":
        copy.merge(clash.base.data, clash.theirs.data, clash.writer)
    while answer == "e":
        client.close()
        copy.edit()
        if not copy.has_conflict_markers():
            return
        print_error("the text still contains conflict markers (<<<<<<<, >>>>>>>)")
        answer = _prompt("[e]dit again, [q]uit and keep your copy", "eq")
    if answer == "q":
        raise conflict


def _prompt(question: str, answers: str) -> str:
    """Repeat a question until the user enters one of the letters in `answers`. At EOF, return the last of them."""
    while True:
        sys.stderr.write(f"{question}? ")
        sys.stderr.flush()
        line = sys.stdin.readline()
        answer = line.strip().lower()[:1]
        if not line or (answer and answer in answers):
            return answer or answers[-1]

"""`fs edit`: opens one of the cluster's files in the user's editor, and writes it back unless others have changed it.

The user's text is never lost: a private copy is kept until the text has been written, and errors show its path.
"""

from __future__ import annotations

import sys
from shlex import quote
from typing import TYPE_CHECKING, NamedTuple

from clusterd.cli import options
from clusterd.cli.declare import command
from clusterd.cli.files.editor import PrivateCopy, interrupt_on_signals
from clusterd.cli.files.files import path_argument, written_line
from clusterd.cli.output import print_error
from clusterd.cli.steps import is_interactive
from clusterd.cli.terminal import Terminal
from clusterd.client import Conflict, NoQuorum, NotFound
from clusterd.control.codes import USUAL_HINTS
from clusterd.text import printable

if TYPE_CHECKING:
    from clusterd.client import Client
    from clusterd.control.responses.files import Written


class Version(NamedTuple):
    """A file as last read. revision: 0 if it does not exist."""

    path: str
    revision: int
    data: bytes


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
        _check_writable(client)
        seen = _read(client, path)
        with PrivateCopy(seen.path.rpartition("/")[2], seen.data) as copy:
            client.close()  # no connection is needed while the user edits
            copy.edit()
            seen, written = _save(client, copy, seen, timeout)
    if written is not None:
        ui.print_answer({**written, "changed": True}, lambda: written_line(written))
        return
    answer = {
        "path": seen.path,
        "revision": seen.revision,
        "size": len(seen.data),
        "durable_on": None,
        "changed": False,
    }
    outcome = "unchanged" if seen.revision else "empty, not created"
    ui.print_answer(answer, lambda: f"{printable(seen.path)}  {outcome}")


def _save(client: Client, copy: PrivateCopy, seen: Version, timeout: float) -> tuple[Version, Written | None]:
    """Write the edited text, and resolve conflicts with other writers.

    Return the version that the text is based on and the result of the write, which is None if the file already has
    this text.
    """
    while (data := copy.read()) != seen.data:
        copy.kept = True
        try:
            written = client.cas(seen.path, data, seen.revision, timeout=timeout)
        except Conflict:
            theirs = _read(client, seen.path)
            if data != theirs.data:
                _resolve_conflict(client, copy, seen, theirs)
            seen = theirs
        else:
            copy.kept = False
            return seen, written
    copy.kept = False
    return seen, None


def _check_writable(client: Client) -> None:
    """Check that files can be changed, before the user starts editing. Raises Denied, NoQuorum."""
    node = client.connect()
    node.check_change({})
    store = client.status()["store"]
    if not store["writable"]:
        reason = f"files are read-only now: {store['reason']}"
        raise NoQuorum(reason, USUAL_HINTS["no_quorum"], node.node_id)


def _read(client: Client, path: str) -> Version:
    """Return the file's latest version, because editing an older version would lead to a conflict.

    Raises NotFound if the parent directory does not exist.
    """
    try:
        file = client.cat(path, linearizable=True)
    except NotFound:
        path = "/".join(filter(None, path.split("/")))
        client.stat(path.rpartition("/")[0])
        return Version(path, 0, b"")
    return Version(file["path"], file["revision"], file["data"])


def _resolve_conflict(client: Client, copy: PrivateCopy, seen: Version, theirs: Version) -> None:
    """Ask the user how to handle a concurrent change. Raise Conflict unless `copy` may overwrite `theirs`."""
    writer, path, revision = _writer(client, theirs), quote(seen.path), theirs.revision
    conflict = Conflict(
        f"{seen.path} was {'changed' if revision else 'removed'} by {writer} while you edited it",
        f"to start from the current version, run `clusterctl fs edit {path}`; "
        f"to replace it with yours, run `clusterctl fs cas {path} {quote(copy.path)} --revision {revision}`",
        client.connect().node_id,
        current_revision=revision,
    )
    if not is_interactive():
        raise conflict
    print_error(conflict.message)
    answer = _prompt("[e]dit again with both versions, [o]verwrite theirs, [q]uit and keep your copy", "eoq")
    if answer == "e":
        copy.merge(seen.data, theirs.data, writer)
    while answer == "e":
        client.close()
        copy.edit()
        if not copy.has_conflict_markers():
            return
        print_error("the text still contains conflict markers (<<<<<<<, >>>>>>>)")
        answer = _prompt("[e]dit again, [q]uit and keep your copy", "eq")
    if answer == "q":
        raise conflict


def _writer(client: Client, theirs: Version) -> str:
    if not theirs.revision:
        return "another user"
    writer = client.stat(theirs.path)["writer"]
    names = {node["id"]: node["name"] for node in client.nodes()["nodes"]}
    return f"node {writer} ({names[writer]})" if writer in names else f"node {writer}"


def _prompt(question: str, answers: str) -> str:
    """Ask until the answer is one of these letters. If the input ends, return the last letter."""
    while True:
        sys.stderr.write(f"{question}? ")
        sys.stderr.flush()
        line = sys.stdin.readline()
        answer = line.strip().lower()[:1]
        if not line or (answer and answer in answers):
            return answer or answers[-1]

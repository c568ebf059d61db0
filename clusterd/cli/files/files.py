"""`fs put`, `cas`, `cat`, `ls`, `stat`, `rm`, `mkdir`, `mv`, `watch` and `outcome`: read and change files."""

from __future__ import annotations

import contextlib
import errno
import io
import os
import sys
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, BinaryIO

import click

from clusterd.admin.files import changes, search
from clusterd.cli import options
from clusterd.cli.declare import argument, command
from clusterd.cli.offer import offered_to_dialogs
from clusterd.cli.output import print_error
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import LOCAL_FILE, REVISION, TREE_PATH
from clusterd.client import Failed, UsageError
from clusterd.text import label_list, plural, printable

if TYPE_CHECKING:
    from clusterd.control.responses.files import Entry, Written

_PATH_HELP = "path below /etc/pve, with or without that prefix"
_MAX_TABLE = 5000
path_argument = argument("path", _PATH_HELP, TREE_PATH)
optional_path = argument("path", _PATH_HELP, TREE_PATH, required=False, default="")
_file = argument("file", "file with the new content; stdin if omitted or `-`", LOCAL_FILE, required=False)


@command
@path_argument
@_file
@click.option("--lock", metavar="NAME", help="under `lock run NAME`: fail if the lock has been lost")
@options.write_timeout
@options.operation_id
def put(ui: Terminal, path: str, file: str | None, lock: str | None, timeout: float, operation_id: str | None) -> None:
    """Write a file on all nodes.

    The parent directory must exist. Without quorum, the write is refused within a
    second and nothing changes (exit 4). If the outcome is unknown (exit 5), run
    `fs outcome ID`, or repeat the command with --id ID. The write is never applied
    twice.
    """
    data, token = read_content(file), os.environ.get("CLUSTERD_LOCK_TOKEN", "")
    with ui.client() as client:
        if not lock:
            written = client.put(path, data, timeout=timeout, operation_id=operation_id)
        elif token.isdecimal():
            written = changes.put_locked(
                client, path, data, lock, int(token), timeout=timeout, operation_id=operation_id
            )
        else:
            raise UsageError("--lock: CLUSTERD_LOCK_TOKEN is not set", "run this command under `clusterctl lock run`")
    ui.print_answer(written, lambda: written_line(written))


@command
@path_argument
@_file
@click.option(
    "--revision",
    metavar="R",
    type=REVISION,
    required=True,
    help="expected revision of the file, or 0 if it must not exist",
)
@options.write_timeout
@options.operation_id
def cas(ui: Terminal, path: str, file: str | None, revision: int, timeout: float, operation_id: str | None) -> None:
    """Write a file only if it is unchanged, else exit 6.

    The parent directory must exist. Without quorum, the write is refused within a
    second and nothing changes (exit 4). If the outcome is unknown (exit 5), run
    `fs outcome ID`, or repeat the command with --id ID. The write is never applied
    twice.
    """
    data = read_content(file)
    with ui.client() as client:
        written = client.cas(path, data, revision, timeout=timeout, operation_id=operation_id)
    ui.print_answer(written, lambda: written_line(written))


@command
@path_argument
@click.option("--linearizable", is_flag=True, help="include every write that has already been acknowledged")
@options.write_timeout
def cat(ui: Terminal, path: str, linearizable: bool, timeout: float) -> None:
    """Print a file."""
    name = path.strip("/")
    with ui.client() as client:
        if name.startswith(".") and _is_special(name):
            data = client.special(name)["text"].encode()
            print_data(ui, {"path": name, "size": len(data), "data": data})
        else:
            print_data(ui, client.cat(path, linearizable=linearizable, timeout=timeout))


def _is_special(name: str) -> bool:
    from cfs.node_status.special_files import SPECIAL_FILES  # slow to import, and rarely needed

    return name in SPECIAL_FILES


@command
@optional_path
@click.option("-R", "--recursive", is_flag=True, help="include subdirectories")
@click.option("--prefix", is_flag=True, help="list paths that start with PATH, such as nodes/n1/lxc/10")
def ls(ui: Terminal, path: str, recursive: bool, prefix: bool) -> None:
    """List a directory."""
    with ui.client() as client:
        listing = search.list_prefix(client, path, recursive) if prefix else client.ls(path, recursive=recursive)
    result = {key: listing[key] for key in ("path", "revision", "entries")}
    ui.print_answer(result, lambda: _render(listing["entries"]))


@command
@path_argument
def stat(ui: Terminal, path: str) -> None:
    """Show metadata of a file or directory."""
    with ui.client() as client:
        entry = client.stat(path)
    ui.print_answer(entry, lambda: _render([entry]))


def _render(entries: list[Entry]) -> Any:
    from clusterd.cli import render

    if len(entries) > _MAX_TABLE:  # a table of that many rows takes minutes
        return "\n".join(f"{one['type']:4} {one['size']:>8}  {printable(one['path'])}" for one in entries)
    return render.entries(entries) if entries else "empty"


@offered_to_dialogs()
@command
@path_argument
@click.option("-r", "--recursive", is_flag=True, help="remove a directory and its contents")
@click.option("--revision", metavar="R", type=REVISION, help="fail (exit 6) unless PATH has revision R")
@options.write_timeout
@options.operation_id
def rm(
    ui: Terminal, path: str, recursive: bool, revision: int | None, timeout: float, operation_id: str | None
) -> None:
    """Remove a file or directory."""
    with ui.client() as client:
        changed = changes.remove(client, path, recursive, revision, timeout=timeout, operation_id=operation_id)
    ui.print_answer(changed, lambda: f"{printable(changed['path'])}  removed at revision {changed['revision']}")


@offered_to_dialogs()
@command
@path_argument
@click.option("-p", "--parents", is_flag=True, help="also create missing parents; no error if PATH exists")
@options.write_timeout
@options.operation_id
def mkdir(ui: Terminal, path: str, parents: bool, timeout: float, operation_id: str | None) -> None:
    """Create a directory."""
    with ui.client() as client:
        changed = client.mkdir(path, parents=parents, timeout=timeout, operation_id=operation_id)
    ui.print_answer(changed, lambda: f"{printable(changed['path'])}  created at revision {changed['revision']}")


@offered_to_dialogs()
@command
@argument("source", _PATH_HELP, TREE_PATH, metavar="FROM")
@argument("target", "new path", TREE_PATH, metavar="TO")
@click.option("-n", "--no-clobber", is_flag=True, help="fail (exit 6) if TO exists")
@options.write_timeout
@options.operation_id
def mv(ui: Terminal, source: str, target: str, no_clobber: bool, timeout: float, operation_id: str | None) -> None:
    """Rename or move a file or directory."""
    with ui.client() as client:
        changed = changes.move(client, source, target, not no_clobber, timeout=timeout, operation_id=operation_id)
    text = f"{source.strip('/')}  moved to {changed['path']} at revision {changed['revision']}"
    ui.print_answer(changed, lambda: printable(text))


@command
@optional_path
@click.option("--from", "since", metavar="R", type=REVISION, help="start with the changes after revision R")
def watch(ui: Terminal, path: str, since: int | None) -> None:
    """Print file changes until Ctrl-C."""
    client = ui.client()
    ui.prepare_stream()
    with contextlib.suppress(KeyboardInterrupt):
        for change in client.watch(path, since, reconnect=False):
            if ui.json:
                ui.print_json(change)
            else:
                to = f" -> {change['to']}" if change["to"] else ""
                ui.print(f"{change['revision']:>8}  {change['op']:<5}  {printable(change['path'] + to)}")


@command
@argument("operation_id", "operation id from the error message", metavar="ID")
def outcome(ui: Terminal, operation_id: str) -> None:
    """Show the outcome of a write that exited with 5."""
    with ui.client() as client:
        found = client.outcome(operation_id)
    at = f" at revision {found['revision']}" if found["revision"] else ""
    why = f": {found['message']}" if found["message"] else ""
    ui.print_answer(found, lambda: f"{found['outcome']}{at}{why}")


def read_content(file: str | None, most: int = sys.maxsize) -> bytes:
    """Read a local file, or standard input if `file` is None or `-`.

    Raises Failed if reading fails or the content is longer than `most` bytes.
    """
    try:
        if file in (None, "-"):
            if sys.stdin is None:  # closed by the caller (`<&-`), which does not mean an empty file
                raise Failed("standard input is closed", "nothing was changed; for an empty file, use < /dev/null")
            if sys.stdin.isatty():  # without a message, the command would seem to hang
                print_error("reading from the terminal; press Ctrl-D to finish")
            return _read_at_most(sys.stdin.buffer, most)
        with open(str(file), "rb") as source:
            return _read_at_most(source, most)
    except OSError as error:
        raise Failed(f"{file or 'standard input'}: {error.strerror or error}", "nothing was changed") from None


def _read_at_most(source: BinaryIO, most: int) -> bytes:
    content = io.BytesIO()
    while part := source.read(1 << 20):
        if content.tell() + len(part) > most:
            raise OSError(errno.EFBIG, "the file is too large")
        content.write(part)
    return content.getvalue()


def print_data(ui: Terminal, found: Mapping[str, Any]) -> None:
    """Print `found["data"]` as raw bytes. With --json, print it as text, or as base64 if it is not valid UTF-8."""
    if not ui.json:
        ui.write(found["data"].decode(errors="backslashreplace") if sys.stdout.isatty() else found["data"])
        return
    encoding, text = _text(found["data"])
    ui.print_json({**found, "encoding": encoding, "data": text})


def _text(data: bytes) -> tuple[str, str]:
    try:
        return "utf-8", data.decode()
    except UnicodeDecodeError:
        from base64 import b64encode

        return "base64", b64encode(data).decode()


def written_line(written: Written) -> str:
    """Describe a completed write."""
    size, nodes = plural(written["size"], "byte"), label_list("node", written["durable_on"], len(written["durable_on"]))
    return f"{printable(written['path'])}  revision {written['revision']}, {size}, stored on {nodes}"

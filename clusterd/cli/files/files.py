"""`fs put`, `cas`, `cat`, `ls`, `stat`, `rm`, `mkdir`, `mv`, `watch` and `outcome`: read and change files."""

from __future__ import annotations

import errno
import io
import os
import sys
from collections.abc import Mapping
from itertools import chain, dropwhile, takewhile
from typing import TYPE_CHECKING, Any, BinaryIO

from clusterd.cli.context import CommandContext
from clusterd.cli.output import print_error, printable
from clusterd.client import Failed, UsageError
from clusterd.text import plural

if TYPE_CHECKING:
    from clusterd.client import Client
    from clusterd.control.responses.files import Changed, Listing, Written


def put(context: CommandContext) -> int:
    data = read_content(context["FILE"])
    with context.client() as client:
        if context["lock"]:
            written = _put_locked(client, context, data)
        else:
            written = client.put(context["PATH"], data, **write_options(context))
    context.print_answer(written, lambda: written_line(written))
    return 0


def _put_locked(client: Client, context: CommandContext, data: bytes) -> Written:
    """Write the file only if the lock has had no other holder since `lock run` started this process."""
    token = os.environ.get("CLUSTERD_LOCK_TOKEN", "")
    if not token.isdecimal():
        raise UsageError("--lock: CLUSTERD_LOCK_TOKEN is not set", "run this command under `clusterctl lock run`")
    part = {"op": "put", "path": context["PATH"], "data": data}
    done = client.transaction([part], {f"priv/lease/{context['lock']}": int(token)}, **write_options(context))
    path = context["PATH"].strip("/")
    return {"path": path, "revision": done["revision"], "size": len(data), "durable_on": done["durable_on"]}


def cas(context: CommandContext) -> int:
    data = read_content(context["FILE"])
    with context.client() as client:
        written = client.cas(context["PATH"], data, context["revision"], **write_options(context))
    context.print_answer(written, lambda: written_line(written))
    return 0


def cat(context: CommandContext) -> int:
    """Print a file, or one of the special files of the mounted tree."""
    name = context["PATH"].strip("/")
    with context.client() as client:
        if name.startswith(".") and _special(name):
            data = client.special(name)["text"].encode()
            return print_data(context, {"path": name, "size": len(data), "data": data})
        found = client.cat(context["PATH"], linearizable=context["linearizable"] or False, timeout=context["timeout"])
    return print_data(context, found)


def _special(name: str) -> bool:
    from cfs.node_status.special_files import SPECIAL_FILES  # slow to import, and rarely needed

    return name in SPECIAL_FILES


def ls(context: CommandContext) -> int:
    with context.client() as client:
        if context["prefix"]:
            listing = _list_prefix(client, context["PATH"] or "", context["recursive"] or False)
        else:
            listing = client.ls(context["PATH"] or "", recursive=context["recursive"] or False)

    def human() -> Any:
        from clusterd.cli import render

        return render.entries(listing["entries"]) if listing["entries"] else "empty"

    context.print_answer({key: listing[key] for key in ("path", "revision", "entries")}, human)
    return 0


def _list_prefix(client: Client, prefix: str, recursive: bool) -> Listing:
    """Return the entries whose path starts with `prefix`, such as `nodes/n1/lxc/10`."""
    directory, _, name = prefix.rpartition("/")
    pages = client.pages(directory, recursive=recursive)
    listing = next(pages)
    first = f"{listing['path']}/{name}".lstrip("/")
    entries = chain(listing["entries"], chain.from_iterable(page["entries"] for page in pages))
    # Entries are sorted by path, so the matching ones are adjacent and later pages need not be fetched.
    rest = dropwhile(lambda entry: entry["path"] < first, entries)
    listing["entries"] = list(takewhile(lambda entry: entry["path"].startswith(first), rest))
    return listing


def stat(context: CommandContext) -> int:
    with context.client() as client:
        entry = client.stat(context["PATH"])

    def human() -> Any:
        from clusterd.cli import render

        return render.entries([entry])

    context.print_answer(entry, human)
    return 0


def rm(context: CommandContext) -> int:
    with context.client() as client:
        path, recursive, revision = context["PATH"], context["recursive"] or False, context["revision"]
        if revision is None:
            changed = client.remove(path, recursive=recursive, **write_options(context))
        else:
            part = {"op": "rm", "path": path, "recursive": recursive}
            changed = _change_if(client, context, part, {path: revision}, path)
    context.print_answer(changed, lambda: f"{printable(changed['path'])}  removed at revision {changed['revision']}")
    return 0


def _change_if(
    client: Client, context: CommandContext, part: Mapping[str, Any], conditions: Mapping[str, int], path: str
) -> Changed:
    """Make a change if the entries have these revisions. Return the response of the same change without conditions."""
    done = client.transaction([part], conditions, **write_options(context))
    return {"path": path.strip("/"), "revision": done["revision"]}


def mkdir(context: CommandContext) -> int:
    with context.client() as client:
        changed = client.mkdir(context["PATH"], parents=context["parents"] or False, **write_options(context))
    context.print_answer(changed, lambda: f"{printable(changed['path'])}  created at revision {changed['revision']}")
    return 0


def mv(context: CommandContext) -> int:
    with context.client() as client:
        old, new = context["FROM"], context["TO"]
        if context["no-clobber"]:
            changed = _change_if(client, context, {"op": "mv", "path": old, "to": new}, {new: 0}, new)
        else:
            changed = client.move(old, new, **write_options(context))
    source = printable(context["FROM"].strip("/"))
    context.print_answer(
        changed, lambda: f"{source}  moved to {printable(changed['path'])} at revision {changed['revision']}"
    )
    return 0


def watch(context: CommandContext) -> int:
    client = context.client()
    context.prepare_stream()
    try:
        for change in client.watch(context["PATH"] or "", context["from"], reconnect=False):
            if context.json:
                context.print_json(change)
            else:
                to = f" -> {change['to']}" if change["to"] else ""
                context.print(f"{change['revision']:>8}  {change['op']:<5}  {printable(change['path'] + to)}")
    except KeyboardInterrupt:
        pass
    return 0


def outcome(context: CommandContext) -> int:
    with context.client() as client:
        found = client.outcome(context["ID"])
    at = f" at revision {found['revision']}" if found["revision"] else ""
    why = f": {found['message']}" if found["message"] else ""
    context.print_answer(found, lambda: f"{found['outcome']}{at}{why}")
    return 0


def write_options(context: CommandContext) -> dict[str, Any]:
    """Return the client's keyword arguments for WRITE_OPTIONS."""
    return {"timeout": context["timeout"], "operation_id": context["id"]}


def read_content(file: str | None, most: int = sys.maxsize) -> bytes:
    """Return the bytes of a local file, or of standard input for None and `-`. Raises Failed, also beyond `most`."""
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


def print_data(context: CommandContext, found: Mapping[str, Any]) -> int:
    """Print the raw bytes or, with --json, the text (in base64 if it is not UTF-8)."""
    if not context.json:
        context.write(found["data"].decode(errors="backslashreplace") if sys.stdout.isatty() else found["data"])
        return 0
    encoding, text = _text(found["data"])
    context.print_json({**found, "encoding": encoding, "data": text})
    return 0


def _text(data: bytes) -> tuple[str, str]:
    try:
        return "utf-8", data.decode()
    except UnicodeDecodeError:
        from base64 import b64encode

        return "base64", b64encode(data).decode()


def written_line(written: Written) -> str:
    where = ", ".join(str(node) for node in written["durable_on"])
    size = written["size"]
    nodes = f"node{'s' * (len(written['durable_on']) != 1)} {where}"
    bytes_ = plural(size, "byte")
    return f"{printable(written['path'])}  revision {written['revision']}, {bytes_}, stored on {nodes}"

"""`storage list`, `allow`, `withdraw` and `rename`."""

from __future__ import annotations

from clusterd.cli import options
from clusterd.cli.declare import argument, command
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import LOCAL_FILE
from clusterd.client import UsageError
from clusterd.control.codes import DEFAULT_SOCKET
from clusterd.text import printable
from guests.admin import storage
from guests.admin.renaming import rename_storage
from guests.admin.session import Session
from guests.cli.runner import print_result, with_session

_location = argument("place", "a directory, lvm:GROUP or zfs:DATASET", LOCAL_FILE, metavar="LOCATION")


@command
def list_storages(ui: Terminal) -> None:
    """Show the storages, and which ones this host allows."""
    with ui.client() as client:
        rows = storage.list_storages(client, is_host=ui.socket() == DEFAULT_SOCKET)
    cells = [("Storage", "Allowed", "Location")]
    cells += [(row["name"] or "-", "yes" if row["allowed"] else "no", row["place"]) for row in rows]
    width = max(len(name) for name, _, _ in cells)
    lines = [printable(f"{name:{width}}  {state:7}  {location}") for name, state, location in cells]
    if not all(row["allowed"] for row in rows):
        lines += ["", "To allow a location on this host, run: clusterctl storage allow LOCATION"]
    ui.print_answer({"storages": rows}, lambda: "\n".join(lines))


@command
@_location
@options.dry_run
def allow(ui: Terminal, place: str, dry_run: bool) -> None:
    """Allow guest volumes in a storage location.

    Run this as root on each node that has the storage. Anyone who may change
    storage.cfg can then create, read and remove guest volumes there.
    """
    _require_host(ui)
    _print_change(ui, storage.allow(place, dry_run=dry_run), "allowed")


@command
@_location
@options.dry_run
def withdraw(ui: Terminal, place: str, dry_run: bool) -> None:
    """Stop allowing guest volumes in a location.

    No volume is removed. Running guests keep their disks until they stop.
    """
    _require_host(ui)
    _print_change(ui, storage.withdraw(place, dry_run=dry_run), "withdrawn")


@command
@argument("old", "its name in storage.cfg")
@argument("new", "its new name")
@with_session
async def rename(ui: Terminal, session: Session, old: str, new: str) -> None:
    """Rename a storage.

    This changes storage.cfg and the configuration of all guests. No volume is
    moved. Running guests keep running, but need a restart before they can migrate.
    """
    print_result(ui, await rename_storage(session, old, new))


def _require_host(ui: Terminal) -> None:
    if ui.socket() != DEFAULT_SOCKET:
        raise UsageError(
            "this command works only for the node on this host", "a lab needs none: it allows all storages"
        )


def _print_change(ui: Terminal, result: storage.LocationChanged, outcome: str) -> None:
    unchanged = f"{result['place']} is already {outcome} on this host; nothing was changed"
    ui.print_answer(result, lambda: printable(next(iter(result["changed"]), unchanged)))

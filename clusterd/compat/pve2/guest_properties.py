"""Looks up properties in the configuration files of all guests. Proxmox VE's web interface does this every few seconds.

A guest's configuration file consists of `name: value` lines. Everything from the first line that starts with `[` is
ignored, because it describes snapshots and pending changes. A file is parsed again only after it has changed.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence

from cfs.tree.entries import Entry
from cfs.tree.state import TreeState

SLICE = 100
"""The number of configurations parsed at once, so that other requests do not have to wait."""
_LINE = re.compile(r"^([^:\s]+):[^\S\n]*+(.*\S)", re.MULTILINE | re.ASCII)


class GuestProperties:
    """The properties of all guests.

    tree:    returns the current tree.
    version: returns a number that increases with each change to a guest's configuration.
    """

    def __init__(self, tree: Callable[[], TreeState], version: Callable[[], int]) -> None:
        self._tree = tree
        self._version = version
        self._seen = -1  # the version at which `_guests` and `_changed` were last compared with the tree
        self._guests: dict[int, tuple[Entry, dict[str, str]]] = {}  # number -> configuration, its properties
        self._changed: list[tuple[int, Entry]] = []  # not parsed yet

    def refresh(self) -> bool:
        """Parse the next batch of changed guest configurations (at most SLICE). Return True if none are left."""
        version = self._version()
        if version != self._seen:
            self._compare()
            self._seen = version
        for number, entry in self._changed[-SLICE:]:
            self._guests[number] = entry, _parse(entry)
        del self._changed[-SLICE:]
        return not self._changed

    def _compare(self) -> None:
        """Find the configurations that have changed, and drop the guests that no longer exist."""
        tree, known, self._guests = self._tree(), self._guests, {}
        self._changed.clear()
        for guest in tree.guests.all_guests():
            entry, row = tree.stat(guest.path), known.get(guest.number)
            if row is not None and row[0] is entry:
                self._guests[guest.number] = row
            else:
                self._changed.append((guest.number, entry))

    def find(self, names: Sequence[str], number: int) -> dict[int, dict[str, str]] | None:
        """Return the requested properties by guest, omitting guests that have none of them.

        Call this only after `refresh` has returned True.

        number: the id of one guest, or 0 for all guests. If that guest does not exist, the result is None.
        """
        if number and number not in self._guests:
            return None
        result = {}
        for guest in (number,) if number else self._guests:
            properties = self._guests[guest][1]
            if found := {name: properties[name] for name in names if name in properties}:
                result[guest] = found
        return result


def _parse(entry: Entry) -> dict[str, str]:
    current = (b"\n" + bytes(entry.data)).partition(b"\n[")[0]
    return dict(_LINE.findall(current.decode(errors="replace")))

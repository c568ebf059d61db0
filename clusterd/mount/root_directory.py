"""Provides the additional entries of the root directory: links to this node's own directories, and the special files.

These entries hide tree entries with the same names. The daemon generates the text of a special file on each access.
While the daemon is unreachable, the last known text is shown, and is marked as stale if the file's format allows it.
"""

from __future__ import annotations

from cfs.node_status.special_files import LINKS, SPECIAL_FILES, mark_stale
from clusterd.mount.fuse.replies import Attributes
from clusterd.mount.ownership import Ownership

_FIRST = 1 << 40  # first node and handle number, beyond those of files
_ALL = (*LINKS, *SPECIAL_FILES)


class RootDirectory:
    """Provides the root directory's symbolic links and special files, and caches each special file's latest text."""

    def __init__(self, ownership: Ownership) -> None:
        self._ownership = ownership
        self._texts: dict[str, bytes] = {}
        self._stale: set[str] = set()
        self._open: dict[int, bytes] = {}
        self._last = _FIRST

    def has(self, name: str) -> bool:
        return name in _ALL

    def names(self) -> tuple[str, ...]:
        return _ALL

    def is_link(self, name: str) -> bool:
        return name in LINKS

    def links(self) -> list[int]:
        """Return the node numbers of the links."""
        return [_FIRST + place for place, name in enumerate(_ALL) if name in LINKS]

    def name_of(self, number: int) -> str | None:
        """Return the name of the link or special file with this node number, or None if it is neither."""
        place = number - _FIRST
        return _ALL[place] if 0 <= place < len(_ALL) else None

    def entry(self, name: str) -> tuple[int, Attributes]:
        """Return the node number and attributes of an entry."""
        number = _FIRST + _ALL.index(name)
        if name in LINKS:
            return number, self._ownership.link_attributes(name)
        return number, self._ownership.special_attributes(name, len(self._texts.get(name, b"")))

    def update_text(self, name: str, text: bytes | None) -> None:
        """Store the current text of a special file.

        text: None if the daemon did not answer.
        """
        if text is not None:
            self._texts[name] = text
            self._stale.discard(name)
        elif name == ".members" and name in self._texts and name not in self._stale:
            self._stale.add(name)
            self._texts[name] = mark_stale(self._texts[name].decode()).encode()

    def open_text(self, name: str) -> int | None:
        """Open a special file. Return a handle for reading its current text, or None if no text is known."""
        if name not in self._texts:
            return None
        self._last += 1
        self._open[self._last] = self._texts[name]
        return self._last

    def text_of(self, handle: int) -> bytes | None:
        return self._open.get(handle)

    def close_text(self, handle: int) -> None:
        self._open.pop(handle, None)

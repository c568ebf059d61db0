"""Computes file attributes. Owner, group and mode depend only on the path, as in pmxcfs.

The rules are in cfs/tree/permissions.py. The daemon applies them too.
"""

from __future__ import annotations

import stat
from collections.abc import Mapping
from typing import Any

from cfs.node_status.special_files import LINKS, SPECIAL_FILES
from cfs.tree.permissions import Caller, mode_bits
from clusterd.mount.fuse.replies import Attributes
from clusterd.mount.mirror import File
from clusterd.mount.nodes import Inode

_FIRST_SPECIAL_INODE = (1 << 62) - 64  # first inode number of links and special files
_SECTOR = 512


class Ownership:
    """Computes the attributes of files, including their owner, group and mode.

    owner:     user id of root, or of the user who mounted the file system.
    group:     id of the group that may read all non-private files. It defaults to the daemon's configured group, or
               root's group if there is none. If it is passed explicitly, it may also read the web servers' keys.
    node_name: name of this node.
    """

    def __init__(self, owner: int, group: int | None = None) -> None:
        self.node_name = ""
        self.owner = owner
        self.group = group or 0
        self.writable = False
        self._fixed_group = group is not None

    def update(self, mark: Mapping[str, Any] | None, writable: bool) -> bool:
        """Update the node name, group and writability.

        Return True if any of them changed, which makes the kernel's cached attributes outdated.
        """
        before = self.node_name, self.group, self.writable
        self.writable = writable
        if mark is not None:
            self.node_name = mark["node"]
            if not self._fixed_group:
                self.group = mark["group"] or 0
        return (self.node_name, self.group, self.writable) != before

    def link_target(self, link: str) -> bytes:
        """Return the target of a symbolic link in the root directory.

        The target contains this node's name, which is sanitized so that the link cannot point outside the tree.
        """
        return LINKS[link].format(self.node_name.replace("/", "_").replace("..", "__")).encode()

    def file_attributes(self, node: Inode, file: File, size: int, mtime: int) -> Attributes:
        """Return the attributes of a file or directory. `nlink` does not count subdirectories."""
        kind = stat.S_IFDIR if file.directory else stat.S_IFREG
        bits = mode_bits(node.path, file.directory, self.writable, Caller.PROXY if self._fixed_group else Caller.GROUP)
        links = 0 if node.gone else 1
        blocks = -(-size // _SECTOR)
        return Attributes(node.inode, size, blocks, mtime, mtime, mtime, kind | bits, links, self.owner, self.group)

    def link_attributes(self, name: str) -> Attributes:
        """Return the attributes of a link. Programs test its mode with `lstat` to see whether the tree is writable."""
        bits = 0o755 if self.writable else 0o555
        number = _FIRST_SPECIAL_INODE + list(LINKS).index(name)
        return Attributes(
            number, len(self.link_target(name)), 0, 0, 0, 0, stat.S_IFLNK | bits, 1, self.owner, self.group
        )

    def special_attributes(self, name: str, size: int) -> Attributes:
        bits = 0o640 if name == ".debug" else 0o440
        number = _FIRST_SPECIAL_INODE + len(LINKS) + SPECIAL_FILES.index(name)
        return Attributes(number, size, -(-size // _SECTOR), 0, 0, 0, stat.S_IFREG | bits, 1, self.owner, self.group)

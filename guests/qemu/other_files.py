"""Detects that QEMU has opened a file that it was not given.

If a qcow2 header names an external data file, QEMU always opens that file. Whoever can write to a storage can add such
a name after clusterd has checked the header. So clusterd also asks QEMU, before any data is read or written.
"""

from __future__ import annotations

from collections.abc import Iterable

from clusterd.client import Failed
from guests.qemu.instance import Instance
from guests.qemu.volumes import Image


class NeedsOtherFile(Failed):
    """An image has a backing file, or keeps its data in other files."""

    def __init__(self) -> None:
        super().__init__("a disk image refers to other files", "check who else can write to its storage")


def count_nodes(images: Iterable[Image]) -> int:
    """Return the number of block nodes that `block_node` in command_line.py defines for these images."""
    total = 0
    for image in images:
        total += 2  # the file and its format
        if image.window:
            total += 1
        if image.base:
            total += count_nodes([image.base])
    return total


async def require_no_other_file(qemu: Instance, expected_nodes: int) -> None:
    """Raise NeedsOtherFile if QEMU has more block nodes than expected. Each file that an image names is a node."""
    nodes = await qemu.execute("query-named-block-nodes", {"flat": True})
    if len(nodes) > expected_nodes:
        raise NeedsOtherFile

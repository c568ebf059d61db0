"""Tracks which size the kernel has for a file, because reads through the page cache end at that size.

A notification only makes the kernel ask for the size again at some later time, which sendfile(2) never does. The kernel
also rejects a notification that arrives before it has processed the lookup, and ignores a reply that a notification has
overtaken. So after a file's size has changed, the kernel may have either size.

An open for reading settles that doubt. The kernel has the node by then, so it accepts a notification. The open is then
answered with ESTALE, and the kernel repeats it, beginning with a request for the attributes. If the file is unchanged
when that thread's second open arrives, the kernel has the right size.

Source: fuse_change_attributes and fuse_reverse_inval_inode in fs/fuse/inode.c of Linux.
"""

from __future__ import annotations

from clusterd.mount.nodes import Inode

_MAX_THREADS = 100


def on_reported(node: Inode, size: int) -> None:
    """Record that the kernel is sent this size in a reply, which it may or may not use."""
    if size != node.kernel_size:
        node.kernel_size = None


def on_writer_opened(node: Inode, truncates: bool) -> None:
    """Record that the file has been opened for writing. From now on, the kernel changes the size by itself."""
    node.size_checkers.clear()
    if node.writers > 1:  # their calls may return in any order
        node.kernel_size = None
    elif truncates:
        node.kernel_size = 0


def on_written(node: Inode, end: int) -> None:
    """Record a successful write up to offset `end`."""
    if node.kernel_size is not None:
        node.kernel_size = max(node.kernel_size, end)


def is_current(node: Inode, thread: int) -> bool:
    """Return True if the kernel certainly has the size of the node's file. Call this when `thread` opens the file."""
    if thread in node.size_checkers:
        node.kernel_size = node.file.size
        node.size_checkers.clear()
    return node.kernel_size == node.file.size


def start_check(node: Inode, thread: int) -> bool:
    """Let this thread's next open settle the doubt. Return True if the node's attributes must be invalidated first.

    That is needed once for each version. A second notification could overtake the replies to the first thread.
    """
    is_first = not node.size_checkers
    if len(node.size_checkers) < _MAX_THREADS:
        node.size_checkers.add(thread)
    return is_first

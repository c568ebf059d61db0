"""Handles requests for directory entries and for the size of the file system."""

from __future__ import annotations

import errno
import stat
from operator import itemgetter

from cfs.limits import NAME_BYTES
from clusterd.mount import kernel_size
from clusterd.mount.context import NAME_VALID, Core, Handler, Listing
from clusterd.mount.fuse import replies, requests
from clusterd.mount.fuse.replies import DirectoryPage
from clusterd.mount.fuse.requests import Request
from clusterd.mount.mirror import File
from clusterd.mount.nodes import Inode

_BLOCK = 4096
_LISTINGS = 16  # listings cached for the next program that opens the directory
_PAGES_BYTES = 100  # bytes of cached replies per entry, enough for reading the whole directory once
_FIRST_PAGE_BYTES = 1024
"""Limit for the first page, which the kernel always requests with attributes (READDIRPLUS_AUTO). They are expensive,
and most listings do not use them. The kernel requests them for later pages only if the program has used the first."""


def _open_directory(core: Core, request: Request, body: requests.OpenDirectory) -> None:
    node = core.nodes.get(request.node)
    if node is None or not core.is_current(node, request):
        core.reply_error(
            request, errno.ESTALE if core.retries.start(request.pid, node.path if node else "") else errno.ENOENT
        )
        return
    token = core.new_number()
    core.directories[token] = _listing_of(core, node.path)
    core.out.append(replies.opened(request.unique, token))


def _listing_of(core: Core, path: str) -> Listing:
    """Return the directory's current entries. All programs share one Listing until the tree changes."""
    pending = tuple(core.nodes.pending(path))
    mark = core.mirror.mark
    state = (mark and mark["history"], core.mirror.revision, core.mirror.draft_changes, pending)
    known = core.listings.get(path)
    if known is not None and known.state == state:
        return known
    there = core.mirror.entries_in(path)
    listed: list[tuple[str, File | None]] = [*there.items()]
    listed += [(name, None) for name in pending if name not in there]
    listed.sort(key=itemgetter(0))
    if not path:
        listed = [(name, file) for name, file in listed if not core.root.has(name)]
        listed += [(name, None) for name in core.root.names()]
    room = 0 if pending else _PAGES_BYTES * len(listed)  # pending files may vanish before they are read
    made = Listing(state, listed, room)
    core.listings = {path: made} if len(core.listings) >= _LISTINGS else core.listings | {path: made}
    return made


def _read_directory(core: Core, request: Request, body: requests.ReadDirectory) -> None:
    """Answer a ReadDirectory request with one page of entries.

    `.` and `..` have the offsets 1 and 2. The other entries follow in the order of the directory's Listing.
    """
    listed, here = core.directories.get(body.handle), core.nodes.get(request.node)
    if listed is None or here is None:
        core.reply_error(request, errno.EBADF)
        return
    key = (body.offset, body.size)
    if not body.plus and (answer := listed.pages.get(key)) is not None:
        core.out.append(replies.content(request.unique, answer))
        return
    is_speculative = body.plus and body.offset == 0
    page = DirectoryPage(min(body.size, _FIRST_PAGE_BYTES) if is_speculative else body.size, body.plus)
    place, room = body.offset, True
    own = core.ownership.file_attributes(here, here.file, 0, here.file.mtime)
    while room and place < 2:
        place += 1
        room = page.add(b"." if place == 1 else b"..", place, own)
    while room and place - 2 < len(listed.entries):
        name, file = listed.entries[place - 2]
        place += 1
        room = _add_entry(core, page, here, name, file, place, body.plus)
    answer = page.content()
    if not body.plus and len(answer) <= listed.room:
        listed.pages[key] = answer
        listed.room -= len(answer)
    core.out.append(replies.content(request.unique, answer))


def _add_entry(
    core: Core, page: DirectoryPage, here: Inode, name: str, file: File | None, place: int, plus: bool
) -> bool:
    encoded = name.encode()
    if file is None:  # a special or pending file
        node = core.nodes.at_path(f"{here.path}/{name}" if here.path else name)
        if node is None and not core.root.has(name):
            return True  # removed in the meantime
        found = core.root.entry(name)[1] if node is None else core.ownership.file_attributes(node, node.file, 0, 0)
        return page.add(encoded, place, found)
    # The entry now at this path may be newer than the listing.
    node = core.node_in(here.number, file.path) if plus else core.nodes.at_path(file.path)
    if not plus:
        inode = file.inode if node is None else node.inode
        return page.add_name(encoded, place, inode, stat.S_IFDIR if file.directory else stat.S_IFREG)
    if node is None:
        return True
    found = core.ownership.file_attributes(node, node.file, node.file.size, node.file.mtime)
    if not page.add(encoded, place, found, node.number, NAME_VALID, core.attribute_lifetime(node)):
        core.nodes.drop_if_unused(node)
        return False
    node.lookups += 1
    kernel_size.on_reported(node, node.file.size)
    return True


def _release_directory(core: Core, request: Request, body: requests.ReleaseDirectory) -> None:
    core.directories.pop(body.handle, None)
    core.reply_done(request, 0)


def _statfs(core: Core, request: Request, body: requests.StatFs) -> None:
    mark = core.mirror.mark
    limits = mark["limits"] if mark is not None else {"total_bytes": 0, "entries": 0}
    free = max(0, limits["total_bytes"] - core.mirror.size) // _BLOCK
    blocks, used = limits["total_bytes"] // _BLOCK, len(core.mirror.files)
    left = max(0, limits["entries"] - used)
    core.out.append(replies.statfs(request.unique, blocks, free, used + left, left, _BLOCK, NAME_BYTES))


HANDLERS: dict[type, Handler] = {
    requests.OpenDirectory: _open_directory,
    requests.ReadDirectory: _read_directory,
    requests.ReleaseDirectory: _release_directory,
    requests.StatFs: _statfs,
}

"""Implements the mounted file system without I/O: turns kernel requests and daemon events into replies and changes.

Reads are answered immediately from the mirror (mirror.py). A change is answered once the daemon has made it durable and
the mirror shows it; new temporary files are the exception (drafts.py). While the daemon is unreachable or its store is
read-only, all changes and attempts to open a file for writing fail with EROFS. docs/reference/mounted-tree.md lists the
calls and their error numbers.

The kernel caches attributes and contents until it is notified of a change, and names for a second (NAME_VALID in
context.py). It does not cache missing names.
"""

from __future__ import annotations

import errno
from collections.abc import Callable, Mapping
from typing import Any

from clusterd.mount import attributes, content, listing, names
from clusterd.mount.context import Core, Handler
from clusterd.mount.events import Failure, Notice, Output
from clusterd.mount.fuse import replies, requests
from clusterd.mount.fuse.replies import Notification
from clusterd.mount.fuse.requests import Request
from clusterd.mount.handles import Caller, Result
from clusterd.mount.late_releases import Lock
from clusterd.mount.mirror import File
from clusterd.mount.nodes import ROOT, Inode

_REFUSED = {  # unsupported; after ENOSYS the kernel stops sending such requests
    requests.SymbolicLink: errno.EPERM,
    requests.Link: errno.EPERM,
    requests.GetLock: errno.ENOLCK,
    requests.SetLock: errno.ENOLCK,
    requests.IoControl: errno.ENOTTY,
    requests.GetXattr: errno.ENOSYS,
    requests.SetXattr: errno.ENOSYS,
    requests.ListXattr: errno.ENOSYS,
    requests.RemoveXattr: errno.ENOSYS,
    requests.Access: errno.ENOSYS,  # the kernel checks the mode itself
    requests.Seek: errno.ENOSYS,
    requests.Unknown: errno.ENOSYS,
}
_HANDLERS: dict[type, Handler] = {
    **names.HANDLERS,
    **attributes.HANDLERS,
    **content.HANDLERS,
    **listing.HANDLERS,
    requests.Interrupt: lambda core, request, body: None,  # ignored: all calls finish in bounded time
}


class FileSystem:
    """A mounted file system without I/O: feed it requests and events, then send what `next_output` returns.

    owner, group: the user id and group id of all files (see Ownership).
    caller:       information about the calling processes.
    clock:        returns the time in nanoseconds since 1970.
    """

    def __init__(self, owner: int, group: int | None, caller: Caller, clock: Callable[[], int]) -> None:
        self._core = Core(owner, group, caller, clock, self._show)
        self._daemon_absent = False
        self._replacing = False  # while the whole tree is being received again
        self._modes: list[int] = []
        self._growing: dict[int, Inode] = {}  # token of the notice -> node with appended data
        self._waiting: list[tuple[int, int, Callable[[], None]]] = []  # token, revision to wait for, callback

    def next_output(self) -> Output | None:
        out = self._core.out
        return out.popleft() if out else None

    def next_mode_notification(self) -> Notification | None:
        """Return a notification for the next file whose mode or group has changed, or None.

        There may be many such files, so their notifications are sent in batches, between other work.
        """
        return replies.invalidate_inode(self._modes.pop(), -1) if self._modes else None

    @property
    def connected(self) -> bool:
        """True while the daemon is sending tree changes."""
        return self._core.connected

    @property
    def mark(self) -> Mapping[str, Any] | None:
        """The mirror's position in the tree's history, from which a new connection continues."""
        return self._core.mirror.mark

    def is_idle(self) -> bool:
        """Return True if no program is waiting for the daemon."""
        return not (self._core.changes or self._core.fetches or self._waiting)

    def kernel_has(self, number: int) -> bool:
        """Return True if the kernel has this node, or will have it once the lookup in progress has returned."""
        node = self._core.nodes.get(number)
        return node.lookups > 0 if node is not None else self._core.root.name_of(number) is not None

    def serve(self, request: Request) -> None:
        """Handle one kernel request. The reply becomes an output, immediately or later."""
        kind = type(request.body)
        if request.pid in self._core.retries:
            self._track_retry(request)
        handler = _HANDLERS.get(kind)
        if handler is not None:
            handler(self._core, request, request.body)
        else:
            self._core.reply_error(request, _REFUSED.get(kind, errno.ENOSYS))

    def _track_retry(self, request: Request) -> None:
        """Track a request from a thread that has received ESTALE."""
        node, body = self._core.nodes.get(request.node), request.body
        path, looking_up = node.path if node is not None else "", isinstance(body, requests.Lookup)
        if isinstance(body, requests.Lookup):
            name = body.name.decode(errors="replace")
            if not path and self._core.root.is_link(name):
                return  # a link in the root directory; lookups of its target follow
            path = f"{path}/{name}" if path else name
        querying = looking_up or isinstance(body, requests.GetAttributes)
        self._core.retries.on_request(request.pid, path, looking_up, querying)

    def on_tree_event(self, event: Mapping[str, Any]) -> None:
        """Apply one event from the daemon's stream (clusterd/server/handlers/tree_stream.py)."""
        core, mirror = self._core, self._core.mirror
        history = mirror.mark["history"] if mirror.mark is not None else None
        changed = mirror.feed(event)
        if changed is None:
            self._replacing |= "whole" in event
            return
        core.connected, self._daemon_absent = True, False
        self._apply_renames(changed)
        for path in changed:
            self._on_entry_changed(path)
        self._update_ownership()
        if self._replacing and event["mark"]["history"] != history:
            core.handles.on_tree_replaced()
        self._replacing = False
        self._answer_shown()

    def _show(self, path: str, then: Callable[[], None]) -> None:
        """Notify the kernel of a changed draft (drafts.py). Call `then` once programs can see the change."""
        self._on_entry_changed(path)
        self._waiting.append((self._core.new_number(), 0, then))
        self._answer_shown()

    def _on_entry_changed(self, path: str) -> None:
        file = self._core.mirror.find(path)
        growing = self._core.nodes.find_extended(path, file)
        if growing is not None and file is not None:
            self._extend_node(growing, file)
        else:
            self._update_node(path)

    def _update_node(self, path: str) -> None:
        core = self._core
        node = core.nodes.update(path, core.mirror.find(path))
        if node is not None:
            core.out.append(replies.invalidate_inode(node.number, -1))

    def _extend_node(self, node: Inode, file: File) -> None:
        """Make appended data visible to programs that are reading the file.

        Beyond the old end of the file, cached pages contain zeros. The kernel must discard these pages before it
        receives the new size. Pages that it rereads in the meantime already have the new content.
        """
        self._core.handles.extend_readers(node, file)
        token = self._core.new_number()
        self._growing[token] = node
        self._core.out.append(Notice(token, replies.invalidate_inode(node.number, node.file.size)))

    def on_notified(self, token: int) -> None:
        """Show the appended data, now that the kernel has discarded the old pages."""
        core, node = self._core, self._growing.pop(token)
        if node in self._growing.values():  # extended again: pages read since the first notice are too short
            return
        file, node.extended = node.extended, None
        if file is not None and core.nodes.find_extended(node.path, file) is node:
            node.file, node.cached_content = file, file.data
            core.out.append(replies.invalidate_inode(node.number, -1))
        self._update_node(node.path)
        self._answer_shown()

    def _answer_shown(self) -> None:
        """Answer the changes whose revision is now fully visible."""
        if self._growing:
            return
        waiting, self._waiting = self._waiting, []
        for token, revision, then in waiting:
            if self._core.mirror.revision >= revision:
                then()
            else:
                self._waiting.append((token, revision, then))

    def on_disconnected(self) -> None:
        """Make the tree read-only, and discard the events of any incomplete update (those after the last mark).

        Must be called whenever the connection is lost. Changes that the daemon has acknowledged are answered after
        reconnection, once the mirror shows them.
        """
        self._core.connected = self._replacing = False
        self._core.mirror.restart()
        self._update_ownership()

    def on_long_absence(self) -> None:
        """Stop waiting for an unreachable daemon: answer acknowledged changes before the mirror shows them."""
        self._daemon_absent = True
        self.stop_waiting()

    def new_token(self) -> int:
        """Return a token that is higher than those of all earlier changes and lower than those of all later ones."""
        return self._core.new_number()

    def stop_waiting(self, upto: int | None = None) -> None:
        """Answer acknowledged changes before the mirror shows them.

        upto: the highest token of the changes to answer, or None for all changes.
        """
        waiting, self._waiting = self._waiting, []
        for token, revision, then in waiting:
            if upto is None or token <= upto:
                then()
            else:
                self._waiting.append((token, revision, then))

    def on_changed(self, token: int, result: Result) -> None:
        """Handle the daemon's answer to a `KernelChange`."""
        for ended in self._core.batches.on_result(token, result):
            self._on_ended(*ended)

    def _on_ended(self, token: int, result: Result) -> None:
        """Pass the result of a change to its callback once the mirror shows the change."""
        then, before, found = self._core.changes.pop(token)
        revision = result if isinstance(result, int) else result.current
        if revision == 0 or (found and isinstance(result, Failure) and result.errno == errno.ENOENT):
            # The entry has been removed, but the mirror does not show this yet.
            revision = before + 1
        if revision is None or self._daemon_absent:
            then(result)
        else:
            self._waiting.append((token, revision, lambda: then(result)))
            self._answer_shown()

    def on_unwanted_lock(self, path: str, revision: int) -> None:
        """Release the lock that a failed mkdir has created at this revision, unless a program has renewed it."""
        self._core.late_releases.add(Lock(path, revision))

    def on_timer(self) -> None:
        """Continue after the time that a `Timer` has requested."""
        self._core.drafts.on_timer()

    def save_drafts(self, then: Callable[[], None]) -> None:
        """Save all drafts before the process exits. Call `then` once the store has accepted or refused each."""
        self._core.drafts.save(lambda _: True, lambda _: then())

    def draft_paths(self) -> list[str]:
        """Return the paths of the files that exist only on this node."""
        return self._core.drafts.paths()

    def on_fetched(self, token: int, text: bytes | None) -> None:
        """Pass the text of a special file to the request that is waiting for it.

        text: None if the daemon did not answer.
        """
        self._core.fetches.pop(token)(text)

    def _apply_renames(self, changed: set[str]) -> None:
        """Move the nodes of entries renamed through this mount, once the mirror shows the rename.

        The kernel updates its own paths when it receives the reply to the rename.
        """
        core = self._core
        for path, to in list(core.renames.items()):
            node, file = core.nodes.at_path(path), core.mirror.find(to)
            if path not in changed or core.mirror.find(path) is not None or node is None or file is None:
                continue
            del core.renames[path]
            for moved in (*core.nodes.nodes_below(path), node):
                core.nodes.move(moved, to + moved.path[len(path) :])
                there = core.mirror.find(moved.path)
                # The store has created a new directory, but the kernel still considers it the same one.
                if there is not None and there.directory:
                    moved.file = there

    def _update_ownership(self) -> None:
        """Make the kernel reread all attributes if `writable`, the group or this node's name has changed.

        The root directory and its links come first, because programs use their modes to test for quorum.
        """
        core = self._core
        if not core.ownership.update(core.mirror.mark, core.writable):
            return
        core.out.extend(replies.invalidate_inode(number, -1) for number in (*core.root.links(), ROOT))
        self._modes = [node.number for node in core.nodes.all_nodes()]
        core.late_releases.send()

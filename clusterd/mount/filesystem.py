"""Implements the mounted file system without I/O: turns kernel requests and daemon events into replies and changes.

Reads are answered immediately from the mirror (mirror.py). A change is answered once the daemon has made it durable and
the mirror shows it; new temporary files are the exception (drafts.py). While the daemon is unreachable or its store is
read-only, all changes and attempts to open a file for writing fail with EROFS. During a restart, they wait instead
(held_requests.py). Until the first tree has arrived, every path fails with EIO, so that no file seems to be missing.
docs/reference/cluster-file-system.md lists the calls and their error numbers.

The kernel caches attributes and contents until it is notified of a change, and names for a second (NAME_VALID in
context.py). It does not cache missing names.
"""

from __future__ import annotations

import errno
from collections.abc import Callable, Mapping
from functools import partial
from typing import IO, Any

from cfs.node_status.special_files import SPECIAL_FILES
from clusterd.mount import attributes, content, listing, names, saved_state
from clusterd.mount.context import Core, Handler
from clusterd.mount.events import Failure, Notice, Output, Released
from clusterd.mount.fuse import replies, requests
from clusterd.mount.fuse.replies import Notification
from clusterd.mount.fuse.requests import Request
from clusterd.mount.handles import Caller, Result
from clusterd.mount.held_requests import NEED_TREE, HeldRequests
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
    """The I/O-free core of the mounted file system.

    The caller feeds it kernel requests and daemon events, and then sends whatever `next_output` returns.

    owner, group: the user id and group id of all files (see Ownership).
    caller:       provides information about the processes that access the file system.
    clock:        returns the time in nanoseconds since 1970.
    """

    def __init__(self, owner: int, group: int | None, caller: Caller, clock: Callable[[], int]) -> None:
        self._core = Core(owner, group, caller, clock, self._show)
        self._held = HeldRequests(self._core)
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
        """The position that the mirror has reached in the tree's history. Updates resume there after a reconnect."""
        return self._core.mirror.mark

    def is_idle(self) -> bool:
        """Return True if no program is waiting for the daemon."""
        return not (self._core.changes or self._core.fetches or self._waiting)

    def kernel_has(self, number: int) -> bool:
        """Return True if the kernel holds a reference to this FUSE node, or will once its pending lookup returns."""
        node = self._core.nodes.get(number)
        return node.lookups > 0 if node is not None else self._core.root.name_of(number) is not None

    def serve(self, request: Request) -> None:
        """Handle one kernel request. The reply is queued for `next_output`, either now or later."""
        if self._held.hold(request):
            return
        kind = type(request.body)
        if request.pid in self._core.retries:
            self._track_retry(request)
        handler = _HANDLERS.get(kind)
        if self._core.mirror.mark is None and kind in NEED_TREE:
            self._core.reply_error(request, errno.EIO)
        elif handler is not None:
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

        The kernel's cached pages contain zeros beyond the old end of the file. The kernel must therefore discard these
        pages before it receives the new size. If it rereads them in the meantime, it already gets the new content.
        """
        self._core.handles.extend_readers(node, file)
        node.size_checkers.clear()
        token = self._core.new_number()
        self._growing[token] = node
        self._core.out.append(Notice(token, replies.invalidate_inode(node.number, node.file.size)))

    def on_notified(self, token: int) -> None:
        """Finish an append to a file that is being read: make the new size visible.

        Called once the kernel has processed the `Notice` with this token and discarded the old cached pages.
        """
        core, node = self._core, self._growing.pop(token)
        if node in self._growing.values():  # extended again: pages read since the first notice are too short
            return
        file, node.extended = node.extended, None
        if file is not None and core.nodes.find_extended(node.path, file) is node:
            node.file, node.cached_content = file, file.data
            node.size_checkers.clear()
            core.out.append(replies.invalidate_inode(node.number, -1))
        self._update_node(node.path)
        self._answer_shown()

    def _answer_shown(self) -> None:
        """Answer the pending changes that are now visible to programs on this mount."""
        if self._growing:
            return
        waiting, self._waiting = self._waiting, []
        for token, revision, then in waiting:
            if self._core.mirror.revision >= revision:
                then()
            else:
                self._waiting.append((token, revision, then))

    def on_disconnected(self) -> None:
        """Make the tree read-only, and discard any partially received update.

        Call this whenever the connection to the daemon is lost. Changes that the daemon has already acknowledged are
        answered after reconnecting, once they appear in the local copy of the tree.
        """
        self._core.connected = self._replacing = False
        self._core.mirror.restart()
        self._update_ownership()

    @property
    def accepts_changes(self) -> bool:
        """True if the tree was writable at the last report, or if changes are waiting for a restart to end."""
        return self._core.ownership.writable or self._core.restarting

    def set_starting(self, starting: bool) -> None:
        """Make programs wait for the first tree, or end that wait."""
        self._held.starting = starting
        self._core.out.append(Released(self._held.release()))

    def on_restart(self, texts: Mapping[str, str]) -> None:
        """Make changes wait until `on_restart_ended`, unless they are being refused anyway.

        texts: the special files by name. They are shown while the daemon is away.
        """
        self._core.restarting = self.accepts_changes
        for name, text in texts.items():
            self._core.root.update_text(name, text.encode())

    def on_restart_ended(self) -> None:
        """Release the requests that have waited for the daemon, because it is back or has taken too long."""
        self._core.restarting = False
        self._core.out.append(Released(self._held.release()))

    def pause(self) -> None:
        """Prepare for `save`: hold the requests that need the daemon, and store the drafts. Reads continue.

        The special files are fetched, because the next process may find no daemon. The kernel must no longer answer
        from its cache whether the tree is writable, because nobody can correct that for a moment.
        """
        core, self._held.paused = self._core, True
        self.save_drafts(lambda: None)
        for name in SPECIAL_FILES:
            core.fetch(name, partial(core.root.update_text, name))
        core.out.extend(replies.invalidate_inode(number, -1) for number in core.root.links())

    def can_save(self) -> bool:
        """Return True if every request has been answered or is held, and the kernel has received all changes."""
        return self._held.paused and self.is_idle() and not self._growing and not self._core.out

    def save(self, file: IO[bytes]) -> None:
        """Write the state to a file, for the next process. `can_save` must be True."""
        assert self.can_save()
        saved_state.save(self, file)

    def restore(self, file: IO[bytes]) -> None:
        """Continue with the state of a previous process. Call `resume` afterwards. Raises saved_state.Unreadable."""
        core = self._core
        saved_state.restore(self, file)
        core.ownership.update(core.mirror.mark, core.ownership.writable)
        core.drafts.start_timer()
        self._modes = [node.number for node in core.nodes.all_nodes()]  # some may not have reached the kernel

    def resume(self) -> None:
        """End the pause, once the daemon has reported its state or has turned out to be away."""
        self._held.paused = False
        self._update_ownership()
        self._core.out.append(Released(self._held.release()))

    def on_long_absence(self) -> None:
        """Give up on an unreachable daemon: answer acknowledged changes even though they are not visible yet."""
        self._daemon_absent = True
        self.stop_waiting()

    def new_token(self) -> int:
        """Return a new token. Tokens increase, so it separates all earlier changes from all later ones."""
        return self._core.new_number()

    def stop_waiting(self, upto: int | None = None) -> None:
        """Answer the changes that the daemon has acknowledged, without waiting for them to become visible.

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
        """Release a lock that was acquired at `revision` even though its mkdir reported a failure.

        The lock is kept if a program has renewed it since.
        """
        self._core.late_releases.add(Lock(path, revision))

    def on_timer(self) -> None:
        """Handle the expiry of a `Timer`: save the temporary files that are due."""
        self._core.drafts.on_timer()

    def save_drafts(self, then: Callable[[], None]) -> None:
        """Save all temporary files that exist only on this node, because the process is about to exit.

        Call `then` once the store has accepted or refused each of them.
        """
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
        """Update the paths of FUSE nodes that were renamed through this mount, once the mirror shows the rename.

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
        """Invalidate all attributes in the kernel if the tree's writability, group or local node name has changed.

        The root directory and its symbolic links are invalidated first, because programs test their modes for quorum.
        """
        core = self._core
        if not core.ownership.update(core.mirror.mark, core.writable):
            return
        core.out.extend(replies.invalidate_inode(number, -1) for number in (*core.root.links(), ROOT))
        self._modes = [node.number for node in core.nodes.all_nodes()]
        core.late_releases.send()

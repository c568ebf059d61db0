"""Holds back requests of the kernel during a restart, so that programs wait instead of getting an error.

While the daemon restarts, requests for changes are held. While this process is being replaced (handover.py), so are
those that report the daemon's state. A held request has had no effect yet, so the next process can serve it. Reads are
held only on a new mount, until it has a tree. The memory is bounded, because the kernel blocks a thread for each
request or limits their number.
"""

from __future__ import annotations

import os

from clusterd.mount.context import Core
from clusterd.mount.fuse import requests
from clusterd.mount.fuse.requests import Request
from clusterd.mount.nodes import ROOT

_ASKING = (requests.GetAttributes, requests.Open, requests.SetAttributes, requests.Write)
"""Requests about a link or a special file whose answer depends on the daemon."""
NEED_TREE = (requests.Lookup, requests.OpenDirectory, requests.SetAttributes)
"""The requests with which any use of the tree begins."""


class HeldRequests:
    """The requests that wait for the end of a restart, in the order of their arrival.

    paused:   True while this process is being replaced, or has just replaced another one.
    starting: True while a new mount waits for its first tree.
    """

    def __init__(self, core: Core) -> None:
        self._core = core
        self._requests: list[Request] = []
        self.paused = self.starting = False

    def hold(self, request: Request) -> bool:
        """Keep the request and return True if it must wait."""
        if not (self.paused or self.starting or self._core.restarting) or not self._must_wait(request):
            return False
        self._requests.append(request)
        return True

    def release(self) -> list[Request]:
        """Remove and return all requests. Those that must still wait are held again when they are served."""
        released, self._requests = self._requests, []
        return released

    def _must_wait(self, request: Request) -> bool:
        core, body = self._core, request.body
        if self.starting:
            return isinstance(body, NEED_TREE)
        if isinstance(body, requests.Flush | requests.Release):
            handle = core.handles.get(body.handle)
            return handle is not None and handle.buffer is not None and handle.buffer.changed
        if isinstance(body, requests.Write) and (handle := core.handles.get(body.handle)) is not None:
            return core.handles.commits_each_write(handle)
        if isinstance(body, requests.Lookup):
            return self.paused and request.node == ROOT and core.root.has(body.name.decode(errors="replace"))
        if core.root.name_of(request.node) is not None:
            return self.paused and isinstance(body, _ASKING)
        if isinstance(body, requests.Open):
            return bool(body.flags & (os.O_WRONLY | os.O_RDWR | os.O_TRUNC))
        return isinstance(body, requests.CHANGES)

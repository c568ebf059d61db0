"""Tracks threads that have received ESTALE because a name now refers to another file.

After ESTALE, the kernel looks up the name again and repeats the system call, but only once. A second ESTALE would reach
the program, which cannot handle it. So the repeated call must get the current entry, or ENOENT if there is none.

The kernel does not report where one system call ends and the next begins. This module infers that from the requests.
"""

from __future__ import annotations

from dataclasses import dataclass

_REQUESTS_AFTER_LOOKUP = 3  # permissions, attributes, and the call itself
_MAX_THREADS = 1000


@dataclass(slots=True)
class Retry:
    """A system call that the kernel is repeating after ESTALE.

    path:          the path to be looked up again, or "" if unknown.
    looked_up:     True once this path has been looked up.
    requests_left: how many more requests may belong to this call, not counting lookups. None until the repeated call
                   has sent its first request.
    ended:         True if the next request belongs to another call.
    """

    path: str
    looked_up: bool = False
    requests_left: int | None = None
    ended: bool = False

    def may_continue(self, path: str) -> bool:
        """Return True if a request for `path` may be part of the system call that is being retried.

        A system call looks up each parent directory of its target once. After that, it accesses only the target and
        paths below it.
        """
        if not self.path or path == self.path or path.startswith(f"{self.path}/"):
            return True
        return not self.looked_up and (not path or self.path.startswith(f"{path}/"))


class Retries:
    """Tracks, for each thread, the system call that the kernel is repeating after ESTALE."""

    def __init__(self) -> None:
        self._retries: dict[int, Retry] = {}
        self._unopened: dict[int, str] = {}  # thread -> the path of its last ESTALE, unless it has opened a file since

    def __contains__(self, thread: int) -> bool:
        """Return True if this thread is retrying a system call. Its requests must then be passed to `on_request`."""
        return thread in self._retries

    def on_request(self, thread: int, path: str, looking_up: bool, querying: bool) -> None:
        """Update the state of this thread's retry with its next request. Call this before answering the request.

        querying: True if the request neither opens nor changes anything. More requests may then follow in the same
                  system call.
        """
        retry = self._retries.get(thread)
        if retry is None:
            return
        if retry.ended or not retry.may_continue(path) or (not looking_up and not retry.requests_left):
            del self._retries[thread]
        elif looking_up:
            retry.looked_up |= path == retry.path
            retry.requests_left = _REQUESTS_AFTER_LOOKUP
        else:
            retry.requests_left = (retry.requests_left or 0) - 1
            retry.ended = not querying

    def start(self, thread: int, path: str = "") -> bool:
        """Start tracking a retry. Return True if the caller must now reply with ESTALE.

        Return False if the thread is already retrying, because a second ESTALE would reach the program.
        """
        retry = self._retries.get(thread)
        if retry is not None and retry.requests_left is not None:
            retry.ended = True  # the same request may call this again
            return False
        self._retries[thread] = Retry(path)
        self._unopened[thread] = path
        for table in (self._retries, self._unopened):
            if len(table) > _MAX_THREADS:
                del table[next(iter(table))]
        return True

    def start_for_reading(self, thread: int, path: str) -> bool:
        """Like `start`, for an open that can also be served without a retry. Return False if in any doubt.

        Some calls are repeated without a lookup, such as the open of a bind-mounted file or of /dev/stdin.
        """
        last = self._unopened.get(thread)
        if last is not None and Retry(last).may_continue(path):
            return False
        return self.start(thread, path)

    def on_opened(self, thread: int) -> None:
        """Record that this thread has opened a file, which ends its system call."""
        self._unopened.pop(thread, None)

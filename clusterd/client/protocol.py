"""Implements the client side of the local protocol without I/O, for both clients: bytes in, messages out."""

from __future__ import annotations

import math
import os
from collections.abc import Callable, Mapping
from typing import Any

from clusterd.client.errors import (
    ClientError,
    Denied,
    Failed,
    LimitExceeded,
    Missed,
    NoDaemon,
    UsageError,
    from_wire,
)
from clusterd.control import frames
from clusterd.control.codes import MAX_MESSAGES, PROTOCOL, USUAL_HINTS

DEFAULT_TIMEOUT = 5.0
WRITE_TIMEOUT = 10.0
FRESH = 1.0
"""Maximum age, in seconds, of a log index that is used in operation ids. The store remembers the outcomes of more log
records than can be written in this time."""
GRACE = 0.25
"""Seconds to wait beyond a call's timeout. The daemon applies that timeout too, and its answer is more precise."""

Limit = Callable[[], float | None]
"""Returns the seconds within which the next event of a stream must arrive, or None."""

_MAX_MESSAGE = 64 << 20
_MAX_ITEMS = 1 << 20


class NotClusterd(Failed):
    """An answer that does not follow the protocol. The outcome of the request is unknown."""


class Hello:
    """A greeting from the daemon: its version, node and cluster, and this user's rights.

    may:         the rights granted to this user: any of "read", "write", "lab" and "web".
    user:        the name of the web user on whose behalf this program acts, or "".
    piece_bytes: the chunk size for sending large files.
    log_index:   the daemon's position in the store's log.
    as_of:       the time at which `log_index` was current, in seconds on the caller's monotonic clock.
    """

    __slots__ = (
        "as_of",
        "cluster",
        "log_index",
        "max_file_bytes",
        "may",
        "node_id",
        "node_name",
        "piece_bytes",
        "user",
        "version",
    )

    def __init__(self, message: Mapping[str, Any], now: float, credential: str = "") -> None:
        """Parse the daemon's greeting.

        Raises ClientError if the daemon refuses this client, uses another protocol or ignores `credential`.
        """
        if "error" in message:
            raise from_wire(message["error"])
        if message.get("hello") != PROTOCOL:
            raise Failed(f"the daemon uses protocol version {message.get('hello')!r}, but this client uses {PROTOCOL}")
        if credential and "user" not in message:
            # Otherwise, the user would act with the permissions of this process.
            raise Failed("the daemon has ignored the user's credential")
        self.version = str(message["version"])
        self.node_id = int(message["node"]["id"])
        self.node_name = str(message["node"]["name"])
        self.cluster = str(message["cluster"])
        self.may: tuple[str, ...] = tuple(message["may"])
        self.user = str(message.get("user", {}).get("name", ""))
        self.max_file_bytes = int(message["max_file_bytes"])
        self.log_index = int(message["log_index"])
        self.piece_bytes = int(message["piece_bytes"])
        self.as_of = now

    def log_index_is_old(self, now: float) -> bool:
        """Return True if the log index should be refreshed with `ping` before the next operation id is generated.

        An id that contains an old log index is still safe to use, but expires earlier.
        """
        return now - self.as_of > FRESH

    def update_log_index(self, pong: Mapping[str, Any], now: float) -> None:
        """Store the log index from the answer to `ping`."""
        self.log_index = pong["log_index"]
        self.as_of = now

    def discard_log_index(self) -> None:
        """Treat the log index as stale, because the daemon has refused an operation id generated with it."""
        self.as_of = -math.inf

    def new_operation_id(self) -> str:
        """Return a new operation id: 32 random hex digits, a dash and the current log index in hex.

        The log index shows the daemon how old the id is. The daemon refuses the id once the operation's outcome may no
        longer be stored. It is therefore safe to repeat the operation at any time.
        """
        return f"{os.urandom(16).hex()}-{self.log_index:x}"

    def check_change(self, arguments: Mapping[str, Any]) -> None:
        """Check a write request before sending it, to avoid an upload that the daemon would refuse.

        Raises Denied if the user may not make changes, and LimitExceeded if the request is too large.
        """
        if "write" not in self.may and "web" not in self.may:  # the web service's requests are checked by the daemon
            if self.user:
                text = f"{self.user} may not change this cluster"
                raise Denied(text, "log in as a user with the role admin", self.node_id)
            raise Denied(
                f"user {os.geteuid()} may not change this cluster",
                "run the command with `sudo`; only root, the daemon's user and its group may do this",
                self.node_id,
            )
        messages = arguments.get("messages", ())
        size = sum(map(len, messages))
        if len(messages) > MAX_MESSAGES or size > self.max_file_bytes:
            limit = f"the limit for one call is {MAX_MESSAGES} messages and {self.max_file_bytes} bytes"
            text = f"{len(messages)} messages with a total of {size} bytes: {limit}; nothing was sent"
            raise LimitExceeded(text, "send them in several calls", self.node_id)
        size = len(arguments.get("data", b"")) + sum(len(part.get("data", b"")) for part in arguments.get("parts", ()))
        if size > self.max_file_bytes:
            raise LimitExceeded(
                f"{size} bytes: the limit for a file is {self.max_file_bytes}", "nothing was changed", self.node_id
            )


class ClientProtocol:
    """Numbers and encodes requests, and decodes the daemon's messages.

    piece_bytes: see Hello. Must be set once the greeting has arrived.
    """

    __slots__ = ("_next", "_reader", "piece_bytes")

    def __init__(self) -> None:
        self._reader = frames.Reader(_MAX_MESSAGE, _MAX_ITEMS)
        self._next = 0
        self.piece_bytes = 0

    def hello(self, client: str, credential: str = "", origin: str = "") -> bytes:
        """Encode the client's greeting. See `AsyncClient` for `credential` and `origin`."""
        given = {key: value for key, value in (("credential", credential), ("origin", origin)) if value}
        return frames.pack({"hello": PROTOCOL, "client": client, **given})

    def request(self, operation: str, arguments: Mapping[str, Any]) -> tuple[int, bytes]:
        """Encode a new request. Return its id and the bytes to send. Raises UsageError for invalid arguments."""
        self._next += 1
        try:
            pieces, rest = _split_content(operation, arguments, self.piece_bytes)
            request = frames.pack({"id": self._next, "op": operation, "args": rest})
            return self._next, b"".join((*pieces, request)) if pieces else request
        except UnicodeEncodeError as error:
            raise UsageError(f"{error.object!a} cannot be encoded as UTF-8") from None
        except (ValueError, TypeError, OverflowError) as error:
            raise UsageError(f"{operation}: {error}") from None

    def cancel(self, ident: int) -> bytes:
        """Return the bytes that cancel a request or subscription.

        The daemon confirms the end of a subscription with a message that has the key `end`. A cancelled request gets no
        response.
        """
        return frames.pack({"cancel": ident})

    def feed(self, data: bytes) -> None:
        self._reader.feed(data)

    def next_message(self) -> frames.Message | None:
        """Return the next complete message, or None if more bytes are needed. Raises NotClusterd."""
        try:
            return self._reader.next_message()
        except frames.FrameError as error:
            raise NotClusterd(f"the process on the socket is not clusterd: {error}") from None


def _split_content(operation: str, arguments: Mapping[str, Any], size: int) -> tuple[list[bytes], Mapping[str, Any]]:
    """Split large file content into frames of `size` bytes. Return the frames and the arguments without the content.

    Content that fits into one frame stays in the arguments. See clusterd/control/frames.py.
    """
    parts = arguments.get("parts", ())
    alone = len(parts) == 1 and parts[0].get("op") == "put"
    holder = parts[0] if alone else arguments
    data = holder.get("data") if alone or operation in ("fs_put", "fs_cas") else None
    if not size or not isinstance(data, bytes) or len(data) <= size:
        return [], arguments
    pieces = [frames.pack({"piece": data[start : start + size]}) for start in range(0, len(data), size)]
    rest = {**holder, "data": None}
    return pieces, rest if holder is arguments else {**arguments, "parts": [rest]}


def result_of(message: Mapping[str, Any]) -> Any:
    """Return the result in a response. Raises the error in the response, or NotClusterd."""
    if "error" in message:
        raise from_wire(message["error"])
    if "ok" not in message:
        raise NotClusterd("the process on the socket is not clusterd: its response has neither a result nor an error")
    return message["ok"]


def event_of(message: Mapping[str, Any], node: int) -> Mapping[str, Any]:
    """Return the event in a subscription's message.

    Raises Missed if the daemon has dropped events. If the daemon has ended the subscription, raises the error that it
    sent (such as Denied), or NoDaemon if it sent none.
    """
    event = message.get("event")
    if isinstance(reason := message.get("end"), dict):
        raise from_wire(reason)
    if not isinstance(event, dict):
        raise NoDaemon("the daemon ended the subscription", "", node)
    if event.get("slow"):
        raise Missed(int(event["dropped"]), node)
    return event


def connection_error(path: str, error: OSError, seconds: float | None = None) -> ClientError:
    """Return the ClientError for a connection that failed.

    seconds: how long the client has waited, if known.
    """
    if isinstance(error, FileNotFoundError):
        return NoDaemon(f"no daemon is listening on {path}", USUAL_HINTS["not_started"], reason="not_started")
    if isinstance(error, ConnectionRefusedError):
        return NoDaemon(f"no daemon is listening on {path}", USUAL_HINTS["exited"], reason="exited")
    if isinstance(error, PermissionError):
        return Denied(f"{path}: {error.strerror}", "this user may not access the socket's directory")
    if isinstance(error, (TimeoutError, BlockingIOError)):
        return no_answer(path, seconds)
    return NoDaemon(f"{path}: {error.strerror or error}")


def no_answer(path: str, seconds: float | None, operation: str = "") -> NoDaemon:
    span = f" within {seconds:g} s" if seconds is not None else ""
    text = f"no response on {path}{span}" + (f" to the request `{operation}`" if operation else "")
    return NoDaemon(text, "nothing was changed; the daemon may be hung or very busy", reason="silent")

"""Declares the operations on status values, the cluster log, metrics and special files."""

from __future__ import annotations

from pydantic import Field

from cfs.node_status.cluster_log import DEFAULT_COUNT
from cfs.node_status.metrics import NODE_KEY
from clusterd.control.log_kinds import KINDS, LogKind
from clusterd.control.requests.base import Change, Request, Seconds, operation
from clusterd.control.reserved_names import is_for_apps
from clusterd.control.responses import status

MAX_ENTRIES = 1000
MAX_FOLLOWED = 200
MAX_TIMESTAMP = 1e11  # seconds; the year 5138


@operation("value_set", "write", status.ValueSet, http="PUT /values/{key}")
class SetValue(Change):
    """Set a status value of the node.

    data: the value; empty data deletes it.
    """

    timeout: Seconds = 10.0
    key: str
    data: bytes

    def reserved_name(self) -> str:
        return f"the status value {self.key[:255]!r}" if not is_for_apps(self.key) else ""

    def action(self) -> str:
        return f"{'set' if self.data else 'remove'} the status value {self.key}"


@operation("value_get", "group", status.StatusValue, http="GET /values/{key}")
class GetValue(Request):
    """Return a status value of a node.

    node: the node's name; None for this node.
    """

    key: str
    node: str | None = None


@operation("value_list", "group", status.StatusValues, http="GET /values")
class ListValues(Request):
    """List the status values that all nodes have set for a key."""

    key: str


@operation("log_write", "write", status.LogWritten, http="POST /log", unrecorded="is an entry itself")
class WriteLog(Change):
    """Add a note to the cluster log.

    user: the note's author.
    pid:  the id of the author's process; None for the client's own process.

    Only root and the daemon's user can choose `user` and `pid`.
    """

    timeout: Seconds = 10.0
    text: str
    tag: str = "clusterd"
    user: str = "root"
    priority: int = Field(default=6, ge=0, le=7)
    pid: int | None = Field(default=None, ge=0, le=0xFFFFFFFF)


@operation("log_watch", "group", status.LogEntry, stream=True, http="GET /log/watch")
class WatchLog(Request):
    """Stream the newest entries of the cluster log, then each new one.

    limit: the maximum number of existing entries to send first.
    user:  include only this user's entries.
    node:  include only entries from the node with this name.
    kinds: include only entries of these kinds.

    A filter that is None matches all entries.
    """

    limit: int = Field(default=0, ge=0, le=MAX_FOLLOWED)
    user: str | None = None
    node: str | None = None
    kinds: list[LogKind] | None = Field(default=None, min_length=1, max_length=len(KINDS))


@operation("log_read", "group", status.ClusterLog, http="GET /log")
class ReadLog(WatchLog):
    """List the newest entries of the cluster log.

    since: include only entries written at or after this Unix time.
    until: include only entries written before this Unix time.
    """

    limit: int = Field(default=DEFAULT_COUNT, ge=0, le=MAX_ENTRIES)
    since: float | None = Field(default=None, ge=0, le=MAX_TIMESTAMP)
    until: float | None = Field(default=None, ge=0, le=MAX_TIMESTAMP)


@operation("metrics", "group", status.Metrics, http="GET /metrics")
class ReadMetrics(Request):
    """List the resource usage of the nodes, guests and storages.

    key:     prefix of the metrics' names.
    history: whether to return all stored lines, or only the newest line for each name.
    """

    key: str = NODE_KEY
    history: bool = False


@operation("special", "read", status.Special, http="GET /special/{name}")
class ReadSpecial(Request):
    """Return a special file, such as `.members`."""

    name: str

    def read(self) -> tuple[str, ...]:
        """Return the name of the special file, so that the caller's read permission is checked.

        `.members` needs no check, because `status` shows its content to everyone.
        """
        return () if self.name == ".members" else (self.name,)

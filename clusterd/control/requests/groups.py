"""Declares the operations on process groups and leases."""

from __future__ import annotations

from typing import Annotated

from pydantic import AfterValidator, Field

from clusterd.control.codes import MAX_GROUP_NAME, MAX_MESSAGES
from clusterd.control.requests.base import Change, OperationId, Request, Seconds, operation
from clusterd.control.reserved_names import is_for_apps
from clusterd.control.responses import status
from transport.groups import MAX_MESSAGE


def _group_name(name: str) -> str:
    size = len(name.encode())
    if not 0 < size <= MAX_GROUP_NAME:
        raise ValueError(f"a group name must be 1 to {MAX_GROUP_NAME} bytes long; this one has {size}")
    return name


GroupName = Annotated[str, AfterValidator(_group_name)]


@operation("group_join", "write", status.GroupEvent, stream=True, unrecorded="changes nothing")
class JoinGroup(Request):
    """Join a process group, and stream its messages and members."""

    group: GroupName

    def reserved_name(self) -> str:
        return f"the process group {self.group!r}" if not is_for_apps(self.group) else ""


@operation("group_send", "write", status.Sent)
class SendToGroup(JoinGroup, Change):
    """Send messages to a group.

    The server does not apply `timeout`, because only the handler knows how many messages have been sent.
    """

    timeout: Seconds = 10.0
    messages: list[Annotated[bytes, Field(max_length=MAX_MESSAGE)]] = Field(max_length=MAX_MESSAGES)

    def time_limit(self) -> None:
        return None


class LeaseRequest(Request):
    name: str

    def reserved_name(self) -> str:
        return f"the lock {self.name[:255]!r}" if not is_for_apps(self.name) else ""


@operation("lease", "write", status.LeaseEvent, stream=True)
class Lease(LeaseRequest):
    """Hold a lease for as long as the stream is open.

    text: the purpose of the lease.
    wait: whether to wait while another client holds the lease. Otherwise, the request is refused.
    """

    text: str = Field(default="", max_length=1000)
    wait: bool = True

    def action(self) -> str:
        return f"request the lock {self.name}"


@operation("leases", "group", status.Leases, http="GET /leases")
class ListLeases(Request):
    """List the locks, with their holders and queues."""


@operation("lease_release", "write", status.LeaseReleased, http="DELETE /leases/{name}")
class ReleaseLease(LeaseRequest, Change):
    """Force the release of a lock that another client holds."""

    timeout: Seconds = 10.0
    operation_id: OperationId

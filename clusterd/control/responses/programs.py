"""Defines the response that lists corosync and pmxcfs client programs, as part of the API contract (see status.py)."""

from __future__ import annotations

from typing_extensions import TypedDict  # pydantic requires this TypedDict before Python 3.12


class ConnectedProgram(TypedDict):
    """One connection from a program written for corosync or pmxcfs. A program can have several connections.

    service: the name of the service that the program's library connects to, such as cpg.
    name:    the name of the process.
    group:   the process group that the program has joined through this connection; "" if none.
    since:   Unix time.
    """

    service: str
    name: str
    pid: int
    uid: int
    gid: int
    group: str
    since: float


class RefusedProgram(TypedDict):
    """A program that was refused or disconnected.

    reason:  one sentence that combines `outcome`, `cause` and `fix`.
    outcome: `refused` or `disconnected`.
    cause:   why the program was refused or disconnected.
    fix:     the command that grants the program access; None if there is no such command.
    time:    when it happened, as Unix time.
    """

    service: str
    name: str
    pid: int
    uid: int
    gid: int
    reason: str
    outcome: str
    cause: str
    fix: str | None
    time: float


class Programs(TypedDict):
    """The programs written for corosync or pmxcfs that are connected to this daemon or were refused by it.

    connected: the open connections, oldest first.
    refused:   the latest refusals, oldest first.
    """

    connected: list[ConnectedProgram]
    refused: list[RefusedProgram]

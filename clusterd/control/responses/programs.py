"""Defines the response about programs for corosync and pmxcfs. The rules of status.py also apply here."""

from __future__ import annotations

from typing import NotRequired  # pydantic requires this TypedDict before Python 3.12

from typing_extensions import TypedDict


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

    reason:  `outcome`, `cause` and `fix` in one sentence. Older daemons omit those three fields.
    outcome: refused or disconnected.
    cause:   why the program was refused or disconnected.
    fix:     the command that admits the program; None if there is none.
    time:    Unix time.
    """

    service: str
    name: str
    pid: int
    uid: int
    gid: int
    reason: str
    outcome: NotRequired[str]
    cause: NotRequired[str]
    fix: NotRequired[str | None]
    time: float


class Programs(TypedDict):
    """The programs written for corosync or pmxcfs that use this daemon or were refused.

    connected: in the order in which they connected.
    refused:   the latest refusals, oldest first.
    """

    connected: list[ConnectedProgram]
    refused: list[RefusedProgram]

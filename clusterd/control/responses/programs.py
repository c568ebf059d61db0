"""Defines the response about programs for corosync and pmxcfs. The rules of status.py also apply here."""

from __future__ import annotations

from typing import NotRequired  # pydantic requires this TypedDict before Python 3.12

from typing_extensions import TypedDict


class ConnectedProgram(TypedDict):
    """A connection. A program can have several.

    service: the name that its library connects to, such as cpg.
    name:    the name of the process.
    group:   the process group that it has joined through this connection; "" if none.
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

    reason:  the next three in one sentence. Older daemons omit them.
    outcome: refused or disconnected.
    cause:   why.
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
    """connected: in the order in which they connected. refused: the latest ones, oldest first."""

    connected: list[ConnectedProgram]
    refused: list[RefusedProgram]

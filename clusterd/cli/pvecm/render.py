"""Formats the output of `pvecm status` and `pvecm nodes`.

The output is identical to that of Proxmox VE, including trailing spaces, because scripts parse it. Only members are
listed.
"""

from __future__ import annotations

import time
from collections.abc import Collection
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from clusterd.control.responses.device import QuorumDevice
    from clusterd.control.responses.status import Quorum


class Member(NamedTuple):
    """A row of the membership table.

    name:   a name or address, or "" if the node is no longer configured.
    device: the state of the quorum device on this node, such as A,V,NMW, or NR if it is not registered there.
    """

    id: int
    votes: int
    name: str
    local: bool
    device: str = "NR"


def cluster(name: str, version: int, transport: str, secure: bool) -> str:
    """Return the `Cluster information` block, which shows values from the configuration."""
    rows = (
        ("Name:", name),
        ("Config Version:", str(version)),
        ("Transport:", transport),
        ("Secure auth:", "on" if secure else "off"),
    )
    return "".join([_title("Cluster information"), *(f"{label:<17} {value}\n" for label, value in rows)])


def quorum(verdict: Quorum) -> str:
    """Return the `Quorum information` and `Votequorum information` blocks."""
    votes, quorate = verdict["votes"], verdict["quorate"]
    first = (
        ("Date:", time.ctime(verdict["time"])),
        ("Quorum provider:", "corosync_votequorum"),
        ("Nodes:", str(len(verdict["members"]))),
        ("Node ID:", f"0x{verdict['node_id']:08x}"),
        ("Ring ID:", verdict["ring_id"] or "0.0"),
        ("Quorate:", "Yes" if quorate else "No"),
    )
    second = (
        ("Expected votes:", str(votes["expected"])),
        ("Highest expected:", str(votes["highest"])),
        ("Total votes:", str(votes["total"])),
        ("Quorum:", f"{votes['quorum']} {' ' if quorate else 'Activity blocked'}"),
        ("Flags:", "".join(f"{flag} " for flag in verdict["flags"])),
    )
    return "".join(
        [
            *(_title("Quorum information"), *map(_fact, first), "\n"),
            *(_title("Votequorum information"), *map(_fact, second)),
        ]
    )


def members(rows: Collection[Member], hexadecimal: bool, device: QuorumDevice | None) -> str:
    """Return the membership table. It includes the quorum device if a member has registered it."""
    shown = device if any(one.device != "NR" for one in rows) else None
    column = f" {'Qdevice':>10}" if shown else ""
    lines = [_title("Membership information"), f"{'Nodeid':>10} {'Votes':>10}{column} Name\n"]
    for one in rows:
        column = f" {one.device:>10}" if shown else ""
        name = f"{one.name}{' (local)' if one.local else ''}"
        lines.append(f"{_number(one.id, hexadecimal)} {one.votes:>10}{column} {name}\n")
    if shown:
        votes, waiting = (shown["votes"], "") if shown["casting"] else (0, f" (votes {shown['votes']})")
        lines.append(f"{_number(0, hexadecimal)} {votes:>10}{'':>12}Qdevice{waiting}\n")
    return "".join(lines)


def _number(node: int, hexadecimal: bool) -> str:
    return f"0x{node:08x}" if hexadecimal else f"{node:>10}"


def _title(text: str) -> str:
    return f"{text}\n{'-' * len(text)}\n"


def _fact(row: tuple[str, str]) -> str:
    return f"{row[0]:<18}{row[1]}\n"

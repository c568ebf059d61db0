"""Defines the report of guest states that clusterd-guests publishes on each node, as a status value.

The states are derived from the running processes and are never stored. Keep this module's imports light, because
`clusterctl status` loads it.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from contextlib import suppress
from types import MappingProxyType
from typing import TYPE_CHECKING, Literal, NamedTuple

from clusterd.control.codes import OTHER_PROBLEM

if TYPE_CHECKING:
    from clusterd.control.responses.status import Node, StatusValue

KEY = "clusterd-guests"
INTERVAL = 10.0
"""Seconds after which an unchanged report is published again."""
MAX_AGE = 3.5 * INTERVAL
_MAX_TROUBLES, _MAX_TEXT, _MAX_REASONS, _MAX_BYTES = 12, 300, 10, 32 << 10  # a report must fit into one status value

State = Literal["running", "stopped", "paused", "starting", "moving", "arriving", "undecided"]


class GuestState(NamedTuple):
    """The state of a guest on one node.

    since:  Unix time at which the guest started on this node; 0 if it is stopped.
    peer:   the other node of a migration.
    detail: the progress of an operation, or the reason for a pause.

    pending:   the keys of its file that take effect at its next start, separated by spaces.
    addresses: those that its agent reports, likewise.
    """

    state: str = "stopped"
    since: int = 0
    peer: str = ""
    detail: str = ""
    pending: str = ""
    addresses: str = ""


class Trouble(NamedTuple):
    """A problem that a node reports for `clusterctl status`.

    severity: error or warning.
    code:     see docs/reference/problem-codes.md.
    since:    Unix time at which it began. `Host.set_trouble` fills it in.
    guest:    the number of the affected guest. `Host.set_trouble` fills it in.
    """

    severity: str
    text: str
    fix: str = ""
    code: str = OTHER_PROBLEM
    since: int = 0
    guest: int = 0


class Report(NamedTuple):
    """The guest report that one node publishes.

    time:    Unix time at which the report was created.
    memory:  the memory available for more guests, in MiB.
    guests:  guest number -> state. Stopped guests are omitted unless an operation is running on them.
    copies:  guest number -> Unix time of this node's copy of that guest's disks.
    refused: the storages that root does not allow on this node.
    unable:  guest number -> why this node could not run it. It checks the protected, replicated and restricted ones.
    level:   the newest hardware that it can build (guests/config/machine.py).
    """

    time: int
    memory: int
    guests: dict[int, GuestState]
    replicas: dict[int, int]
    troubles: list[Trouble]
    refused: tuple[str, ...] = ()
    unable: Mapping[int, str] = MappingProxyType({})
    level: int = 0

    def encode(self) -> bytes:
        """Return the report as JSON that fits into one status value. The keys are a format that other nodes read."""
        troubles = [
            one._replace(text=one.text[:_MAX_TEXT], fix=one.fix[:_MAX_TEXT]) for one in self.troubles[:_MAX_TROUBLES]
        ]

        # Many guests share the same reason, so it is sent only once.
        guests_by_reason: dict[str, list[int]] = {}
        for vmid, full_reason in self.unable.items():
            reason = full_reason[:_MAX_TEXT]
            if reason not in guests_by_reason and len(guests_by_reason) >= _MAX_REASONS:
                reason = "it lacks something that the VM needs"
            guests_by_reason.setdefault(reason, []).append(vmid)

        # With hundreds of guests, the last fields of their states may not fit.
        for length in (len(GuestState._fields), 4):
            fields = {
                "time": self.time,
                "memory": self.memory,
                "guests": {vmid: one[: length if any(one[2:length]) else 2] for vmid, one in self.guests.items()},
                "copies": self.replicas,
                "troubles": troubles,
                "refused": self.refused,
                "unable": guests_by_reason,
                "level": self.level,
            }
            data = json.dumps(fields, separators=(",", ":")).encode()
            if len(data) <= _MAX_BYTES:
                break
        return data


def decode_report(data: bytes) -> Report | None:
    """Return a report, or None if its format is unknown."""
    with suppress(ValueError, TypeError, LookupError, AttributeError, OverflowError, RecursionError):
        found = json.loads(data)
        guests = {int(vmid): GuestState(*fields[:6]) for vmid, fields in found["guests"].items()}
        return Report(
            int(found["time"]),
            int(found["memory"]),
            {vmid: GuestState(str(one.state), int(one.since), *map(str, one[2:])) for vmid, one in guests.items()},
            {int(vmid): int(time) for vmid, time in found["copies"].items()},
            [_decode_trouble(Trouble(*fields[:6])) for fields in found["troubles"]],
            tuple(map(str, found["refused"])),
            {int(vmid): str(reason) for reason, guests in found["unable"].items() for vmid in guests},
            int(found["level"]),
        )
    return None


def _decode_trouble(found: Trouble) -> Trouble:
    """Convert the fields of a received problem to their declared types."""
    return Trouble(
        str(found.severity), str(found.text), str(found.fix), str(found.code), int(found.since), int(found.guest)
    )


def current_reports(values: Iterable[StatusValue], nodes: Iterable[Node], now: float) -> dict[str, Report]:
    """Return node name -> report, for each online node on which clusterd-guests is running.

    now: the current Unix time, used to discard outdated reports.
    """
    online = {node["name"] for node in nodes if node["online"]}
    fresh = (value for value in values if value["node"] in online and now - value["time"] < MAX_AGE)
    return {value["node"]: report for value in fresh if (report := decode_report(value["data"]))}

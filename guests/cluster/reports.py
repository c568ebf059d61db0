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
"""Seconds after which a report is outdated."""

# A report must fit into one status value.
_MAX_BYTES = 32 << 10
_MAX_TROUBLES = 12
_MAX_REASONS = 10
_MAX_TEXT = 300  # characters

State = Literal["running", "stopped", "paused", "starting", "moving", "arriving", "undecided"]


class GuestState(NamedTuple):
    """The state of a guest on one node.

    since:  Unix time at which the guest started on this node; 0 if it is stopped.
    peer:   the other node of a migration.
    detail: the progress of an operation, or the reason for a pause.

    pending:   the keys of its file that take effect at its next start, separated by spaces.
    addresses: the IP addresses that its agent reports, separated by spaces.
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
    guest:    the ID of the affected guest. `Host.set_trouble` fills it in.
    """

    severity: str
    text: str
    fix: str = ""
    code: str = OTHER_PROBLEM
    since: int = 0
    guest: int = 0


class Report(NamedTuple):
    """The guest report that one node publishes.

    time:     Unix time at which the report was created.
    memory:   the memory available for more guests, in MiB.
    guests:   VMID -> state. Stopped guests are omitted unless an operation is running on them.
    replicas: VMID -> Unix time of this node's replica of that guest's disks.
    refused:  the storages that root does not allow on this node.
    unable:   VMID -> why this node could not run that guest. Only guests with HA, a replica or an affinity rule are
              checked.
    level:    the newest hardware level that this node can build (guests/config/machine.py).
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
            trouble._replace(text=trouble.text[:_MAX_TEXT], fix=trouble.fix[:_MAX_TEXT])
            for trouble in self.troubles[:_MAX_TROUBLES]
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
                "guests": {vmid: _encode_state(state, length) for vmid, state in self.guests.items()},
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


def _encode_state(state: GuestState, length: int) -> tuple[str | int, ...]:
    """Return the first `length` fields of a state, or only `state` and `since` if the other fields are empty."""
    has_details = any(state[2:length])
    return state[:length] if has_details else state[:2]


def decode_report(data: bytes) -> Report | None:
    """Return a report, or None if its format is unknown."""
    with suppress(ValueError, TypeError, LookupError, AttributeError, OverflowError, RecursionError):
        fields = json.loads(data)

        # A newer version may append fields to a state or a problem.
        states = {int(vmid): GuestState(*values[:6]) for vmid, values in fields["guests"].items()}
        troubles = [Trouble(*values[:6]) for values in fields["troubles"]]

        return Report(
            time=int(fields["time"]),
            memory=int(fields["memory"]),
            guests={vmid: _decode_state(state) for vmid, state in states.items()},
            replicas={int(vmid): int(time) for vmid, time in fields["copies"].items()},
            troubles=[_decode_trouble(trouble) for trouble in troubles],
            refused=tuple(map(str, fields["refused"])),
            unable={int(vmid): str(reason) for reason, vmids in fields["unable"].items() for vmid in vmids},
            level=int(fields["level"]),
        )
    return None


def _decode_state(received: GuestState) -> GuestState:
    """Convert the fields of a received state to their declared types."""
    return GuestState(
        state=str(received.state),
        since=int(received.since),
        peer=str(received.peer),
        detail=str(received.detail),
        pending=str(received.pending),
        addresses=str(received.addresses),
    )


def _decode_trouble(received: Trouble) -> Trouble:
    """Convert the fields of a received problem to their declared types."""
    return Trouble(
        severity=str(received.severity),
        text=str(received.text),
        fix=str(received.fix),
        code=str(received.code),
        since=int(received.since),
        guest=int(received.guest),
    )


def current_reports(values: Iterable[StatusValue], nodes: Iterable[Node], now: float) -> dict[str, Report]:
    """Return node name -> report, for each online node on which clusterd-guests is running.

    now: the current Unix time, used to discard outdated reports.
    """
    online = {node["name"] for node in nodes if node["online"]}
    reports = {}
    for value in values:
        is_current = value["node"] in online and now - value["time"] < MAX_AGE
        if not is_current:
            continue
        if report := decode_report(value["data"]):
            reports[value["node"]] = report
    return reports

"""Asks every member to measure its network paths to a joining host, and collects the results.

The secret in the request is valid only for the probes of one measurement.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Protocol, cast

from pydantic import TypeAdapter

from cfs.node_status.service import ValueChanged
from clusterd.control.requests.network import Probe
from clusterd.control.responses.network import ProbeRow, ProbeTarget
from clusterd.server.admission.member_query import MemberQuery, StatusValues

ASK, ANSWER = "clusterd/measure", "clusterd/measured"
"""Names of the status values. They contain {"id", "targets", "secret": hex, "seconds"} and {"id", "rows"}."""
GRACE = 3.0
"""Seconds to wait for answers after the measurement, to allow for the MTU search and the transfer."""


_ROWS = TypeAdapter(list[ProbeRow])


class Network(Protocol):
    async def measure_hosts(self, targets: list[ProbeTarget], secret: bytes, seconds: float) -> list[ProbeRow]: ...


class MemberMeasurement:
    """Measures paths to joining hosts, at the request of this node or another member. See MemberQuery."""

    def __init__(self, values: StatusValues, network: Network) -> None:
        self._values = values
        self._network = network
        self._query = MemberQuery(values, ASK, ANSWER, self._measure, _read_rows)

    async def from_all(self, targets: list[ProbeTarget], secret: bytes, seconds: float) -> list[ProbeRow]:
        """Return the network paths between the joining host and each member, as seen from the host.

        In each row, `name` is the member's name. Members that do not answer are omitted. Raises Refused.
        """
        if not targets:
            return []
        members = self._values.names()
        found = await self._query.ask({"targets": targets, "secret": secret.hex(), "seconds": seconds}, GRACE)
        return [_turned(row, members.get(node, "?")) for node, rows in found.items() for row in rows]

    def on_value_changed(self, event: ValueChanged) -> None:
        self._query.on_value_changed(event)

    async def _measure(self, question: Mapping[str, Any]) -> dict[str, Any]:
        asked = Probe.model_validate(
            {
                "targets": question["targets"],
                "secret": bytes.fromhex(question["secret"]),
                "seconds": min(5.0, float(question["seconds"])),
            }
        )
        targets = [cast("ProbeTarget", target.model_dump()) for target in asked.targets]
        return {"rows": await self._network.measure_hosts(targets, asked.secret, asked.seconds)}


def _read_rows(answer: Mapping[str, Any]) -> list[ProbeRow]:
    return _ROWS.validate_python(answer["rows"])


def _turned(row: ProbeRow, member: str) -> ProbeRow:
    """Return the measurement of a network path as seen from the opposite end."""
    return {
        **row,
        "name": member,
        "local": row["remote"],
        "remote": row["local"] or "",
        "loss_there": row["loss_back"],
        "loss_back": row["loss_there"],
        "mtu_there": row["mtu_back"],
        "mtu_back": row["mtu_there"],
    }

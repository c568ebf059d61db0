"""Tests that every member can connect to an arbiter, before the cluster starts to depend on that arbiter."""

from __future__ import annotations

import asyncio
import contextlib
import os
import time
from collections.abc import Mapping
from typing import Any

from cfs.node_status.service import ValueChanged
from clusterd.control.codes import OWN_ADDRESS, UNKNOWN_NAME
from clusterd.control.requests.network import DeviceCheck
from clusterd.control.responses.device import ArbiterPath
from clusterd.host import resolver
from clusterd.server.admission.member_query import MemberQuery, StatusValues

ASK, ANSWER = "clusterd/arbiter-check", "clusterd/arbiter-checked"
"""Names of the status values. They contain {"id", "host", "port"} and {"id", "round_trip_s", "reason"}."""
TIMEOUT = 3.0
"""Seconds within which a connection must be established."""


class ArbiterCheck:
    """Measures the connections of all members to an arbiter."""

    def __init__(self, values: StatusValues) -> None:
        self._values = values
        self._query = MemberQuery(values, ASK, ANSWER, _connect, _read_result)

    def on_value_changed(self, event: ValueChanged) -> None:
        self._query.on_value_changed(event)

    async def from_all(self, host: str, port: int) -> list[ArbiterPath]:
        """Ask every member to connect to the arbiter. Return one result per member, sorted by node id."""
        members = self._values.names()
        found = await self._query.ask({"host": host, "port": port}, TIMEOUT + 2.0)
        rows: list[ArbiterPath] = []
        for node, name in sorted(members.items()):
            seconds, reason = found.get(node, (0.0, "the node has not responded"))
            rows.append({"id": node, "name": name, "round_trip_s": None if reason else seconds, "reason": reason})
        return rows


def _read_result(answer: Mapping[str, Any]) -> tuple[float, str]:
    return float(answer["round_trip_s"]), str(answer["reason"])[:200]


async def _connect(question: Mapping[str, Any]) -> dict[str, Any]:
    """Connect to the arbiter, and measure the connection time, which equals one round trip.

    Try all addresses of the arbiter's host, as the node's regular arbiter connection does.
    """
    asked = DeviceCheck.model_validate({"host": question["host"], "port": question["port"]})
    reason = UNKNOWN_NAME
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(TIMEOUT):
            addresses = await resolver.resolve_all(asked.host, resolver.ANY_VERSION)
            if addresses:
                reason = f"no answer within {TIMEOUT:.0f} s"
            for address in addresses:
                began = time.monotonic()
                try:
                    _, writer = await asyncio.open_connection(address, asked.port)
                except OSError as error:
                    reason = _describe(error)
                    continue
                seconds = round(time.monotonic() - began, 6)
                own = writer.get_extra_info("sockname")[0] == writer.get_extra_info("peername")[0]
                writer.close()
                return {"round_trip_s": seconds, "reason": OWN_ADDRESS if own else ""}
    return {"round_trip_s": 0.0, "reason": reason}


def _describe(error: OSError) -> str:
    """Return the operating system's message for this error, instead of the message that asyncio substitutes."""
    return os.strerror(error.errno) if error.errno and error.errno > 0 else error.strerror or str(error)

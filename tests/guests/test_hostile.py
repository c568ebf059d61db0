"""Nonsense from other members of the group and in reports harms no service."""

from __future__ import annotations

import msgpack
import pytest
from hypothesis import given
from hypothesis import strategies as st

from clusterd.client import AsyncClient, UsageError
from guests.cluster import tree
from guests.cluster.calls import GROUP, open_exchange
from guests.cluster.reports import GuestState, Report, Trouble, decode_report
from tests.guests.site import Site, needs_qemu


@given(
    st.binary(max_size=80) | st.sampled_from([b'{"guests":{"1":[[]]}}', b'{"guests":{"1":["a",1e999]}}', b"[" * 9999])
)
def test_an_invalid_report_counts_as_none(data: bytes) -> None:
    assert decode_report(data) is None


def test_the_report_of_a_full_node_fits_into_a_status_value() -> None:
    guests = {100_000 + number: GuestState("running", 1_800_000_000) for number in range(400)}
    report = Report(1, 2, guests, dict.fromkeys(guests, 1_800_000_000), [Trouble("error", "x" * 900, "y" * 900)] * 400)
    assert len(report.encode()) <= 32 << 10 and decode_report(report.encode()).guests == guests


@pytest.mark.full
@needs_qemu
async def test_invalid_messages_are_dropped_or_refused(site: Site) -> None:
    async with AsyncClient(site.cluster.lab.socket(3)) as cluster, open_exchange(cluster) as exchange:
        odd = [
            None,
            [1],
            [2, b"a", 1, True, "request", {}],
            [1, [], 1, True, "request", {}],
            [1, b"b", 1, True, "request", {}],
        ]
        await cluster.send_group(GROUP, [b"\xc1", b"\x91" * 5000, *map(msgpack.packb, odd)])
        node = await tree.require_node(cluster, "n1")
        for operation, arguments in (
            ("explode", {}),
            ("start", {"vmid": "../x"}),
            ("arrive", {"offer": {"key": b"k"}}),
        ):
            with pytest.raises(UsageError):
                await exchange.ask(node, operation, **arguments)
        assert await exchange.ask(node, "log", vmid=1, lines=1) == {"lines": []}

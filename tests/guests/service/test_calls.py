"""A call to a service that hangs ends with an unknown outcome, and one to a busy service does not."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from clusterd.client import Failed, OutcomeUnknown
from guests.admin import session
from guests.cluster import tree
from guests.cluster.calls import ContactLost
from guests.qemu.monitor import QemuGone
from guests.service import operations
from tests.guests.service.rack import Rack


async def ask(rack: Rack) -> dict[str, Any]:
    return await rack.n1.host.exchange.ask(await tree.require_node(rack.n1.host.cluster, "n2"), "slow")


@pytest.fixture
def stops(rack: Rack, monkeypatch: pytest.MonkeyPatch) -> list[bool]:
    """Add an operation that takes a minute. If the result contains True, it stops its service from reading."""

    async def run(host: Any, call: Any, request: dict[str, Any]) -> dict[str, Any]:
        if request["operation"] != "slow":
            return await before(host, call, request)
        if True in made:
            monkeypatch.setattr(host.exchange, "_on_event", lambda _: None)
            await asyncio.Event().wait()
        await asyncio.sleep(60)
        return {"cancelled": call.cancelled}

    before, made = operations._run, list[bool]()
    monkeypatch.setattr(operations, "_run", run)
    return made


def test_a_long_operation_of_a_service_that_responds_is_awaited(rack: Rack, stops: list[bool]) -> None:
    assert rack.n1.run(ask(rack)) == {"cancelled": False}


def test_a_call_ends_if_its_service_hangs(rack: Rack, stops: list[bool]) -> None:
    stops.append(True)
    with pytest.raises(ContactLost, match="clusterd-guests on n2"):
        rack.n1.run(ask(rack))


def test_a_command_leaves_an_operation_that_reports_nothing(rack: Rack, stops: list[bool]) -> None:
    """The operation is not cancelled."""

    async def command() -> None:
        async with rack.n1.host.exchange.call(await tree.require_node(rack.n1.host.cluster, "n2"), "slow") as call:
            await session._receive(call, "slow", 30.0)

    with pytest.raises(OutcomeUnknown, match="no progress of `slow` for 30 s"):
        rack.n1.run(command())
    rack.wait(1)
    assert [call.cancelled for call in rack.n2.host.exchange._calls.values()] == [False]


@pytest.mark.parametrize("is_host", [False, True])
def test_an_operation_that_planned_work_interrupts_says_so(
    rack: Rack, monkeypatch: pytest.MonkeyPatch, is_host: bool
) -> None:
    """A host that shuts down ends the QEMUs of a copy first, which looks like a broken storage."""

    async def fail(*_: object) -> None:
        raise Failed("Input/output error")

    monkeypatch.setattr(operations, "_run", fail)
    rack.n2.jobs, rack.n2.host.is_stopping = "7 clusterd-guests.service stop waiting" * is_host, not is_host
    with pytest.raises(Failed, match="^n2 is shutting down: " if is_host else "^n2: ") as caught:
        rack.n1.run(ask(rack))
    assert "run the command again" in caught.value.hint


def test_a_clone_that_fails_names_the_log_of_its_original(rack: Rack) -> None:
    async def clone() -> None:
        async with rack.n1.host.occupy(100, "original"), rack.n1.host.occupy(200, "clone"):
            raise QemuGone("QEMU has ended")

    rack.n1.paths.log(100).touch()
    with pytest.raises(QemuGone) as caught:
        rack.n1.run(clone())
    assert caught.value.hint.endswith("100.log on n1")

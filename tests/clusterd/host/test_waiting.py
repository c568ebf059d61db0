"""Polling until a deadline."""

import asyncio
import time

import pytest

from clusterd.host.waiting import wait_until, wait_until_async


@pytest.mark.parametrize("blocking", [True, False])
@pytest.mark.parametrize(
    ("timeout", "result", "pauses"),
    [
        (0, "", []),
        (1.5, "", [1, 0.5]),
        (2.5, "ready", [1, 1, 0.5]),
        (9, "ready", [1, 1, 1]),
        (None, "ready", [1, 1, 1]),
    ],
)
def test_the_last_check_is_made_at_the_deadline(
    monkeypatch: pytest.MonkeyPatch, blocking: bool, timeout: float | None, result: str, pauses: list[float]
) -> None:
    slept: list[float] = []

    async def sleep(seconds: float) -> None:
        slept.append(seconds)

    monkeypatch.setattr(time, "monotonic", lambda: sum(slept))
    monkeypatch.setattr(time, "sleep", slept.append)
    monkeypatch.setattr(asyncio, "sleep", sleep)
    arguments = (lambda: "ready" if sum(slept) >= 2.5 else ""), timeout, 1.0
    assert (wait_until(*arguments) if blocking else asyncio.run(wait_until_async(*arguments))) == result
    assert slept == pauses

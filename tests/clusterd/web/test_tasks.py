"""The web service queues its tasks, and reports them to the daemon."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator, Callable
from pathlib import Path

import pytest

from clusterd.client import AsyncClient, LimitExceeded
from clusterd.server.handlers import tasks
from clusterd.web import commands as web_commands
from clusterd.web import task_reports
from clusterd.web.commands import MAX_LONG, MAX_QUEUED_LONG, MAX_TASKS, Caller, Commands
from clusterd.web.worker.messages import Order
from tests.clusterd.conftest import ServedNode
from tests.clusterd.web.browser import FakeUsers
from tests.clusterd.web.test_commands import ANNA, ORDER, Endless, ignore
from tests.harness.waiting import wait_until_async

ADMIN = Caller("admin", "admin:secret", "10.0.0.9", 1, "n1")


@pytest.fixture
def node(serve: Callable[..., ServedNode]) -> ServedNode:
    return serve(users=FakeUsers())


@pytest.fixture
async def service(node: ServedNode) -> AsyncIterator[AsyncClient]:
    async with AsyncClient(node.path) as client:
        yield client


def use_worker(monkeypatch: pytest.MonkeyPatch, script: str) -> None:
    monkeypatch.setattr(web_commands, "module_command", lambda _: ["/bin/sh", "-c", script])


async def finish(commands: Commands, caller: Caller = ADMIN) -> None:
    await asyncio.gather(*commands.running_in(caller.credential))
    await commands.reports.flush()


async def test_the_queue_is_bounded_and_long_tasks_leave_room_for_others() -> None:
    commands = Endless()
    for _ in range(MAX_QUEUED_LONG):
        await commands.start(ANNA, ORDER, "", is_long=True)
    with pytest.raises(LimitExceeded):
        await commands.start(ANNA, ORDER, "", is_long=True)

    urgent = await commands.start(ADMIN, ORDER, "")
    await wait_until_async(lambda: urgent.state == "running")
    assert commands.running == ["anna"] * MAX_LONG + ["admin"]

    for _ in range(MAX_TASKS - MAX_QUEUED_LONG - 1):
        queued = await commands.start(ADMIN, ORDER, "")
    with pytest.raises(LimitExceeded):
        await commands.start(ADMIN, ORDER, "")
    await commands.close()
    assert (queued.state, queued.started) == ("failed", None)


async def test_ten_tasks_at_once_are_queued(service: AsyncClient, monkeypatch: pytest.MonkeyPatch) -> None:
    use_worker(monkeypatch, """echo '{"result": {}}'""")
    commands = Commands(service, ignore)
    await asyncio.gather(*(commands.start(ADMIN, ORDER, "") for _ in range(10)))
    await finish(commands)
    assert [task["state"] for task in (await service.tasks())["tasks"]] == ["succeeded"] * 10


async def test_only_a_long_task_has_no_time_limit(service: AsyncClient, monkeypatch: pytest.MonkeyPatch) -> None:
    use_worker(monkeypatch, "exec sleep 0.2")
    monkeypatch.setattr(web_commands, "TIMEOUT", 0.0)
    monkeypatch.setattr(web_commands, "LAST_SECONDS", 0.0)
    commands = Commands(service, ignore)
    started = [await commands.start(ADMIN, ORDER, "", is_long=is_long) for is_long in (True, False)]
    await finish(commands)
    assert [task.state for task in started] == ["succeeded", "unknown"]


async def test_a_quiet_task_is_reported_again_and_again(service: AsyncClient, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(task_reports, "_REPEAT_INTERVAL", -1.0)
    monkeypatch.setattr(web_commands, "LAST_SECONDS", 0.0)
    use_worker(monkeypatch, "exec sleep 60")
    commands = Commands(service, ignore)
    started = await commands.start(ADMIN, ORDER, "")
    await commands.reports.flush()
    with monkeypatch.context() as silent:
        silent.setattr(tasks, "MAX_SILENCE", -1.0)
        assert (await service.task(started.id))["state"] == "unknown"
    await commands.reports.flush()
    assert (await service.task(started.id))["state"] == "running"
    await commands.close()


async def test_a_refused_report_does_not_hide_other_tasks(
    service: AsyncClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    use_worker(monkeypatch, """echo '{"result": {"size": 100000000000000000000}}'""")
    commands = Commands(service, ignore)
    await commands.start(ADMIN, ORDER, "")
    await finish(commands)

    use_worker(monkeypatch, """echo '{"result": {}}'""")
    later = await commands.start(ADMIN, ORDER, "")
    await finish(commands)
    assert (await service.task(later.id))["state"] == "succeeded"


async def test_a_killed_worker_has_an_unknown_outcome(service: AsyncClient, monkeypatch: pytest.MonkeyPatch) -> None:
    use_worker(monkeypatch, "kill -KILL $$")
    commands = Commands(service, ignore)
    started = await commands.start(ADMIN, ORDER, "")
    await finish(commands)
    task = await service.task(started.id)
    assert task["state"] == "unknown" and task["error"] and task["error"]["code"] == "OUTCOME_UNKNOWN"


async def test_a_traceback_stays_in_the_log(service: AsyncClient, monkeypatch: pytest.MonkeyPatch) -> None:
    use_worker(monkeypatch, "echo 'ValueError: a secret'; exit 1")
    commands = Commands(service, ignore)
    started = await commands.start(ADMIN, ORDER, "")
    await finish(commands)
    assert "a secret" in repr((await service.task(started.id))["log"])
    assert "a secret" not in repr(await service.tasks())


async def test_progress_does_not_fill_the_log_and_a_new_daemon_gets_all_of_it(
    node: ServedNode, service: AsyncClient, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    steps = [{"kind": "ok", "text": f"step {number} " + "x" * 80} for number in range(500)]
    messages = [*[{"progress": "x" * 200}] * 500, *steps, {"result": {"id": 7}}, {"guest": 7}]
    (tmp_path / "output").write_text("".join(json.dumps(message) + "\n" for message in messages))
    use_worker(monkeypatch, f"cat {tmp_path}/output")
    commands = Commands(service, ignore)
    started = await commands.start(ADMIN, ORDER, "")
    await finish(commands)

    node.backend.forget_tasks()
    await service.close()
    await commands.reports.flush()
    task = await service.task(started.id)
    assert (task["state"], task["guest"], task["result"], task["log"]) == ("succeeded", 7, {"id": 7}, steps)


@pytest.mark.slow
async def test_a_task_checks_its_credential_when_it_starts(node: ServedNode, service: AsyncClient) -> None:
    commands = Commands(service, ignore)
    removed = Caller("bernd", "bernd:secret", "10.0.0.9", 1, "n1")
    started = await commands.start(removed, Order("fs mkdir", {"PATH": "a"}), "")
    await finish(commands, removed)
    assert (started.state, started.describe()["error"]["code"], node.backend.revision) == ("failed", "DENIED", 0)

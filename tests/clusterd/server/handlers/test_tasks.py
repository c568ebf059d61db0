"""Every node knows the state of every task, and no task stays "running" when nothing watches it."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from cfs.errors import NoSuchEntry
from cfs.node_status.values import MAX_VALUE
from clusterd.auth.credentials import Authority, Peer, WebUser
from clusterd.control.requests.tasks import ReportTask
from clusterd.server.handlers import tasks
from clusterd.server.handlers.tasks import TaskTable
from tests.clusterd.fake import FakeClient
from tests.harness.waiting import wait_until_async
from transport.errors import BadArgument, QueueFull

ID = "1-" + "a" * 12
ROOT = Peer(1, 0, 0)
LINES = [{"kind": "ok", "text": "started"}]


class TwoNodes:
    """The tables of n1 and n2, and the connection of n1's web service."""

    def __init__(self) -> None:
        self.values: dict[str, bytes] = {}
        self.online = {"n1", "n2"}
        self.web: Any = FakeClient()
        self.n1 = self.start("n1")
        self.n2 = self.start("n2")

    def start(self, own: str) -> TaskTable:
        def list_nodes() -> Any:
            names = enumerate(("n1", "n2"), 1)
            return [{"id": i, "name": name, "online": name in self.online, "local": name == own} for i, name in names]

        def read(name: str) -> bytes:
            if name not in self.values:
                raise NoSuchEntry(name)
            return self.values[name]

        self.values.pop(own, None)
        return TaskTable(Authority(uid=0), list_nodes, read, lambda data: self.values.update({own: data}))

    def report(self, state: str, ident: str = ID, **fields: Any) -> None:
        usual = {"user": "anna@pve", "command": "clusterctl guest start 100", "guest": 100, "created": 5.0}
        empty = {"started": None, "ended": None, "error": None}
        self.n1.store(ReportTask(id=ident, state=state, **usual | empty | fields), self.web)


@pytest.fixture
def two() -> TwoNodes:
    return TwoNodes()


async def test_state_and_error_are_everywhere_but_the_log_stays_on_its_node(two: TwoNodes) -> None:
    error = {"code": "CONFLICT", "message": "it is busy", "hint": ""}
    two.report("failed", error=error, lines=LINES, result='{"id": 100}')
    here = await two.n1.get(ID, 0, ROOT)
    there = await two.n2.get(ID, 0, ROOT)
    assert (here["log"], here["result"]) == (LINES, {"id": 100})
    assert there == {**here, "log": None, "result": None} and there["error"] == error
    assert [task["id"] for task in two.n2.list_tasks(50, 100)["tasks"]] == [ID]
    assert two.n2.list_tasks(50, 101) == {"tasks": []}


@pytest.mark.parametrize(
    ("user", "may_read"),
    [
        (WebUser("anna", "viewer"), True),
        (WebUser("bernd", "admin"), True),
        (WebUser("bernd", "viewer"), False),
        (WebUser("anna", "viewer", is_token=True), False),
        (None, False),
    ],
)
async def test_only_the_owner_and_administrators_read_a_log(
    two: TwoNodes, user: WebUser | None, may_read: bool
) -> None:
    two.report("running", lines=LINES, progress="copying", result='{"id": 100}')
    task = await two.n1.get(ID, 0, Peer(1, 700, 700, user=user))
    assert [task[name] is not None for name in ("log", "result", "progress")] == [may_read] * 3


async def test_the_task_of_a_lost_web_service_has_an_unknown_outcome(two: TwoNodes) -> None:
    two.report("running")
    two.report("succeeded", "1-" + "b" * 12)
    two.web.connected = False

    def read_states() -> list[str]:
        return [task["state"] for task in two.n2.list_tasks(50, None)["tasks"]]

    await wait_until_async(lambda: read_states() == ["unknown", "succeeded"])  # although nobody asks n1


async def test_a_web_service_that_hangs_leaves_an_unknown_outcome_until_it_reports_again(
    two: TwoNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    two.report("running")
    monkeypatch.setattr(tasks, "MAX_SILENCE", -1.0)
    assert (await two.n1.get(ID, 0, ROOT))["state"] == "unknown"
    two.report("succeeded")
    assert (await two.n2.get(ID, 0, ROOT))["state"] == "succeeded"


async def test_the_task_of_a_lost_node_has_an_unknown_outcome(two: TwoNodes, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tasks, "_PROPAGATION", 0.0)
    two.report("running")
    two.online.remove("n1")
    assert (await two.n2.get(ID, 30, ROOT))["error"]["code"] == "OUTCOME_UNKNOWN"

    two.start("n1")
    two.online.add("n1")
    assert (await two.n2.get(ID, 30, ROOT))["state"] == "unknown"


async def test_a_request_waits_for_a_new_task_and_for_its_end(two: TwoNodes) -> None:
    waiting = asyncio.create_task(two.n2.get(ID, 30, ROOT))
    for state in ("queued", "running", "succeeded"):
        await asyncio.sleep(0.01)
        assert not waiting.done()
        two.report(state)
        two.n2.on_change()
    assert (await waiting)["state"] == "succeeded"


async def test_memory_is_bounded_and_no_running_task_is_forgotten(two: TwoNodes) -> None:
    long = "\U0001f600" * 1000
    error = dict.fromkeys(("code", "message", "hint"), long)
    for number in range(tasks.MAX_ACTIVE):
        two.report("running", f"1-{number:012x}", user=long, command=long, error=error)
    with pytest.raises(QueueFull):
        two.report("running")
    for number in range(100, 140):
        two.report("failed", f"1-{number:012x}", command=long, error=error, lines=[{"kind": "ok", "text": long}] * 200)

    assert len(two.values["n1"]) <= MAX_VALUE
    listed = two.n2.list_tasks(1000, None)["tasks"]
    assert sum(task["state"] == "running" for task in listed) == tasks.MAX_ACTIVE
    log = (await two.n1.get(f"1-{139:012x}", 0, ROOT))["log"]
    assert log and sum(len(line["text"]) for line in log) <= tasks.MAX_LOG


async def test_a_repeated_report_doubles_no_line(two: TwoNodes) -> None:
    two.report("running", lines=LINES)
    two.report("running", lines=LINES * 2)
    assert (await two.n1.get(ID, 0, ROOT))["log"] == LINES * 2


@pytest.mark.parametrize("result", ["[]", "{", '{"a": 1' + "0" * 30 + "}", "[" * 20_000], ids=len)
def test_a_result_that_could_not_be_sent_is_refused(two: TwoNodes, result: str) -> None:
    with pytest.raises(BadArgument):
        two.report("succeeded", result=result)

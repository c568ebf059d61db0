"""A question to all members is answered only by their valid answers to that very question."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Mapping
from typing import Any

from cfs.node_status.service import ValueChanged
from clusterd.server.admission.member_query import MemberQuery, StatusValues
from tests.harness.waiting import PATIENCE, wait_until_async
from transport.core import SilentLog


class Members:
    """Node 1 of three, which answers every question with its number. The test speaks for the others."""

    def __init__(self) -> None:
        self.values: dict[tuple[int, str], bytes] = {}
        values = StatusValues(
            asyncio.get_running_loop(),
            1,
            lambda: {1: "n1", 2: "n2", 3: "n3"},
            lambda key, data: self.publish(1, key, data),
            lambda node, key: self.values[node, key],
            SilentLog(),
        )
        self.query = MemberQuery(values, "question", "answer", self._respond, lambda answer: float(answer["number"]))

    async def _respond(self, question: Mapping[str, Any]) -> dict[str, Any]:
        return {"number": 1}

    def publish(self, node: int, key: str, data: bytes) -> None:
        self.values[node, key] = data
        self.query.on_value_changed(ValueChanged(node, key))

    async def answer(self, node: int, key: str = "answer", **fields: Any) -> None:
        """Answer the current question."""
        question = json.loads(await wait_until_async(lambda: self.values.get((1, "question"))))
        self.publish(node, key, json.dumps({"id": question["id"], "number": node, **fields}).encode())
        await asyncio.sleep(0)


async def test_a_question_stays_open_until_every_member_has_answered_it():
    """Answers to other questions, other status values and invalid answers do not count."""
    members = Members()
    asking = asyncio.create_task(members.query.ask({}, PATIENCE))
    await members.answer(2)
    await members.answer(3, id="an earlier question", number=7)
    await members.answer(3, "another value", number=7)
    await members.answer(3, number="seven")
    await members.answer(3)
    assert await asking == {1: 1, 2: 2, 3: 3}
    assert members.values[1, "question"] == b"" and (1, "answer") not in members.values


async def test_concurrent_questions_do_not_share_answers():
    members = Members()
    first, second = (asyncio.create_task(members.query.ask({}, patience)) for patience in (PATIENCE, 0.0))
    await members.answer(2)
    await members.answer(3)
    assert (await first, await second) == ({1: 1, 2: 2, 3: 3}, {1: 1})

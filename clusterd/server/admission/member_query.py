"""Sends a query to all members and collects their answers.

The query is published as a status value, which all nodes receive. Each member answers with a status value of its own.
Both contain JSON objects, whose `id` field matches an answer to its query.
"""

from __future__ import annotations

import asyncio
import json
import os
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from typing import Any, Generic, TypeVar

from cfs.node_status.service import ValueChanged
from transport.core import Log
from transport.errors import ClusterError
from transport.ids import NodeId

Answer = TypeVar("Answer")
INVALID = (ValueError, TypeError, KeyError, OverflowError, RecursionError)
"""The errors of messages that this version does not understand. They may be from a newer one."""


@dataclass(frozen=True, slots=True)
class StatusValues:
    """A node's access to the status values of all nodes.

    me:        this node.
    names:     returns the members, as id -> name.
    set_value: sets a status value for this node.
    get_value: returns a status value of any node.
    """

    loop: asyncio.AbstractEventLoop
    me: NodeId
    names: Callable[[], dict[NodeId, str]]
    set_value: Callable[[str, bytes], None]
    get_value: Callable[[NodeId, str], bytes]
    log: Log


class MemberQuery(Generic[Answer]):
    """Sends one kind of question to all members, and answers the same kind of question from other members.

    key:        the name of the status value that carries the question.
    answer_key: the name of the status value that carries the answer.
    respond:    answers a question on this node. Raises one of the errors in INVALID if the question is invalid.
    read:       parses an answer. Raises one of the errors in INVALID if the answer is invalid.
    """

    def __init__(
        self,
        values: StatusValues,
        key: str,
        answer_key: str,
        respond: Callable[[Mapping[str, Any]], Awaitable[dict[str, Any]]],
        read: Callable[[Mapping[str, Any]], Answer],
    ) -> None:
        self._values = values
        self._key = key
        self._answer_key = answer_key
        self._respond = respond
        self._read = read
        self._asked = ""
        self._answers: dict[NodeId, Answer] = {}
        self._news = asyncio.Event()
        self._one = asyncio.Lock()
        self._tasks: set[asyncio.Task[None]] = set()

    async def ask(self, question: dict[str, Any], timeout: float) -> dict[NodeId, Answer]:
        """Send a question to all members, and return their answers, including this node's.

        timeout: seconds to wait for the other members once this node has answered. Members that have not answered by
                 then are omitted. They may have left.
        Errors that `respond` raises on this node are passed on.
        """
        async with self._one:
            members = self._values.names()
            self._asked, self._answers = os.urandom(8).hex(), {}
            self._news.clear()
            self._values.set_value(self._key, json.dumps({"id": self._asked, **question}).encode())
            try:
                self._answers[self._values.me] = self._read(await self._respond(question))
                async with asyncio.timeout(timeout):
                    while members.keys() - self._answers.keys():
                        await self._news.wait()
                        self._news.clear()
            except TimeoutError:
                missing = ", ".join(name for node, name in sorted(members.items()) if node not in self._answers)
                self._values.log.info(f"{self._key}: no answer from {missing}")
            finally:
                self._asked = ""
                self._values.set_value(self._key, b"")
            return dict(sorted(self._answers.items()))

    def on_value_changed(self, event: ValueChanged) -> None:
        """Handle another member's question, or its answer to this node's question."""
        if event.node == self._values.me or event.key not in (self._key, self._answer_key):
            return
        try:
            message: Any = json.loads(self._values.get_value(event.node, event.key) or b"null")
            if message is None:
                return
            if event.key == self._key:
                task = self._values.loop.create_task(self._answer(str(message["id"]), message))
                self._tasks.add(task)
                task.add_done_callback(self._tasks.discard)
            elif message["id"] == self._asked:
                self._answers[event.node] = self._read(message)
                self._news.set()
        except INVALID:
            return

    async def _answer(self, ident: str, question: Mapping[str, Any]) -> None:
        try:
            answer = await self._respond(question)
            self._values.set_value(self._answer_key, json.dumps({"id": ident, **answer}).encode())
        except INVALID:
            return
        except ClusterError as error:  # the other member continues without this answer
            self._values.log.debug(f"{self._key}: cannot answer: {error}")

"""Begins a shutdown of the whole cluster, and reports its progress to local clients."""

from __future__ import annotations

from collections.abc import Callable
from typing import get_args

from clusterd.control.responses.shutdown import ShutdownState, Stage
from clusterd.server.handlers.context import HandlerContext
from transport.io.alarm import clock

_STAGES: tuple[Stage, ...] = get_args(Stage)


class ClusterShutdown:
    """The handlers of `shutdown` and `shutdown_watch`."""

    def __init__(self, context: HandlerContext) -> None:
        self._context = context
        self.watchers: list[Callable[[ShutdownState], None]] = []

    def begin(self, seconds: float) -> ShutdownState:
        """Begin a shutdown that ends within `seconds`, or take part in the one in progress."""
        self._context.require_staying()
        self._context.driver.call_core(self._context.node.shut_down, seconds)
        return self.state()

    def on_progress(self) -> None:
        state = self.state()
        for push in list(self.watchers):
            push(state)

    def state(self) -> ShutdownState:
        shutdown, config = self._context.node.shutdown, self._context.node.active_config.config
        return {
            "stage": _STAGES[shutdown.stage],
            "turn": shutdown.turn,
            "late": shutdown.is_late,
            "left_s": round(max(0.0, shutdown.deadline - clock()), 3) if shutdown.is_active else None,
            "nodes": [
                {"id": node, "name": config.name_of(node), "stage": _STAGES[shutdown.stage_of(node)]}
                for node in sorted(config.transport.nodes)
            ],
        }

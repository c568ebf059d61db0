"""Defines the responses about a shutdown of the whole cluster."""

from __future__ import annotations

from typing import Literal

from typing_extensions import TypedDict

Stage = Literal["running", "guests", "idle", "closed", "off"]
"""The progress of a node (clusterd/node/shutdown.py). `running`: it takes no part in a shutdown, or was not heard."""


class NodeStage(TypedDict):
    id: int
    name: str
    stage: Stage


class ShutdownState(TypedDict):
    """This node's part in a shutdown.

    turn:   guests with at least this rank may be shut down now.
    late:   True if the guests that are still running must be stopped by force.
    left_s: seconds until this host powers off at the latest; None unless a shutdown is in progress.
    nodes:  the last stage that each configured node has reported.
    """

    stage: Stage
    turn: int
    late: bool
    left_s: float | None
    nodes: list[NodeStage]

"""Defines the response types for `clusterctl recover`: all reachable copies of the tree, and the steps carried out."""

from __future__ import annotations

from typing import Literal, NotRequired

from typing_extensions import TypedDict


class Copy(TypedDict):
    """One member's copy of the tree.

    reliable:   false if another member's copy has to replace this one.
    same:       whether the tree is identical to this node's.
    last_write: Unix time of the last write, by the writer's clock. None if the copy has writes that this node lacks.
    unsettled:  number of writes from before a restart that follow the copy's revision in the log. They become valid if
                this copy is chosen. None if unknown.
    partial:    whether the copy is damaged so badly that its tree lacks files.
    """

    id: int
    name: str
    reliable: bool
    same: bool
    revision: int
    last_write: float | None
    unsettled: int | None
    log_index: int
    epoch: str
    era: int
    partial: NotRequired[bool]


class Missing(TypedDict):
    """A configured node that is not a member.

    holds_data: whether the node may have a copy of the tree.
    answers:    whether the node is currently reachable on the network.
    last_heard: Unix time when the node was last reachable; None if it has not been reachable since this daemon started.
                Meaningful only if `answers` is false.
    ahead:      whether the node is known to have stored writes that this node lacks.
    """

    id: int
    name: str
    holds_data: bool
    answers: bool
    last_heard: float | None
    ahead: bool


class Recovery(TypedDict):
    """The state of a cluster without a majority, as far as this node knows.

    needed:      true if no majority is present, if no majority holds the tree, or if two histories conflict.
    alarm:       whether two histories conflict.
    reason:      why the store refuses writes; None if it accepts them.
    removed:     nodes that are no longer configured but still count toward the tree's majority until a recovery.
    gone:        nodes that held the tree but are missing, have been removed, or no longer hold it.
    arbiter:     connected: it will record the recovery. lost: it cannot, and will be removed. None: not set up.
    removes_arbiter: whether the arbiter will be removed: it is lost, or its votes prevent the removal of the nodes.
    may_be_lost: whether the nodes in `gone` may have acknowledged writes that no other node has.
    refused:     why this node's copy currently cannot be chosen; None if it can.
    loss:        what this node's copy may lack because it is damaged; None if it is not.
    """

    time: float
    cluster: str
    config_version: int
    node_id: int
    node_name: str
    members: list[int]
    quorate: bool
    needed: bool
    alarm: bool
    reason: str | None
    revision: int
    era: int
    copies: list[Copy]
    missing: list[Missing]
    removed: list[int]
    gone: list[int]
    may_be_lost: bool
    arbiter: NotRequired[Literal["connected", "lost"] | None]
    removes_arbiter: NotRequired[bool]
    refused: str | None
    loss: NotRequired[str | None]


class Step(TypedDict):
    what: Literal["expected", "arbiter", "store", "nodes"]
    text: str


class Recovered(TypedDict):
    """The result of a recovery.

    done:      completed steps, in order.
    loss:      what the recovered copy may lack because it was damaged; None if it was not.
    remaining: steps that failed, with the reason, and steps that were not attempted.
    """

    done: list[Step]
    remaining: list[Step]
    era: int
    members: list[int]
    config_version: int
    loss: NotRequired[str | None]

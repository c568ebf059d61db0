"""Defines the response types for `clusterctl recover`: all reachable copies of the tree, and the steps carried out."""

from __future__ import annotations

from typing import Literal

from typing_extensions import TypedDict


class Copy(TypedDict):
    """One member's copy of /etc/pve.

    reliable:   False if this copy must be replaced with another member's.
    same:       whether the copy is identical to this node's copy.
    last_write: Unix time of the last write, by the writer's clock. None if the copy has writes that this node lacks.
    unsettled:  the number of logged writes beyond the copy's revision, left over from before a restart. They take
                effect if this copy is chosen. None if unknown.
    partial:    whether the copy is so badly damaged that files are missing.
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
    partial: bool


class Missing(TypedDict):
    """A configured node that is not a member.

    holds_data: whether the node may have a copy of /etc/pve.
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

    needed:      whether a recovery is needed: no majority is present, no majority has the files, or two histories
                 conflict.
    alarm:       whether two histories of /etc/pve conflict.
    reason:      why the store refuses writes; None if it accepts them.
    removed:     nodes that are no longer configured, but count toward the data majority until the next recovery.
    gone:        nodes that used to store the files but are now missing, removed, or without their copy.
    arbiter:     `connected` if the arbiter will record the recovery. `lost` if it cannot, in which case it will be
                 removed. None if no arbiter is set up.
    removes_arbiter: whether the recovery will remove the arbiter, because it is lost or its votes block node removal.
    may_be_lost: whether the nodes in `gone` may have acknowledged writes that no other node has.
    refused:     why this node's copy currently cannot be chosen; None if it can.
    loss:        what may be missing from this node's copy because of damage; None if the copy is intact.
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
    arbiter: Literal["connected", "lost"] | None
    removes_arbiter: bool
    refused: str | None
    loss: str | None


class Step(TypedDict):
    what: Literal["expected", "arbiter", "store", "nodes"]
    text: str


class Recovered(TypedDict):
    """The result of a recovery.

    done:      the completed steps, in order.
    loss:      what may be missing from the recovered copy because of damage; None if the copy was intact.
    remaining: the steps that failed, each with its reason, and the steps that were not attempted.
    """

    done: list[Step]
    remaining: list[Step]
    era: int
    members: list[int]
    config_version: int
    loss: str | None

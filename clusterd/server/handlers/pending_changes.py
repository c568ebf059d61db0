"""Proposes cluster changes for local clients, and answers when the members have agreed.

A client stops waiting for a change after CHANGE_DEADLINE, or when this node starts leaving the cluster.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import TypedDict

from clusterd.control.errors import ConfigRefused
from clusterd.control.responses.cluster import Confirmed
from clusterd.node.node import Node
from clusterd.reconfig.agreement import ChangeConcluded
from clusterd.reconfig.events import TrialEnded
from transport.errors import NoQuorum, OutcomeUnknown, Refused
from transport.io.waiters import Waiters

CHANGE_DEADLINE = 15.0
"""Maximum number of seconds that a client waits for a change's outcome."""
_NOT_SAVED = (
    "the change is active on all members, but this node cannot save it and is retrying every second (see its log). "
    "It may be lost if all members lose power now"
)


class TrialFields(TypedDict):
    """The fields of `Reloaded` that describe an unconfirmed change."""

    confirm_s: float | None
    confirm_why: str | None
    warnings: list[str]


NO_TRIAL: TrialFields = {"confirm_s": None, "confirm_why": None, "warnings": []}


class PendingChanges:
    """Tracks the cluster changes that local clients are waiting for. The daemon passes the node's events to `on_*`."""

    def __init__(self, loop: asyncio.AbstractEventLoop, node: Node) -> None:
        self._node = node
        self._changes: Waiters[bytes, ChangeConcluded] = Waiters(loop)
        self._expected: Waiters[int, None] = Waiters(loop)
        self._trials: Waiters[None, TrialEnded] = Waiters(loop)

    async def run(self, propose: Callable[[], bytes]) -> None:
        """Propose a configuration or key change, and wait for its outcome.

        propose: a function that proposes the change and returns its id.
        Raises NoQuorum without quorum, and OutcomeUnknown if the outcome cannot be determined in time.
        Raises ConfigRefused if the change is refused. That error contains every member's reasons.
        """
        try:
            change_id = propose()
        except (NoQuorum, ConfigRefused):
            raise
        except Refused as error:
            raise ConfigRefused(str(error), (str(error),)) from None
        try:
            concluded = await self._changes.wait(change_id, timeout=CHANGE_DEADLINE)
        except TimeoutError:
            text = "the change has been sent to all members, but its outcome is not known yet"
            raise OutcomeUnknown(f"{text}: run `clusterctl status` before retrying") from None
        if concluded.unknown:
            raise OutcomeUnknown("; ".join(concluded.reasons) + ": run `clusterctl status` before retrying")
        if concluded.reasons:
            raise ConfigRefused(concluded.reasons[0], concluded.reasons)

    def on_concluded(self, event: ChangeConcluded, saved: bool) -> None:
        """Answer the client that is waiting for this change.

        saved: whether this node has saved the change. If not, the response warns that a power failure could undo it.
        """
        if saved or event.reasons:
            self._changes.resolve(event.change_id, event)
        else:
            self._changes.fail(event.change_id, OutcomeUnknown(_NOT_SAVED))

    async def change_expected(self, votes: int, present: int, propose: Callable[[], object]) -> None:
        """Change the number of expected votes to `votes`, and wait until the quorum calculation uses it.

        present: the current number of expected votes.
        Raises OutcomeUnknown, and any error that `propose` raises.
        """
        if present == votes:
            propose()
            return
        try:
            await self._expected.wait(votes, propose, CHANGE_DEADLINE)
        except TimeoutError:
            text = "the new expected votes have been sent but are not active yet: run `clusterctl quorum`"
            raise OutcomeUnknown(text) from None

    def on_expected(self, votes: int) -> None:
        """Answer the clients that are waiting for this number of expected votes to take effect."""
        self._expected.resolve(votes, None)

    def new_trial(self) -> TrialFields:
        """Return the response fields that indicate whether the latest configuration change still needs confirmation."""
        coordinator = self._node.trial_coordinator
        if coordinator.trial.is_open:
            return {"confirm_s": float(coordinator.trial.record.window), "confirm_why": None, "warnings": []}
        return {"confirm_s": None, "confirm_why": coordinator.no_trial_reason or None, "warnings": []}

    async def trial_end(self) -> Confirmed:
        """Wait until the unconfirmed change, if any, is kept or rolled back."""
        ended = (
            await self._trials.wait(None)
            if self._node.trial_coordinator.trial.is_open
            else self._node.trial_coordinator.last
        )
        version = self._node.active_config.config.config_version
        rolled_back = ended is not None and not ended.kept and ended.now == version
        reasons = list(ended.reasons) if ended is not None and rolled_back else []
        return {"config_version": version, "confirmed": not rolled_back, "reasons": reasons}

    def on_trial_ended(self, event: TrialEnded) -> None:
        self._trials.resolve(None, event)

    def abort(self, error: Exception) -> None:
        """Fail all waiting calls with this error, because this node will not receive their outcomes."""
        self._changes.fail_all(error)
        self._expected.fail_all(error)
        self._trials.fail_all(error)

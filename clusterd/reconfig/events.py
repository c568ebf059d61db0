"""Defines the events that report configuration and key changes to the daemon."""

from __future__ import annotations

from dataclasses import dataclass

from clusterd.reconfig.active_config import ConfigApplied, KeysChanged, SelfRemoved
from clusterd.reconfig.agreement import ChangeConcluded
from clusterd.records.removed_nodes import RemovalsChanged
from transport.events import Persist


@dataclass(frozen=True, slots=True)
class TrialStarted:
    """Reports that a new configuration is on trial. It is kept if all members confirm it within `window` seconds."""

    version: int
    window: int


@dataclass(frozen=True, slots=True)
class TrialEnded:
    """Reports the end of a configuration's trial (trial.py).

    kept:    True if all members have confirmed `version`. Then `reasons`, `now`, `back`, `before` and `seconds` are
             unset.
    now:     the version that is active instead of `version`.
    back:    True if the change was rolled back to the text of version `before`.
    reasons: why the change was not confirmed.
    seconds: how long the trial took.
    changed: the settings that `version` changed; unknown after a restart during the trial.
    date:    when the trial ended, in seconds since 1970.
    """

    version: int
    kept: bool
    reasons: tuple[str, ...] = ()
    now: int = 0
    back: bool = False
    before: int = 0
    seconds: int = 0
    changed: tuple[str, ...] = ()
    date: int = 0


@dataclass(frozen=True, slots=True)
class AddressesChanged:
    """A request to rebind the sockets, because the addresses have changed."""


ReconfigEvent = (
    Persist
    | ChangeConcluded
    | ConfigApplied
    | KeysChanged
    | SelfRemoved
    | RemovalsChanged
    | TrialStarted
    | TrialEnded
    | AddressesChanged
)

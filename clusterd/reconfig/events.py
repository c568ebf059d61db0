"""Defines the events that report configuration and key changes to the daemon."""

from __future__ import annotations

from dataclasses import dataclass

from clusterd.reconfig.active_config import ConfigApplied, KeysChanged, SelfRemoved
from clusterd.reconfig.agreement import ChangeConcluded
from clusterd.records.removed_nodes import RemovalsChanged
from transport.events import Persist


@dataclass(frozen=True, slots=True)
class TrialStarted:
    """Reports that the trial period of a new configuration has started.

    The configuration is kept if all members confirm it within `window` seconds.
    """

    version: int
    window: int


@dataclass(frozen=True, slots=True)
class TrialEnded:
    """Reports whether configuration `version` was kept at the end of its trial period (trial.py).

    kept:    True if all members have confirmed the configuration. The fields `reasons`, `now`, `back`, `before` and
             `seconds` are set only if `kept` is False.
    now:     the version that has replaced `version`.
    back:    True if the configuration was rolled back to the content of version `before`.
    reasons: why the change was not confirmed.
    seconds: how long the trial took.
    changed: the settings that `version` changed; unknown if this node restarted during the trial.
    date:    the Unix time at which the trial ended.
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

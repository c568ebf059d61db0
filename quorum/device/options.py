"""Holds the settings of the quorum device: the keys below quorum.device in corosync.conf."""

from __future__ import annotations

from dataclasses import dataclass, field

from quorum.device.types import DEFAULT_PORT, Algorithm, TieBreaker


@dataclass(frozen=True, slots=True, kw_only=True)
class HeuristicsOptions:
    """The settings for the heuristics: commands that check this node's health. Times are in seconds.

    mode:         "off", "sync" (run only on membership changes) or "on" (also run periodically).
    timeout:      the maximum duration of a periodic run.
    sync_timeout: the maximum duration of a run during a membership change.
    interval:     the time between two periodic runs.
    commands:     (name, command line) pairs. A run passes if all commands exit with status 0 before the timeout.
    """

    mode: str = "off"
    timeout: float = 5.0
    sync_timeout: float = 15.0
    interval: float = 30.0
    commands: tuple[tuple[str, str], ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class DeviceOptions:
    """The quorum device settings: the arbiter's address, and the rules by which it votes.

    host:                  the arbiter's host name or IP address.
    connect_timeout:       the timeout in seconds for each step of a connection attempt: TCP, PREINIT, TLS and INIT.
    ip_version:            4, 6, or 0 for both.
    keep_active_partition: if True, the partition that already has the vote keeps it in a tie.
    """

    host: str
    port: int = DEFAULT_PORT
    algorithm: Algorithm = Algorithm.FFSPLIT
    tie_breaker: TieBreaker = field(default_factory=TieBreaker)
    connect_timeout: float = 8.0
    ip_version: int = 0
    keep_active_partition: bool = True
    heuristics: HeuristicsOptions = field(default_factory=HeuristicsOptions)

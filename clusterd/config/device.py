"""Converts the section quorum.device to DeviceOptions."""

from __future__ import annotations

import shlex

from clusterd.config.parser import Problem, Section
from clusterd.config.sections import Device, DeviceHeuristics, DeviceNet
from quorum.device.options import DeviceOptions, HeuristicsOptions
from quorum.device.types import ALGORITHM_NAMES, TieBreaker, TieMode

_ALGORITHMS = {name: algorithm for algorithm, name in ALGORITHM_NAMES.items()}
_COMMAND = "exec_"
_MAX_COMMANDS = 32


def device_options(
    device: Device,
    net: DeviceNet,
    heuristics: DeviceHeuristics,
    section: Section,
    nodes: int,
    problems: list[Problem],
    warnings: list[Problem],
) -> DeviceOptions | None:
    """Return the options of the quorum device, or None unless both a device and an arbiter are configured.

    section: the `quorum.device` section.
    nodes:   the number of nodes.
    """
    if not device.model:
        return None
    net_at = section.merged("net")
    if not net.host:
        sentence = "quorum.device: net.host is not set, so only a corosync-qdevice can cast the device's votes"
        warnings.append(Problem(section.line_of("model"), sentence))
        return None
    if not net.tls:
        sentence = "The connection to the arbiter is always encrypted; tls has no effect"
        warnings.append(Problem(net_at.line_of("tls"), sentence))
    if net.algorithm == "2nodelms" and nodes != 2:
        problems.append(Problem(net_at.line_of("algorithm"), f"2nodelms needs exactly two nodes, not {nodes}"))
    votes = nodes - 1 if device.votes is None else device.votes
    if net.algorithm == "ffsplit" and votes > 1:
        sentence = f"With ffsplit, a quorum device should have 1 vote, not {votes}; set quorum.device.votes"
        warnings.append(Problem(section.line_of("votes"), sentence))
    return DeviceOptions(
        host=net.host,
        port=net.port,
        algorithm=_ALGORITHMS[net.algorithm],
        tie_breaker=_tie_breaker(net.tie_breaker),
        connect_timeout=net.connect_timeout / 1000,
        ip_version=net.force_ip_version,
        keep_active_partition=net.keep_active_partition_tie_breaker,
        heuristics=_heuristics(heuristics, section.merged("heuristics"), problems),
    )


def _tie_breaker(word: str) -> TieBreaker:
    return TieBreaker(TieMode.NODE, int(word)) if word.isdecimal() else TieBreaker(TieMode[word.upper()])


def _heuristics(heuristics: DeviceHeuristics, section: Section, problems: list[Problem]) -> HeuristicsOptions:
    commands = {key.name: key for key in section.keys if key.name.startswith(_COMMAND)}
    for key in commands.values():
        try:
            words = shlex.split(key.value)
        except ValueError:
            words = []
        if not words or not words[0].startswith("/"):
            sentence = f"{key.name} must be a command with an absolute path, not {key.value}"
            problems.append(Problem(key.line, sentence))
    if len(commands) > _MAX_COMMANDS:
        problems.append(Problem(section.end, f"{len(commands)} commands are too many (maximum {_MAX_COMMANDS})"))
    return HeuristicsOptions(
        mode=heuristics.mode,
        timeout=heuristics.timeout / 1000,
        sync_timeout=heuristics.sync_timeout / 1000,
        interval=heuristics.interval / 1000,
        commands=tuple((name.removeprefix(_COMMAND), key.value) for name, key in sorted(commands.items())),
    )

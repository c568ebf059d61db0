"""Converts the `quorum` section of corosync.conf to QuorumOptions.

The module `quorum.options` checks which options may be combined. This module adds line numbers to the resulting errors.
"""

from __future__ import annotations

import re

from clusterd.config.parser import Problem, Section
from clusterd.config.sections import Device, QuorumSection
from quorum.device.options import DeviceOptions
from quorum.options import QuorumOptions, check
from transport.ids import NodeId


def quorum_options(
    quorum: QuorumSection,
    section: Section,
    device: Device,
    arbiter: DeviceOptions | None,
    votes: dict[NodeId, int],
    t_excl: float,
    problems: list[Problem],
) -> QuorumOptions | None:
    """Return the quorum options. If they are invalid, append the errors to `problems` and return None.

    arbiter: the arbiter's settings, or None. With an arbiter, wait_for_all is turned off, because the record that the
             arbiter keeps about the cluster serves the same purpose.
    votes:   node id -> votes, for the nodes in the nodelist.
    t_excl:  minimum number of seconds between a node's last answer and its exclusion from the ring.
    """
    before = len(problems)
    breaker = _tie_breaker(quorum, section, problems)
    has_device = bool(device.model)
    if has_device and device.model != "net":
        line = section.merged("device").line_of("model")
        problems.append(Problem(line, f'Unknown quorum device model "{device.model}"; only net is supported'))
    options = QuorumOptions(
        votes=votes,
        expected_votes=quorum.expected_votes or 0,
        two_node=quorum.two_node,
        wait_for_all=False if arbiter else quorum.wait_for_all,
        last_man_standing=quorum.last_man_standing,
        last_man_standing_window=quorum.last_man_standing_window / 1000,
        auto_tie_breaker=breaker,
        allow_downscale=quorum.allow_downscale,
        expected_votes_tracking=quorum.expected_votes_tracking,
        device=has_device,
        device_address=f"{arbiter.host}:{arbiter.port}" if arbiter else "",
        device_votes=device.votes,
        device_timeout=device.timeout / 1000,
        device_sync_timeout=device.sync_timeout / 1000,
        master_wins=device.master_wins,
        t_excl=t_excl,
    )
    problems.extend(Problem(section.line_of(key), sentence) for key, sentence in check(options))
    return options if len(problems) == before else None


def _tie_breaker(quorum: QuorumSection, section: Section, problems: list[Problem]) -> str | tuple[NodeId, ...]:
    text = quorum.auto_tie_breaker_node.strip()
    if not quorum.auto_tie_breaker:
        if text:
            problems.append(
                Problem(section.line_of("auto_tie_breaker_node"), "auto_tie_breaker_node needs auto_tie_breaker: 1")
            )
        return ""
    if text in ("", "lowest", "highest"):
        return text or "lowest"
    if not re.fullmatch(r"[0-9]{1,5}([ ,]+[0-9]{1,5})*", text):
        problems.append(
            Problem(
                section.line_of("auto_tie_breaker_node"),
                f'auto_tie_breaker_node must be lowest, highest or a list of node ids, not "{text}"',
            )
        )
        return ""
    return tuple(int(word) for word in re.split(r"[ ,]+", text))

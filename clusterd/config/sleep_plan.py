"""Plans the changes of corosync.conf by which a node gives up its votes to sleep, and gets them back.

A sleeping node's section has a *mark* (`SleepMark`), which is written in the same change as its first lost vote. So a
rollback or a crash can never separate the two. Each edit is one step that quorum/overlap.py allows, and follows from
the text alone. Whoever continues an interrupted sequence therefore needs no other state.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import NamedTuple

from clusterd.config import amend, device_section
from clusterd.config.change_plan import node_votes
from clusterd.config.draft import ConfigDraft
from transport.errors import BadArgument


class SleepMark(NamedTuple):
    """The record of a sleeping node in the configuration.

    votes: the node's votes while it is awake.
    boot:  the id of the boot in which the node powers off; "" once `node wake` has called that off.
    macs:  the addresses to which wake-on-LAN is sent.
    """

    votes: int
    boot: str
    macs: tuple[str, ...]


def step_to_sleep(draft: ConfigDraft, node: int, boot: str, macs: tuple[str, ...]) -> None:
    """Make the next change that a node needs before it can power off. Change nothing if none is left.

    The quorum device's votes go first, then those of the node. Then the device gets the votes that suit the others.
    Raises BadArgument if no other node would keep a vote.
    """
    votes, section = node_votes(draft, node), amend.node_section(draft, node)
    if not any(node_votes(draft, other) for other in awake_nodes(draft) if other != node):
        raise BadArgument(f"{amend.last_value(section, 'name')} is the last node with a vote, so it cannot sleep")
    if votes and not device_section.has_votes(draft, 0):
        device_section.step_towards(draft, 0)
    elif votes or amend.last_value(section, "sleep_boot") != boot:
        amend.set_node(draft, node, "sleep_votes", amend.last_value(section, "sleep_votes", str(votes)))
        amend.set_node(draft, node, "sleep_boot", boot)
        if macs:
            amend.set_node(draft, node, "sleep_macs", " ".join(macs))
        amend.set_votes(draft, node, max(0, votes - 1))
    elif not is_device_balanced(draft):
        device_section.step_towards(draft, device_section.wanted_votes(draft))


def call_off_sleep(draft: ConfigDraft, node: int) -> None:
    """Let a sleeping node take its votes back without a new boot."""
    draft.unset(amend.node_section(draft, node), "sleep_boot")


def step_to_wake(draft: ConfigDraft, node: int, wanted: int) -> None:
    """Make the next change that returns the `wanted` votes to a sleeping node. The last one removes the mark.

    The quorum device is left without votes. Only the last node that wakes restores them (clusterd/node/sleep.py),
    because two nodes would undo each other's steps.
    """
    votes = node_votes(draft, node)
    if votes < wanted and not device_section.has_votes(draft, 0):
        device_section.step_towards(draft, 0)
        return
    if votes < wanted:
        amend.set_votes(draft, node, votes + 1)
    if votes + 1 >= wanted:
        amend.clear_sleep(draft, node)


def is_device_balanced(draft: ConfigDraft) -> bool:
    """Return True if there is no arbiter, or the quorum device has the votes that suit those of the nodes."""
    return device_section.has_votes(draft, device_section.wanted_votes(draft))


def votes_without(text: bytes, sleepers: Collection[int]) -> int:
    """Return the total votes of a configuration, with the arbiter's, once these nodes and all marked nodes sleep."""
    draft = ConfigDraft(text)
    staying = [node for node in awake_nodes(draft) if node not in sleepers]
    for section in draft.sections("nodelist", "node"):
        node = int(amend.last_value(section, "nodeid"))
        if node not in staying:
            amend.set_votes(draft, node, 0)
    return sum(node_votes(draft, node) for node in staying) + device_section.wanted_votes(draft)


def awake_nodes(draft: ConfigDraft) -> list[int]:
    """Return the ids of the nodes without a mark."""
    sections = draft.sections("nodelist", "node")
    return [int(amend.last_value(one, "nodeid")) for one in sections if not amend.last_value(one, "sleep_votes")]

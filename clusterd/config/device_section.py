"""Edits the section quorum.device of corosync.conf. The other edits are in amend.py."""

from __future__ import annotations

from collections.abc import Mapping

from clusterd.config.amend import last_value, set_key
from clusterd.config.draft import ConfigDraft
from clusterd.config.parser import Section
from quorum.device.types import Algorithm
from quorum.device.votes import balanced_votes
from transport.errors import BadArgument

ALGORITHMS = {"ffsplit": Algorithm.FFSPLIT, "lms": Algorithm.LMS}
"""The algorithms for which the tools calculate the device's votes."""
TWO_NODE = "quorum.two_node"


def has_device(draft: ConfigDraft) -> bool:
    return bool(_sections(draft))


def arbiter_keys(draft: ConfigDraft) -> dict[str, str]:
    """Return the keys below quorum.device.net, or {} if there is no arbiter."""
    return {key.name: key.value for section in _sections(draft, "net") for key in section.keys}


def device_votes(draft: ConfigDraft) -> int:
    """Return the device's votes, or 0 if there is no device."""
    if not _sections(draft):
        return 0
    text = _value(draft, "votes")
    return int(text) if text.isdecimal() else len(_nodes(draft)) - 1


def wanted_votes(draft: ConfigDraft) -> int:
    """Return the number of votes that the quorum device should have.

    If no arbiter is configured, or the algorithm is neither ffsplit nor lms, return the device's current votes.
    """
    algorithm = ALGORITHMS.get(_value(draft, "algorithm", "net") or "ffsplit")
    if algorithm is None or not _value(draft, "host", "net"):
        return device_votes(draft)
    return balanced_votes(algorithm, [int(last_value(node, "quorum_votes", "1")) for node in _nodes(draft)])


def has_votes(draft: ConfigDraft, votes: int) -> bool:
    """Return True if `quorum.device.votes` is explicitly set to `votes`, or if no arbiter is configured.

    A default value that equals `votes` is not enough, because the default changes with the number of nodes.
    """
    return not _value(draft, "host", "net") or _value(draft, "votes") == str(votes)


def step_towards(draft: ConfigDraft, votes: int) -> None:
    """Add or remove one vote of the quorum device, to bring it closer to `votes`.

    A larger step could make two partitions quorate at once. Raises BadArgument if there is no device.
    """
    if not _sections(draft):
        raise BadArgument("the cluster has no quorum device")
    present = device_votes(draft)
    draft.set(_sections(draft)[-1], "votes", str(present + (votes > present) - (votes < present)))


def set_arbiter(draft: ConfigDraft, keys: Mapping[str, str | None]) -> None:
    """Set keys in the `quorum.device.net` section. If there is no quorum device yet, create one with 0 votes.

    Creating a device removes `two_node`, because that option would let each node continue alone.

    keys: key -> value. A value of None removes the key.
    """
    if not _sections(draft):
        if draft.last_section("quorum") is None:
            draft.add(draft.root, "quorum", {"provider": "corosync_votequorum"})
        quorum = draft.last_section("quorum")
        assert quorum is not None
        draft.add(quorum, "device", {"model": "net", "votes": "0"})
        set_key(draft, TWO_NODE, None)
    if not _sections(draft, "net"):
        draft.add(_sections(draft)[-1], "net", {key: value for key, value in keys.items() if value is not None})
        return
    for key, value in keys.items():
        if value is not None:
            draft.set(_sections(draft, "net")[-1], key, value)
            continue
        for at in range(len(_sections(draft, "net"))):
            draft.unset(_sections(draft, "net")[at], key)


def restore_device(draft: ConfigDraft, before: ConfigDraft) -> None:
    """Undo `set_arbiter` by restoring the quorum device's settings from `before`. The device must have no votes."""
    if _sections(before):
        set_arbiter(draft, {**dict.fromkeys(arbiter_keys(draft)), **arbiter_keys(before)})
        return
    remove_device(draft)
    if text := last_value(before.root.merged("quorum"), "two_node"):
        set_key(draft, TWO_NODE, text)


def remove_device(draft: ConfigDraft) -> None:
    """Remove the quorum device from the configuration. Do nothing if there is none."""
    while found := _sections(draft):
        draft.remove(found[-1])


def _sections(draft: ConfigDraft, *below: str) -> list[Section]:
    return draft.sections("quorum", "device", *below)


def _nodes(draft: ConfigDraft) -> list[Section]:
    return draft.sections("nodelist", "node")


def _value(draft: ConfigDraft, key: str, *below: str) -> str:
    """Return the value of a key, or "" if it is not set. If several sections set the key, the last one wins."""
    return next((text for one in reversed(_sections(draft, *below)) if (text := last_value(one, key))), "")

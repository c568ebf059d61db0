"""Converts the `quorum` section. It may have contradictory options, which corosync disables but clusterd rejects.

Source: votequorum(5) and corosync-qdevice(8).
"""

from __future__ import annotations

import re

from clusterd.admin.importing.line_edits import LineEdits
from clusterd.config.device_section import ALGORITHMS
from clusterd.config.parser import Section
from quorum.device.votes import balanced_votes

_DISABLED = "corosync has disabled it too"


def convert_quorum(edits: LineEdits, nodes: list[Section]) -> None:
    """Rewrite the quorum options to match what corosync actually applies.

    Unsafe options are replaced, and each replacement is recorded as a note in `edits`.
    """
    quorum = edits.root.merged("quorum")
    given = [edits.values(node).get("quorum_votes", "1") for node in nodes]
    if not nodes or not all(re.fullmatch("[0-9]{1,10}", text) for text in given):
        return
    votes = [int(text) for text in given]
    if "provider" not in edits.values(quorum) and len(nodes) > 1:
        text = "use votequorum: without a quorum provider, every node continued alone, but now a majority is needed"
        edits.note(quorum.line or 1, text)
    _convert_options(edits, quorum, votes)
    total = sum(votes) + _convert_device(edits, quorum, votes)
    values = edits.values(quorum)
    if (expected := values.get("expected_votes", "")).isdecimal() and int(expected) > total:
        waits = _is_on(values, "wait_for_all" if "wait_for_all" in values else "two_node")
        if waits or (int(expected) // 2 >= total and not _is_on(values, "two_node")):
            edits.unset(quorum, "expected_votes", f"all {total} votes together could not become quorate with it")


def _is_on(values: dict[str, str], name: str) -> bool:
    return values.get(name) in ("1", "yes", "on")


def _convert_options(edits: LineEdits, quorum: Section, votes: list[int]) -> None:
    values = edits.values(quorum)
    two_node, breaker = _is_on(values, "two_node"), _is_on(values, "auto_tie_breaker")
    waits = _is_on(values, "wait_for_all") if "wait_for_all" in values else two_node
    preferred = values.get("auto_tie_breaker_node", "lowest")
    if breaker and not re.fullmatch(r"lowest|highest|[0-9]+([ ,]+[0-9]+)*", preferred):
        edits.unset(quorum, "auto_tie_breaker", f"auto_tie_breaker_node is invalid; {_DISABLED}")
        breaker = False
    if breaker and sum(votes) % 2 and not waits:
        edits.unset(quorum, "auto_tie_breaker", f"an odd number of votes needs wait_for_all; {_DISABLED}")
        breaker = False
    if not breaker:
        edits.unset(quorum, "auto_tie_breaker_node", "it has no effect without auto_tie_breaker")
    if two_node and breaker:
        edits.unset(quorum, "two_node", f"it contradicts auto_tie_breaker; {_DISABLED}")
        if "wait_for_all" not in values:
            edits.set(quorum, "wait_for_all", "1", "two_node implied it")
    elif two_node and len(votes) == 1:
        edits.unset(quorum, "two_node", "there is only one node")
    elif two_node and len(votes) > 2:
        reason = f"it let each of the {len(votes)} nodes continue alone; now a majority is needed"
        edits.unset(quorum, "two_node", reason)
    if _is_on(values, "last_man_standing") and max(votes) > 1:
        edits.unset(quorum, "last_man_standing", f"a node has several votes; {_DISABLED}")


def _convert_device(edits: LineEdits, quorum: Section, votes: list[int]) -> int:
    """Set the quorum device's votes to the number that clusterd would choose by itself, and return that number."""
    device = quorum.merged("device")
    values, net = edits.values(device), edits.values(device.merged("net"))
    text = values.get("votes", str(len(votes) - 1))
    if not values.get("model") or not text.isdecimal():
        return 0
    if net.get("tls") in ("off", "no", "0"):
        edits.unset(device.merged("net"), "tls", "clusterd always encrypts")
    name = net.get("algorithm", "ffsplit")
    if name not in ALGORITHMS or not net.get("host"):
        return int(text)
    if name == "lms" and len(votes) > 2:
        line = device.merged("net").line_of("algorithm")
        edits.note(
            line,
            (
                "with lms, half of the nodes can continue, "
                "but fewer than half no longer can, because they could lack the newest writes"
            ),
        )
    wanted = balanced_votes(ALGORITHMS[name], votes)
    if values.get("votes") != str(wanted):
        reason = f"that suits {name} and the nodes' {sum(votes)} votes"
        edits.set(device, "votes", str(wanted), reason if wanted else f"{reason}: the arbiter has no vote")
    if wanted != int(text):
        edits.unset(quorum, "expected_votes", "it includes the device's previous votes")
    return wanted

"""Describes the situation before a recovery, its plan and its result."""

from __future__ import annotations

import textwrap
import time
from collections.abc import Container, Iterable, Iterator, Sequence, Sized
from typing import TYPE_CHECKING

from clusterd.text import is_asleep, join_names, plural, printable, suggest_waking

if TYPE_CHECKING:
    from clusterd.control.responses.recovery import Copy, Missing, Recovered, Recovery
    from clusterd.control.responses.status import Node
    from clusterd.state.damage import Damage

_WIDTH = 79
_NOTHING = "There is nothing to recover: a majority of the nodes is online and synced."


def describe_situation(
    seen: Recovery, dry_run: bool, nodes: Sequence[Node], running: Iterable[str], stopped: Container[int]
) -> Iterator[str]:
    """Yield the lines shown before the confirmation: nodes, possible losses and the plan.

    nodes:   the configured nodes, with their votes and modes.
    running: for each missing node, how long it may still run its guests, or "".
    stopped: the ids of the nodes whose hosts answer, but have no daemon.
    """
    if not seen["needed"]:
        yield _NOTHING
        return
    listed, online = len(seen["missing"]) + len(seen["members"]), len(seen["members"])
    yield f"Cluster {printable(seen['cluster'])}: {online} of {listed} nodes {'is' if online == 1 else 'are'} online."
    if seen["reason"]:
        yield from _wrapped(f"{seen['reason'][0].upper()}{seen['reason'][1:]}.")
    if seen["removed"]:
        gone = _joined([f"node {node}" for node in seen["removed"]])
        counts = "was removed but still counts" if len(seen["removed"]) == 1 else "were removed but still count"
        yield from _wrapped(f"{gone[0].upper()}{gone[1:]} {counts} toward the majority that must hold the files.")
    yield ""
    for missing in seen["missing"]:
        yield from _wrapped(_missing(missing), "  missing  ", " " * 11)
    for copy in seen["copies"]:
        yield from _wrapped(_copy(copy, seen), "  online   ", " " * 11)
    yield ""
    for paragraph in filter(
        None, (_damage(seen), _loss(seen), _revival(seen), _sleepers(nodes), _stopped(seen, stopped))
    ):
        yield from _wrapped(paragraph)
        yield ""
    if obstacle := printable(find_obstacle(seen)):
        yield from _wrapped(f"Recovery is not possible now: {obstacle}.")
        return
    yield f"clusterctl recover {'would' if dry_run else 'will'}:"
    for number, step in enumerate(_plan(seen), 1):
        yield from _wrapped(f"{number}. {step}", "  ", "     ")
    if seen["missing"]:
        yield ""
        names = _names(seen["missing"])
        yield from _wrapped(
            f"Make sure that {names} {_is(seen['missing'])} switched off and will stay off until reinstalled. "
            "A node that has only lost its connection is still running and may continue on its own."
        )
        yield from _wrapped(_second_cluster(seen, nodes))
        for text in filter(None, running):
            yield from _wrapped(printable(f"{text[0].upper()}{text[1:]}."))
    if dry_run:
        yield f"\nTo recover without confirmation, run: clusterctl recover --yes {seen['revision']}"


def find_obstacle(plan: Recovery) -> str:
    """Return the reason why this node cannot run the recovery now, or ""."""
    if alive := [missing["name"] for missing in plan["missing"] if missing["answers"]]:
        verb, pronoun = ("responds", "it") if len(alive) == 1 else ("respond", "them")
        names = join_names(alive, limit=len(alive))
        return f"{names} still {verb} on the network: switch {pronoun} off, or reconnect {pronoun}"
    return plan["refused"] or ""


def _sleepers(nodes: Sequence[Node]) -> str:
    """Warn that the recovery removes sleeping nodes like lost ones."""
    names = [node["name"] for node in nodes if is_asleep(node)]
    verb, them = ("is", "it") if len(names) == 1 else ("are", "them")
    text = f"{_joined(names)} {verb} only asleep, but would be removed too." if names else ""
    return text and f"{text} To keep {them}, {printable(suggest_waking(nodes))}."


def _stopped(seen: Recovery, stopped: Container[int]) -> str:
    """Name the missing nodes that may only need their daemon. They are no obstacle: they may have been reinstalled."""
    nodes = [node for node in seen["missing"] if node["id"] in stopped]
    text = f"{_names(nodes)} {'is' if len(nodes) == 1 else 'are'} reachable" if nodes else ""
    return text and f"{text}, but clusterd is not running there. Before you recover, try `clusterctl start` there."


def _second_cluster(seen: Recovery, nodes: Sequence[Node]) -> str:
    """Warn if the missing nodes would be quorate without the others, which no recovery can prevent."""
    missing = {node["id"] for node in seen["missing"]}
    voters = [node for node in nodes if node["votes"] and node["id"] in missing]
    if 2 * sum(node["votes"] for node in voters) <= sum(node["votes"] for node in nodes):
        return ""
    names = _joined([node["name"] for node in voters])
    if len(voters) == 1:
        text = "has a majority of the votes. If it starts again, it forms a second cluster (split brain), and runs its"
    else:
        text = (
            "have a majority of the votes. If they start again, they form a second cluster (split brain), and run their"
        )
    return f"{names} {text} guests a second time."


def _missing(missing: Missing) -> str:
    """Describe a missing node."""
    last = f"last seen {_time(missing['last_heard'])}" if missing["last_heard"] else "not seen since clusterd started"
    text = "responds on the network" if missing["answers"] else last
    if missing["ahead"]:
        text += ", had writes that no online node has"
    return f"{printable(missing['name'])}: {text}"


def _copy(copy: Copy, seen: Recovery) -> str:
    """Describe the files on an online node."""
    wrote = f", last write {_time(copy['last_write'])}" if copy["last_write"] else ""
    later = copy.get("unsettled")
    more = f", {plural(later, 'later write')} not yet committed" if later else ""
    text = f"revision {copy['revision']}{wrote}{more}, epoch {copy['epoch'] or '-'}"
    if not copy["reliable"]:
        text = f"damaged, readable up to {text}" if copy["log_index"] else "no readable files"
        text += ", but files are missing" * bool(copy["log_index"] and copy["partial"])
    elif copy["id"] != seen["node_id"]:
        text += ", identical files" if copy["same"] else ", different files"
    return f"{printable(copy['name'])}{' (this node)' * (copy['id'] == seen['node_id'])}: {text}"


def _damage(seen: Recovery) -> str:
    """Describe what this node's damaged store may lack, and which other damaged stores have later writes."""
    own = next((copy for copy in seen["copies"] if copy["id"] == seen["node_id"]), None)
    sentences = []
    if loss := seen["loss"]:
        sentences.append(f"The store of {printable(seen['node_name'])} is damaged: {printable(loss)}.")
        if own is not None and own["last_write"]:
            sentences.append(f"Any write after {_time(own['last_write'])} may be missing.")
    if later := _damaged_and_later(seen):
        sentences.append(f"The damaged store of {_joined(later)} has later writes, which this node lacks.")
    return " ".join(sentences)


def _damaged_and_later(seen: Recovery) -> list[str]:
    """Return the nodes whose damaged stores have a longer log than this node."""
    own = max((copy["log_index"] for copy in seen["copies"] if copy["id"] == seen["node_id"]), default=0)
    return [copy["name"] for copy in seen["copies"] if not copy["reliable"] and copy["log_index"] > own]


def _loss(seen: Recovery) -> str:
    """Describe which writes may be lost."""
    if seen["alarm"]:
        return (
            "There are two histories, each with writes acknowledged by a majority. Only one can be kept: that of this "
            f"node, {printable(seen['node_name'])}. The other is quarantined on the nodes that have it (clusterctl fs "
            "discarded). To keep the other one instead, run this command on one of those nodes."
        )
    known_as = {node["id"]: node["name"] for node in (*seen["missing"], *seen["copies"])}
    if (seen["loss"] or _damaged_and_later(seen)) and not seen["missing"] and not seen["removed"]:
        return "Damaged stores are quarantined on their nodes: clusterctl fs discarded."
    names = _joined([known_as.get(node, f"node {node}") for node in seen["gone"]])
    if seen["may_be_lost"]:
        own = next((copy for copy in seen["copies"] if copy["id"] == seen["node_id"]), None)
        since = f" after {_time(own['last_write'])}" if own and own["last_write"] else ""
        ahead = [missing for missing in seen["missing"] if missing["ahead"]]
        known = f"{_names(ahead)} definitely had such writes." if ahead else "No such writes are known."
        return (
            f"Writes may be lost: {names} made up a majority of the data holders, so they may have acknowledged "
            f"writes{since} that no online node has. {known} If a missing node returns with its old disk, such writes "
            "are quarantined there."
        )
    if names:
        return (
            f"No write acknowledged by a majority is lost: {names} had no majority without the online nodes. Writes "
            "that a missing node made alone, with two_node or after a manual override, are quarantined if it returns."
        )
    return "No writes are known to be lost."


def _revival(seen: Recovery) -> str:
    """Return a warning that revoked credentials may be valid again if writes are lost, or "" if none can be lost."""
    if not (seen["alarm"] or seen["may_be_lost"] or seen["loss"] or _damaged_and_later(seen)):
        return ""
    return (
        "If a lost write revoked a user or an API token, or changed a password, the old secret is valid again. "
        "Afterwards, check `clusterctl user list` and `clusterctl api-token list`."
    )


def _plan(seen: Recovery) -> Iterator[str]:
    """Yield the steps of the recovery."""
    arbiter = seen["arbiter"]
    if arbiter == "connected":
        yield "have the arbiter record that this node's files are authoritative, so that it votes for this node"
    elif not seen["quorate"]:
        yield "lower the expected votes to those of the online nodes, so that these nodes become quorate"
    yield f"make the {'readable ' * bool(seen['loss'])}files of {printable(seen['node_name'])} authoritative"
    if seen["missing"]:
        keys = "its" if len(seen["missing"]) == 1 else "their"
        yield f"remove {_names(seen['missing'])} from the configuration and invalidate {keys} keys"
    if arbiter == "lost":
        yield "remove the arbiter, because it cannot record the recovery"
    elif seen["removes_arbiter"]:
        yield (
            "remove the arbiter, whose votes would prevent the recovery. "
            "Afterwards, run `clusterctl arbiter setup` again"
        )


def describe_result(answer: Recovered) -> Iterator[str]:
    """Yield the completed and the remaining steps."""
    for step in answer["done"]:
        yield f"done     {printable(step['text'])}"
    for step in answer["remaining"]:
        yield from _wrapped(f"pending  {printable(step['text'])}", "", "         ")
    if loss := answer["loss"]:
        yield from _wrapped(f"Check the files, because the store was damaged: {printable(loss)}.")
    if answer["remaining"]:
        yield "To complete the recovery, remove each of these nodes: clusterctl node remove NAME"
    elif any(step["what"] == "nodes" for step in answer["done"]):
        yield "The cluster has been recovered. Add new nodes before another one fails."
    else:
        yield "The cluster has been recovered."


def describe_damage(one: Damage) -> str:
    """Describe a file that keeps the daemon from starting, and what its repair would lose."""
    if one.content is None:
        return printable(f"{one.text}: {one.hint()}")
    if one.loss:
        return f"{printable(one.text)}.\n  May be missing: {one.loss}."
    return printable(f"{one.text}. It can be {f'restored from {one.source}' if one.source else 'replaced'}.")


def _names(nodes: Iterable[Missing]) -> str:
    return _joined([node["name"] for node in nodes])


def _joined(names: list[str]) -> str:
    return printable(join_names(names, limit=len(names)))


def _is(nodes: Sized) -> str:
    return "is" if len(nodes) == 1 else "are"


def _time(then: float | None) -> str:
    """Format a Unix time, omitting today's date."""
    when = time.localtime(then)
    today = when[:3] == time.localtime()[:3]
    return time.strftime("%H:%M:%S" if today else "%Y-%m-%d %H:%M:%S", when)


def _wrapped(text: str, first: str = "", then: str = "") -> list[str]:
    return textwrap.wrap(text, _WIDTH, initial_indent=first, subsequent_indent=then, break_on_hyphens=False)

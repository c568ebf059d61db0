"""Renders the state of a lab."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Any

from rich.console import Group, RenderableType
from rich.text import Text

from clusterd.cli.render import BAD, DIM, GOOD, new_table, or_dash
from clusterd.text import format_ids, plural

if TYPE_CHECKING:
    from clusterd.control.responses.status import Cut, Delay

_WEB_SHOWN = 2
"""Maximum number of web addresses in the output, all of which follow the same pattern."""


def lab(answer: dict[str, Any], views: dict[int, Any]) -> RenderableType:
    """Return a table of the lab's nodes, followed by the links that have been cut or delayed.

    views: maps each node id to that node's Status, or to None.
    """
    table = new_table(
        ("Node", "left"),
        ("State", "left"),
        ("PID", "right"),
        ("Quorate", "left"),
        ("Ring", "left"),
        ("Members", "left"),
        ("Revision", "right"),
    )
    for node in answer["nodes"]:
        view = views.get(node["id"])
        details = ["", "", "", ""]
        if view is not None:
            details = [
                "yes" if view["quorum"]["quorate"] else "no",
                view["ring"]["id"] or "-",
                format_ids(view["ring"]["members"]),
                str(view["store"]["revision"]),
            ]
        site = f" ({node['site']})" if node.get("site") else ""
        table.add_row(f"{node['id']} {node['name']}{site}", *_lab_process(node), *details)
    if arbiter := answer["arbiter"]:
        table.add_row("arbiter", *_lab_process(arbiter), "", "", "", "")
    shape = f"{plural(len(answer['nodes']), 'node')}, {plural(answer['links'], 'link')}"
    head = f"Lab {answer['lab']}: {shape}, 127.{answer['base']}.LINK.NODE"
    web = [f"{node['name']} {node['web']}" for node in answer["nodes"] if node["web"]][:_WEB_SHOWN]
    notes = [Text(f"Web:   {', '.join(web)}", DIM)] if web else []
    network = [*_cut_lines(answer["cuts"]), *_delay_lines(answer["delays"])]
    return Group(Text(head, "bold"), table, *network, *notes, Text(f"Files: {answer['dir']}", DIM))


def _lab_process(row: dict[str, Any]) -> tuple[Text, str]:
    """Return the state and the pid of a node or the arbiter."""
    state = row["state"] + (f" ({_format_exit(row['exit'])})" if row["exit"] is not None else "")
    color = {"running": GOOD, "failed": BAD, "paused": "yellow"}.get(row["state"], DIM)
    return Text(state, color), or_dash(row["pid"], str)


def _format_exit(code: int) -> str:
    """Format an exit status as `exit N`, or as a signal name if the status is 128 plus a signal number."""
    import signal

    try:
        return signal.Signals(code - 128).name if code > 128 else f"exit {code}"
    except ValueError:
        return f"exit {code}"


def _cut_lines(cuts: list[Cut]) -> Iterable[Text]:
    """Yield one line for each pair of nodes, or one per direction if the cut links differ between directions."""
    links: dict[tuple[int, int], list[int]] = {}
    for cut in cuts:
        links.setdefault((cut["from"], cut["to"]), []).append(cut["link"])
    for (source, target), cut_links in sorted(links.items()):
        both = links.get((target, source)) == cut_links
        if both and source > target:
            continue
        arrow = "<->" if both else "-->"
        first, second = (end or "arbiter" for end in (source, target))
        where = f" on link {format_ids(cut_links)}" if source and target else ""
        yield Text(f"Cut: {first} {arrow} {second}{where}", "yellow")


def _delay_lines(delays: list[Delay]) -> Iterable[Text]:
    """Yield one line for each group of nodes that have the same delay to the same other nodes."""
    peers: dict[tuple[float, int], list[int]] = {}
    for delay in delays:
        for node, peer in (delay["nodes"], delay["nodes"][::-1]):
            peers.setdefault((delay["round_trip_s"], node), []).append(peer)
    groups: dict[tuple[float, tuple[int, ...]], list[int]] = {}
    for (seconds, node), others in sorted(peers.items()):
        groups.setdefault((seconds, tuple(others)), []).append(node)
    shown: set[tuple[float, int]] = set()
    for (seconds, far), near in groups.items():
        shown.update((seconds, node) for node in near)
        if later := [node for node in far if (seconds, node) not in shown]:
            first, second = (", ".join(str(node or "arbiter") for node in side) for side in (near, later))
            yield Text(f"Delay: {first} <-> {second}: {seconds * 1000:g} ms", "yellow")

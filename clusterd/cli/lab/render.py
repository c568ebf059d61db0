"""Renders the state of a lab."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Any

from rich.console import Group, RenderableType
from rich.text import Text

from clusterd.cli.render import BAD, DIM, GOOD, new_table, or_dash
from clusterd.text import format_ids, plural

if TYPE_CHECKING:
    from clusterd.control.responses.status import Cut

_WEB_SHOWN = 2
"""Maximum number of web addresses in the output, all of which follow the same pattern."""


def lab(answer: dict[str, Any], views: dict[int, Any]) -> RenderableType:
    """Return a table of the lab's nodes, followed by the links that have been cut.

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
        table.add_row(f"{node['id']} {node['name']}", *_lab_process(node), *details)
    if arbiter := answer["arbiter"]:
        table.add_row("arbiter", *_lab_process(arbiter), "", "", "", "")
    shape = f"{plural(len(answer['nodes']), 'node')}, {plural(answer['links'], 'link')}"
    head = f"Lab {answer['lab']}: {shape}, 127.{answer['base']}.LINK.NODE"
    web = [f"{node['name']} {node['web']}" for node in answer["nodes"] if node["web"]][:_WEB_SHOWN]
    notes = [Text(f"Web:   {', '.join(web)}", DIM)] if web else []
    return Group(Text(head, "bold"), table, *_cut_lines(answer["cuts"]), *notes, Text(f"Files: {answer['dir']}", DIM))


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

"""Renders answers as tables with rich. Imported only when a table is printed, never for `--json`."""

from __future__ import annotations

import io
import os
import sys
import time
from collections.abc import Iterable
from typing import TYPE_CHECKING, Any

from rich.console import Console, Group, RenderableType
from rich.table import Table
from rich.text import Text

from clusterd.text import (
    describe_presence,
    format_age,
    format_ids,
    format_moment,
    format_since,
    format_size,
    is_missing,
    plural,
    printable,
)
from transport.config import DEFAULT_TOKEN

if TYPE_CHECKING:
    from clusterd.admin.cluster.update_status import NodeVersion
    from clusterd.admin.files.history import NamedChange
    from clusterd.control.responses.files import Entry, QuarantinedEntry, SetAside
    from clusterd.control.responses.status import LeaseRow, Link, Links, Node, Problem, Status, StoreInfo

_PIPE_WIDTH = 500  # columns in a pipe unless COLUMNS is set, so that lines are not wrapped
GOOD, BAD, DIM = "green", "bold red", "dim"


def to_text(renderable: RenderableType) -> str:
    """Render for the width and colors of standard output, without interpreting markup or emoji codes in names."""
    terminal = sys.stdout.isatty()
    page = io.StringIO()
    Console(
        file=page,
        force_terminal=terminal or None,
        width=None if terminal or "COLUMNS" in os.environ else _PIPE_WIDTH,
        highlight=False,
        markup=False,
        emoji=False,
    ).print(renderable)
    return "\n".join(line.rstrip() for line in page.getvalue().splitlines())


def brief_status(answer: Status) -> RenderableType:
    """Return the short status: the verdict, the problems, the table of nodes, and any rows that need attention."""
    unusual = [
        *_mode(answer),
        *_unconfirmed(answer),
        *(_token(answer) if answer["ring"]["token_s"] != DEFAULT_TOKEN else ()),
        *_hint(answer),
        *_store_problems(answer["store"]),
        *_removed_voters(answer),
    ]
    notes: list[RenderableType] = ["", facts(*unusual)] if unusual else []
    return Group(*_summary(answer), nodes(answer["nodes"]), *notes)


def status(answer: Status) -> RenderableType:
    """Return the rows of `pvecm status` in the same order, followed by rows about the file store."""
    quorum, ring, cluster, store = answer["quorum"], answer["ring"], answer["cluster"], answer["store"]
    votes = quorum["votes"]
    activity = "" if quorum["quorate"] else "Activity blocked"
    return Group(
        *_summary(answer),
        Text("Cluster information", "bold"),
        facts(
            ("Name", cluster["name"]),
            ("Config Version", cluster["config_version"]),
            *_unconfirmed(answer),
            ("Transport", cluster["transport"]),
            ("Secure auth", "on" if cluster["secure_auth"] else "off"),
            *_token(answer),
            *_mode(answer),
        ),
        _section("Quorum information"),
        facts(
            ("Date", time.strftime("%a %b %e %H:%M:%S %Y", time.localtime(answer["time"]))),
            ("Quorum provider", "corosync_votequorum"),
            ("Nodes", len(quorum["members"])),
            ("Node ID", f"{answer['node']['id']} ({answer['node']['name']})"),
            ("Version", f"{answer['node']['version']} {answer['build']}"),
            ("Ring ID", f"{ring['id'] or '-'}" + ("" if ring["phase"] == "operational" else f" ({ring['phase']})")),
            ("Quorate", Text("Yes", GOOD) if quorum["quorate"] else Text("No", BAD)),
        ),
        _section("Votequorum information"),
        facts(
            ("Expected votes", votes["expected"]),
            ("Highest expected", votes["highest"]),
            ("Total votes", votes["total"]),
            ("Quorum", Text.assemble(f"{votes['quorum']} ", (activity, BAD))),
            ("Flags", " ".join(quorum["flags"])),
            *([] if quorum["quorate"] else [("Reason", quorum["reason"])]),
            *_hint(answer),
        ),
        _section("Membership information"),
        nodes(answer["nodes"]),
        _section("Store"),
        facts(
            ("State", _store_state(store)),
            ("Revision", f"{store['revision']}, digest {store['digest'][:16]}"),
            (
                "Content",
                f"{plural(store['entries'], 'entry', 'entries')}, {format_size(store['bytes'])}",
            ),
            ("On disk", f"revision {store['durable_revision']} on {_nodes(store['durable_on'])}"),
            *_store_problems(store),
            *_removed_voters(answer),
        ),
    )


def _summary(answer: Status) -> list[RenderableType]:
    """Return the verdict and the problems of the whole cluster."""
    verdict, found = answer["verdict"], answer["problems"]
    quorate = answer["quorum"]["quorate"] and answer["store"]["writable"]
    head = Text(printable(verdict), BAD if not quorate else "yellow" if found else GOOD)
    return [head, Text(""), problems(found), Text("")] if found else [head, Text("")]


def problems(rows: list[Problem]) -> Table:
    """Return a table of problems, each followed by its fix."""
    grid = Table.grid(padding=(0, 2, 0, 0))
    for one in rows:
        text = Text.assemble(printable(one["text"]), (format_since(one["since"]), "dim"))
        grid.add_row(Text(one["severity"], BAD if one["severity"] == "error" else "yellow"), text)
        if one["fix"]:
            grid.add_row("", Text(f"> {printable(one['fix'])}", "bold"))
    return grid


def _mode(answer: Status) -> list[tuple[str, object]]:
    """Return the `Mode` rows of the status if the node is in local mode, is standalone or was removed; else no rows."""
    cluster = answer["cluster"]
    if "Forced" in answer["quorum"]["flags"]:
        return [("Mode", Text("local mode: this node does not use the network or other nodes", BAD))]
    if cluster["standalone"]:
        return [("Mode", "standalone: this host is not in a cluster")]
    removed = cluster["removed"]
    if not removed:
        return []
    when = time.strftime("%Y-%m-%d %H:%M", time.localtime(removed["time"]))
    text = Text(f"removed from the cluster on {when} by {removed['by']}", BAD)
    return [("Mode", text), ("", "To add it again, run `clusterctl leave`, then `clusterctl join`")]


def _token(answer: Status) -> list[tuple[str, str]]:
    """Return a status row with the token timeout and its reason."""
    token, programs = answer["ring"]["token_s"], answer["cluster"]["fencing"]
    reason = f"{' and '.join(programs)} can fence unresponsive nodes" if programs else answer["ring"]["token_reason"]
    return [("Token timeout", f"{token * 1000:.0f} ms ({printable(reason)})")]


def _hint(answer: Status) -> list[tuple[str, object]]:
    """Return a warning for a two-node cluster without `two_node` or a quorum device: neither node is quorate alone."""
    two = len(answer["nodes"]) == 2 and not {"2Node", "Qdevice"} & set(answer["quorum"]["flags"])
    return [("Hint", "two nodes cannot tolerate a failure (see clusterctl explain quorum)")] if two else []


def _unconfirmed(answer: Status) -> list[tuple[str, str]]:
    trial = answer["cluster"]["trial"]
    if not trial:
        return []
    left = round(trial["until"] - answer["time"])
    missing = "; ".join(trial["missing"]) or "waiting for the last confirmations"
    state = "stays active" if trial.get("stays") else f"{left} s left" if left > 0 else "rolling back"
    return [("Unconfirmed", f"{state}: {missing}")]


def nodes(rows: list[Node]) -> RenderableType:
    """Return a table of all nodes in the style of `pvecm nodes`, with notes on those that cannot rejoin yet."""
    site = [("Site", "left")] * any(node["site"] for node in rows)
    table = new_table(
        ("Nodeid", "right"), ("Votes", "right"), ("Name", "left"), *site, ("State", "left"), ("Addresses", "left")
    )
    for node in rows:
        behind = f", {plural(node['lag'], 'message')} behind" if node["lag"] else ""
        table.add_row(
            str(node["id"]),
            str(node["votes"]),
            f"{node['name']} (local)" if node["local"] else node["name"],
            *[printable(node["site"] or "-") for _ in site],
            Text(describe_presence(node) + behind, GOOD if node["online"] else BAD if is_missing(node) else DIM),
            ", ".join(node["addresses"]),
        )
    waiting = [
        Text(f"{node['name']} {node['reason']}{_clock_time(node['held_until'])}", "yellow")
        for node in rows
        if node["reason"]
    ]
    return Group(table, *waiting) if waiting else table


def _clock_time(then: float | None) -> str:
    return time.strftime(" (at %H:%M:%S)", time.localtime(then)) if then else ""


def usage(rows: list[dict[str, Any]]) -> Table:
    """Return a table with the resource usage of each node."""
    table = new_table(
        ("Name", "left"),
        ("Up", "right"),
        ("Load", "right"),
        ("CPU", "right"),
        ("Memory", "right"),
        ("Swap", "right"),
        ("Root disk", "right"),
    )
    for row in rows:
        used = row["usage"]
        if used is None:
            table.add_row(row["name"], *["-"] * 6)
            continue
        table.add_row(
            row["name"],
            format_age(used["uptime"]),
            f"{used['load']:.2f}",
            f"{used['cpu'] * 100:.0f} % of {used['cpus']}",
            *(f"{_share(used[f'{kind}_used'], used[kind])}" for kind in ("memory", "swap", "root")),
        )
    return table


def versions(rows: list[NodeVersion], asleep: set[int]) -> Table:
    """Return a table with the version that each node runs or has last reported. asleep: ids of nodes."""
    columns = (("Running since", "left"), ("Level", "right"), ("Other nodes if it restarts", "left"))
    table = new_table(("Name", "left"), ("State", "left"), ("Version", "left"), *columns)
    for row in rows:
        quorate, absent = row["quorate_without"], Text("sleeping") if row["id"] in asleep else Text("offline", BAD)
        table.add_row(
            f"{row['name']} (local)" if row["local"] else row["name"],
            Text("online", GOOD) if row["online"] else absent,
            printable(" ".join(filter(None, (row["version"] or "-", row["build"])))),
            or_dash(row["since"], lambda then: time.strftime("%Y-%m-%d %H:%M", time.localtime(then))),
            or_dash(row["level"], str),
            or_dash(quorate, lambda stays: "stay quorate" if stays else "lose quorum"),
        )
    return table


def links(answer: Links) -> RenderableType:
    """Return a table with one row per path, then link problems and the numbers of dropped packets."""
    table = new_table(
        ("Peer", "left"),
        ("Link", "right"),
        ("State", "left"),
        ("Remote", "left"),
        ("Latency", "right"),
        ("Loss", "right"),
        ("MTU", "right"),
        ("Sent", "right"),
        ("Received", "right"),
    )
    for link in answer["links"]:
        since = format_age(time.time() - link["since"])
        state = Text(f"{link['state']} {since}", GOOD if link["state"] == "up" else BAD)
        if link["active"]:
            state.append(" *", "bold")
        table.add_row(
            f"{link['peer']} {link['name']}",
            str(link["link"]),
            state,
            link["remote"],
            or_dash(link["latency_s"], lambda value: f"{value * 1000:.2f} ms"),
            or_dash(link["loss"], lambda value: f"{value * 100:.0f} %"),
            or_dash(link["mtu"], str),
            format_size(link["tx_bytes"]),
            format_size(link["rx_bytes"]),
        )
    reasons = [
        Text(f"Link {link['link']} to {link['name']} is {_link_state(link)}: {link['reason']}", "yellow")
        for link in answer["links"]
        if link["reason"]
    ]
    dropped = ", ".join(f"{count} {kind.replace('_', ' ')}" for kind, count in answer["dropped"].items())
    if not answer["links"]:
        return Group(Text("No links: this is the only node."), Text(f"Dropped: {dropped}"))
    return Group(table, Text("* currently used for data"), *reasons, Text(f"Dropped: {dropped}"))


def _link_state(link: Link) -> str:
    return "up" if link["state"] == "up" else f"{link['state']} since {format_moment(link['since'])}"


def entries(rows: list[Entry]) -> Table:
    """Return a table of files and directories."""
    table = new_table(
        ("Type", "left"),
        ("Size", "right"),
        ("Revision", "right"),
        ("Writer", "right"),
        ("Modified", "left"),
        ("Path", "left"),
    )
    for row in rows:
        table.add_row(
            row["type"],
            str(row["size"]) if row["type"] == "file" else "",
            str(row["revision"]),
            or_dash(row["writer"], str),
            time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(row["mtime"])),
            Text(printable(row["path"]) or "/", "bold blue" if row["type"] == "dir" else ""),
        )
    return table


def past_changes(rows: list[NamedChange], more: bool) -> RenderableType:
    """Return a table of past changes, newest first."""
    names = (("Revision", "right"), ("When", "left"), ("Node", "left"), ("Change", "left"), ("Size", "right"))
    table = new_table(*names)
    table.add_column("Path", overflow="fold")
    for row in rows:
        when = time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(row["time"]))
        path = f"{row['path']} -> {row['to']}" if row["to"] else row["path"]
        size = "" if row["size"] is None or row["op"] == "mkdir" else str(row["size"])
        node = row["node"] or or_dash(row["writer"], str)
        table.add_row(str(row["revision"]), when, node, row["op"], size, printable(path))
        if row["gap"]:
            table.add_row("", "", "", "", "", Text("changes may be missing", "dim"))
    return Group(table, Text("\nThere are older changes; to see them, add --limit N")) if more else table


def quarantine(rows: list[SetAside]) -> RenderableType:
    """Return a table of all quarantined data."""
    kinds = {"tail": "last writes", "store": "all files", "damaged": "damaged store"}
    table = new_table(("When", "left"), ("Id", "left"))
    table.add_column("Content", overflow="fold")
    for row in rows:
        when = time.strftime("%Y-%m-%d %H:%M", time.localtime(row["time"]))
        kind = row["kind"]
        table.add_row(when, row["id"], printable(f"{kinds.get(kind, kind)}: {row['reason']}".strip(": ")))
    return Group(table, Text("\nTo list the files under an id, run: clusterctl fs discarded ID"))


def quarantined_entries(rows: list[QuarantinedEntry], footer: str) -> RenderableType:
    """Return a table of quarantined files, each compared with the current tree."""
    names = (("Size", "right"), ("Revision", "right"), ("Writer", "right"), ("Modified", "left"), ("Now", "left"))
    table = new_table(*names)
    table.add_column("Path", overflow="fold")
    for row in rows:
        now = "part" if not row["complete"] and row["type"] == "file" else row["present"]
        table.add_row(
            str(row["size"]) if row["type"] == "file" else "",
            or_dash(row["revision"], str),
            or_dash(row["writer"], str),
            time.strftime("%Y-%m-%d %H:%M", time.localtime(row["mtime"])),
            "was removed" if row["type"] == "removed" else now,
            printable(row["path"]) + "/" * (row["type"] == "dir"),
        )
    return Group(table, Text(f"\n{footer}")) if footer else table


def leases(rows: list[LeaseRow], now: float) -> Table:
    """Return a table of locks, each with its holder, followed by the waiting processes in order."""
    table = new_table(("Lock", "left"), ("Node", "left"), ("Since", "right"), ("Token", "right"), ("For", "left"))
    for row in rows:
        for name, place in ((row["name"], row["holder"]), *(("", place) for place in row["waiting"])):
            token = str(place["token"]) if place["token"] else "waiting"
            age = format_age(max(0.0, now - place["since"]))
            table.add_row(printable(name), place["node_name"], age, token, printable(place["text"]))
    return table


def bullet_list(lines: Iterable[str]) -> Table:
    grid = Table.grid(padding=(0, 1))
    for line in lines:
        grid.add_row("-", Text(line))
    return grid


def timeouts(title: str, rows: Iterable[tuple[str, float, str]]) -> Table:
    """Return a table of timeouts.

    rows: tuples of (event, seconds, the corosync.conf key that sets the timeout).
    """
    table = new_table((title, "left"), ("At most", "right"), ("Set by", "left"))
    for event, seconds, key in rows:
        table.add_row(event, f"{seconds:.2f} s", key)
    return table


def failures(rows: Iterable[tuple[str, int, int, bool, bool, str]]) -> Table:
    """Return a table of possible failures.

    rows: (failed nodes, votes left, votes needed, still quorate, still writable, the tie-breaker node or "").
    """
    table = new_table(("If this fails", "left"), ("Votes left", "right"), ("Needed", "right"), ("The others", "left"))
    for failed, left, needed, quorate, writes, breaker in rows:
        verdict = Text("stay quorate", GOOD) if writes else Text("may stop writing" if quorate else "lose quorum", BAD)
        if breaker and writes:
            verdict.append(f": {breaker} breaks the tie", "default")
        table.add_row(failed, str(left), str(needed), verdict)
    return table


def _section(title: str) -> Text:
    return Text(f"\n{title}", "bold")


def facts(*rows: tuple[str, object]) -> Table:
    grid = Table.grid(padding=(0, 1))
    grid.add_column(width=17)
    grid.add_column()
    for label, value in rows:
        grid.add_row(f"{label}:" if label else "", value if isinstance(value, Text) else str(value))
    return grid


def new_table(*columns: tuple[str, str]) -> Table:
    table = Table(box=None, pad_edge=False, padding=(0, 2, 0, 0), header_style="bold")
    for name, side in columns:
        table.add_column(
            name, justify="right" if side == "right" else "left", no_wrap=name not in ("Addresses", "State")
        )
    return table


def _store_state(store: StoreInfo) -> Text:
    good = store["state"] == "synced" and store["writable"]
    words = "writable" if store["writable"] else "read-only"
    return Text(f"{store['state']}, {words}", GOOD if good else BAD)


def _removed_voters(answer: Status) -> list[tuple[str, object]]:
    """Return a hint if removed nodes still count toward the store's majority.

    This is the case if all nodes are online, yet the store operates without a majority (its kind is `narrow`).
    """
    if answer["store"]["kind"] != "narrow" or not all(node["online"] for node in answer["nodes"]):
        return []
    return [("Hint", "removed nodes still count as voters; run `clusterctl recover`")]


def _store_problems(store: StoreInfo) -> list[tuple[str, object]]:
    rows: list[tuple[str, object]] = []
    if store["reason"] and not store["writable"]:
        rows.append(("Read-only", store["reason"]))
    if store["received"] is not None:
        rows.append(("Receiving", f"{format_size(store['received'])} so far"))
    if store["held_only_by"]:
        kind = "degraded" if store["kind"] in (None, "narrow") else str(store["kind"])
        rows.append((kind.capitalize(), f"stored only on {_nodes(store['held_only_by'])}"))
    if store["alarm"]:
        rows.append(("Alarm", Text("two histories conflict; to choose one, run `clusterctl recover`", BAD)))
    return rows


def _nodes(ids: list[int]) -> str:
    return f"node{'s' * (len(ids) != 1)} {format_ids(ids)}"


def or_dash(value: Any, form: Any) -> str:
    return "-" if value is None else str(form(value))


def _share(part: int, whole: int) -> str:
    return f"{part * 100 / whole:.0f} % of {format_size(whole)}" if whole else "-"

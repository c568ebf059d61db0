"""`lab up`, `down`, and the commands that inspect or disturb a test cluster."""

from __future__ import annotations

import re
import sys
import time
from typing import Any

import click

from clusterd.admin.lab.up import complete_lab
from clusterd.cli.declare import argument, command
from clusterd.cli.output import command_name, write
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import LAB_NODE, LOCAL_FILE, SECONDS, Value, number
from clusterd.client import ClientError
from clusterd.control.codes import MAX_LAB_DELAY
from clusterd.lab import actions, layout, waiting
from clusterd.lab.layout import Lab
from clusterd.text import plural
from transport.ids import MAX_RING_MEMBERS

_STATUS_TIMEOUT = 0.5  # seconds to wait for each daemon's status
_SIDE = "node ids, sites or `arbiter`, separated by commas, or `all`"


def _votes(text: str) -> list[int]:
    return [number(0, 65535).parse(part) for part in text.split(",")]


def _sites(text: str) -> str:
    if not re.fullmatch("[A-Za-z]+", text) or len(text) > MAX_RING_MEMBERS:
        raise ValueError("expected one letter for each node, such as AAABB")
    return text


def _complete_nodes(ui: Terminal, typed: str) -> list[str]:
    lab = layout.load(ui.lab_name)
    assert LAB_NODE.complete
    return ["all", *["arbiter"] * lab.arbiter, *LAB_NODE.complete(ui, typed)] if lab else []


_NODES = Value(complete=_complete_nodes)
_names = argument("names", "node ids, names or sites, `arbiter`, or `all` nodes", _NODES, metavar="N", nargs=-1)
_link = click.option("--link", metavar="K", type=number(0, 7), help="only on link K")
_one_way = click.option("--one-way", is_flag=True, help="only in the direction from A to B")
_timeout = click.option(
    "--timeout", metavar="S", type=SECONDS, default=30.0, help="give up after S seconds (exit 124); default: 30"
)


@command
@argument(
    "count",
    f"number of nodes, 1 to {MAX_RING_MEMBERS}; default: 3",
    number(1, MAX_RING_MEMBERS),
    metavar="N",
    required=False,
)
@click.option("--links", metavar="L", type=number(1, 8), default=2, help="number of links, 1 to 8; default: 2")
@click.option("--base", metavar="B", type=number(1, 254), help="use addresses 127.B.LINK.NODE; default: 77 or higher")
@click.option(
    "--dir", "directory", metavar="DIR", type=LOCAL_FILE, help="directory; default: /var/tmp/clusterd-lab-UID/NAME"
)
@click.option("--votes", metavar="V,V,..", type=Value(_votes), help="votes of each node, such as 1,1,2")
@click.option("--sites", metavar="LETTERS", type=Value(_sites), help="site of each node, such as AAABB")
@click.option(
    "--set",
    "settings",
    metavar="SECTION.KEY=VALUE",
    multiple=True,
    help="set a corosync.conf key, such as totem.token=1000",
)
@click.option("--arbiter", is_flag=True, help="start an arbiter beside the nodes")
@click.option(
    "--with", "services", metavar="SERVICE", multiple=True, help="run an extra service on each node, such as guests"
)
@click.option("--no-wait", is_flag=True, help="do not wait for the cluster to form")
@_timeout
def up(
    ui: Terminal,
    count: int | None,
    links: int,
    base: int | None,
    directory: str | None,
    votes: list[int] | None,
    sites: str | None,
    settings: tuple[str, ...],
    arbiter: bool,
    services: tuple[str, ...],
    no_wait: bool,
    timeout: float,
) -> None:
    """Start a cluster of N nodes and wait until it is ready.

    A lab with more than 32 nodes gets a token timeout of 20 s and no real-time priority. Its nodes need about 100 MiB
    each and take minutes to start, so add --timeout 300.
    """
    started = time.monotonic()
    deadline = started + timeout
    progress = _progress(ui)
    try:
        lab = actions.up(
            ui.lab_name,
            count or len(sites or "") or 3,
            links,
            base,
            directory,
            votes,
            list(settings),
            deadline,
            progress,
            arbiter,
            services,
            sites or "",
        )
        complete_lab(lab, deadline, progress, wait=not no_wait)
    except ClientError as error:
        _print_log(ui, error)
        raise
    if not ui.json and not no_wait:
        nodes = f"{plural(len(lab.ids), 'node')}{' and an arbiter' if lab.arbiter else ''}"
        ui.print(f"Cluster of {nodes} ready after {time.monotonic() - started:.1f} s")
    _print_status(ui, lab)
    if not ui.json:
        ctl = command_name() + ("" if lab.name == layout.DEFAULT else f" --lab {lab.name}")
        ui.print(f"Use it:  {ctl} --node 1 status\nOpen it: {ctl} --node 1 web\nStop it: {ctl} lab down")


@command
def status(ui: Terminal) -> None:
    """Show the lab's nodes, cut links and delays."""
    _print_status(ui, layout.load_existing(ui.lab_name))


@command
@_names
def kill(ui: Terminal, names: tuple[str, ...]) -> None:
    """Kill nodes to simulate a crash (SIGKILL)."""
    return _signal_nodes(ui, names, actions.kill, "killed")


@command
@_names
def stop(ui: Terminal, names: tuple[str, ...]) -> None:
    """Stop nodes cleanly (SIGTERM)."""
    return _signal_nodes(ui, names, actions.stop, "stopped")


@command
@_names
def pause(ui: Terminal, names: tuple[str, ...]) -> None:
    """Pause nodes (SIGSTOP)."""
    return _signal_nodes(ui, names, actions.pause, "paused")


@command
@_names
def resume(ui: Terminal, names: tuple[str, ...]) -> None:
    """Resume paused nodes (SIGCONT)."""
    return _signal_nodes(ui, names, actions.resume, "resumed")


@command
@_names
@click.option("--no-wait", is_flag=True, help="do not wait for a stable ring")
@_timeout
def start(ui: Terminal, names: tuple[str, ...], no_wait: bool, timeout: float) -> None:
    """Restart stopped nodes with their previous state."""
    lab = layout.load_existing(ui.lab_name)
    nodes = lab.nodes(list(names))
    deadline = time.monotonic() + timeout
    progress = _progress(ui)
    try:
        actions.start(lab, nodes, deadline, progress)
        if not no_wait:
            waiting.wait_until_stable(lab, [node for node in nodes if node in lab.ids], deadline, progress)
    except ClientError as error:
        _print_log(ui, error)
        raise
    _print_status(ui, lab)


@command
@argument("a", _SIDE, _NODES)
@argument("b", _SIDE, _NODES)
@_link
@_one_way
def cut(ui: Terminal, a: str, b: str, link: int | None, one_way: bool) -> None:
    """Drop all datagrams between nodes."""
    lab = layout.load_existing(ui.lab_name)
    actions.cut(lab, a, b, link, one_way)
    _print_status(ui, lab)


@command
@argument("a", _SIDE, _NODES, required=False)
@argument("b", _SIDE, _NODES, required=False)
@_link
@_one_way
def heal(ui: Terminal, a: str | None, b: str | None, link: int | None, one_way: bool) -> None:
    """Undo `lab cut`, by default for all nodes."""
    lab = layout.load_existing(ui.lab_name)
    actions.heal(lab, a, b, link, one_way)
    _print_status(ui, lab)


@command
@argument("a", _SIDE, _NODES)
@argument("b", _SIDE, _NODES)
@argument("ms", "round trip in milliseconds; 0 removes the delay", number(0, round(MAX_LAB_DELAY * 1000)))
def delay(ui: Terminal, a: str, b: str, ms: int) -> None:
    """Delay all datagrams between nodes, as if they were far apart."""
    lab = layout.load_existing(ui.lab_name)
    actions.delay(lab, a, b, ms)
    _print_status(ui, lab)


@command
@click.option("--keep", is_flag=True, help="keep the lab's files for the next `lab up`")
def down(ui: Terminal, keep: bool) -> None:
    """Stop all nodes and delete the lab, if there is one."""
    name = ui.lab_name
    directory = layout.path_of_lab(name)
    existed = actions.down(name, keep)
    result = "does not exist" if not existed else f"stopped, files kept in {directory}" if keep else "removed"
    answer = {"lab": name, "was_there": existed, "removed": existed and not keep}
    ui.print_answer(answer, lambda: f"lab {name}: {result}")


def _signal_nodes(ui: Terminal, names: tuple[str, ...], action: Any, result: str) -> None:
    lab = layout.load_existing(ui.lab_name)
    records = action(lab, lab.nodes(list(names)))

    def human() -> str:
        lines = [
            f"{layout.describe(record['id'], article='')} {result} (pid {record['pid']})"
            if record["pid"]
            else f"{layout.describe(record['id'], article='')} was not running"
            for record in records
        ]
        return "\n".join(lines)

    ui.print_answer({"nodes": records}, human)


def _print_status(ui: Terminal, lab: Lab) -> None:
    answer = actions.status(lab)

    def human() -> Any:
        from clusterd.cli.lab import render

        return render.lab(answer, waiting.read_statuses(lab, _STATUS_TIMEOUT))

    ui.print_answer(answer, human)


def _progress(ui: Terminal) -> waiting.Progress:
    """Return a progress display that updates one line in place. It prints nothing unless stdout is a terminal."""

    def print_progress(text: str) -> None:
        if not ui.json and sys.stdout.isatty():
            write(f"\r\x1b[2K{text[:78]}\r")

    return waiting.Progress(print_progress)


def _print_log(ui: Terminal, error: ClientError) -> None:
    """Print the last log lines of a node that failed to start. They go to stdout, to keep stderr to a single line."""
    lines = error.details.get("log")
    if lines and not ui.json:
        ui.print("\n".join(f"| {line}" for line in lines))

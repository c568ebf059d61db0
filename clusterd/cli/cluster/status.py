"""`status`, `quorum`, `wait-quorum` and `events`: show the state of the cluster."""

from __future__ import annotations

import time
from functools import partial
from typing import TYPE_CHECKING, Any

import click

from clusterd.admin.cluster.status import full_status
from clusterd.cli.declare import command
from clusterd.cli.output import print_error
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import SECONDS
from clusterd.client import Client, Missed, NoDaemon, Timeout
from clusterd.client.protocol import DEFAULT_TIMEOUT
from clusterd.control.codes import EXIT_STATUS, KEPT_EVENTS
from clusterd.host.waiting import Deadline
from clusterd.text import printable

if TYPE_CHECKING:
    from clusterd.control.responses.status import Event, Quorum

_POLL_INTERVAL = 0.05  # seconds, for wait-quorum


@command
@click.option("-v", "--verbose", is_flag=True, help="also show the configuration, the votes and the store")
def status(ui: Terminal, verbose: bool) -> int:
    """Show the cluster's state and all its problems.

    The first line says whether the cluster is quorate, and which node failures it can still survive. Problems follow,
    the most serious first.

    Exits 0 if the daemon responds, even without quorum. To test for quorum in a script, use `clusterctl quorum`.
    """
    with ui.client() as client:
        answer = full_status(client)

    def human() -> Any:
        from clusterd.cli import render
        from clusterd.cli.hints import adapt_commands

        for one in answer["problems"]:
            one["fix"] = one["fix"] and adapt_commands(ui, one["fix"])
        answer["verdict"] = adapt_commands(ui, answer["verdict"])
        return render.status(answer) if verbose else render.brief_status(answer)

    ui.print_answer(answer, human)
    return 0


@command
@click.option("--watch", is_flag=True, help="keep running and print every change until Ctrl-C (exit 0)")
def quorum(ui: Terminal, watch: bool) -> int:
    """Show whether this node is quorate (exit 0) or not (exit 4)."""
    if watch:
        return _watch_quorum(ui)
    with ui.client() as client:
        verdict = client.quorum()
    ui.print_answer(verdict, lambda: verdict_line(verdict))
    if verdict["quorate"]:
        return 0
    print_error(f"not quorate: {verdict['reason']}")
    return EXIT_STATUS["NO_QUORUM"]


def _watch_quorum(ui: Terminal) -> int:
    ui.prepare_stream()
    try:
        for verdict in ui.client().watch_quorum():
            if ui.json:
                ui.print_json(verdict)
            else:
                ui.print(f"{_clock(verdict['time'])}  {verdict_line(verdict)}")
    except KeyboardInterrupt:
        pass
    return 0


@command
@click.option("--timeout", metavar="S", type=SECONDS, help="give up after S seconds (exit 124); default: never")
def wait_quorum(ui: Terminal, timeout: float | None) -> int:
    """Wait until the daemon responds and this node is quorate."""
    deadline = Deadline(timeout)
    client: Client | None = None
    reason = ""
    while left := deadline.left:
        try:
            client = client or ui.client()
            client.timeout = min(DEFAULT_TIMEOUT, left)
            verdict = client.quorum()
            if verdict["quorate"]:
                ui.print_answer(verdict, partial(verdict_line, verdict))
                return 0
            reason = verdict["reason"]
        except NoDaemon as error:
            if (
                not reason or error.reason != "silent" or left >= DEFAULT_TIMEOUT
            ):  # the last attempt may have been too short
                reason = error.message
        deadline.sleep(_POLL_INTERVAL)
    raise Timeout(f"not quorate within {timeout:g} s: {reason}")


@command
@click.option("-f", "--follow", is_flag=True, help="keep printing new events until Ctrl-C")
def events(ui: Terminal, follow: bool) -> int:
    """Print membership, quorum, link, store and config events.

    The daemon keeps the latest 200 events in memory. Older events, except brief interruptions, are in its log.
    """
    if follow:
        return _follow_events(ui)
    with ui.client() as client:
        answer = client.past_events()
    ui.print_answer(answer, lambda: "\n".join(map(_event_line, answer["events"])) or "no events")
    return 0


def _follow_events(ui: Terminal) -> int:
    client, past = ui.client(), KEPT_EVENTS
    ui.prepare_stream()
    try:
        while True:
            try:
                for event in client.events(past):
                    if ui.json:
                        ui.print_json(event)
                    else:
                        ui.print(_event_line(event))
            except Missed as missed:  # the missed events are in the daemon's log
                print_error(missed.message)
                past = 0
    except KeyboardInterrupt:
        return 0


def verdict_line(quorum: Quorum) -> str:
    word = "quorate" if quorum["quorate"] else "not quorate"
    members = ", ".join(str(node) for node in quorum["members"])
    return f"{word}: {quorum['reason']}; ring {quorum['ring_id'] or '-'}, members {members or '-'}"


def _event_line(event: Event) -> str:
    day = time.strftime("%b %d", time.localtime(event["time"]))
    return printable(f"{day} {_clock(event['time'])}  {event['type']:<10}  {event['message']}")


def _clock(moment: float) -> str:
    """Format a Unix time as local time with milliseconds."""
    return time.strftime("%H:%M:%S", time.localtime(moment)) + f".{int(moment * 1000) % 1000:03d}"

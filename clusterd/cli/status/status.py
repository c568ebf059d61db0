"""`status`, `quorum`, `wait-quorum`, `nodes`, `links` and `events`: show the state of the cluster."""

from __future__ import annotations

import math
import time
from functools import partial
from typing import TYPE_CHECKING, Any

from clusterd.admin.full_status import full_status
from clusterd.cli.context import CommandContext
from clusterd.cli.output import print_error, printable
from clusterd.client import Client, Missed, NoDaemon, Timeout
from clusterd.client.protocol import DEFAULT_TIMEOUT
from clusterd.control.codes import EXIT_STATUS, KEPT_EVENTS

if TYPE_CHECKING:
    from clusterd.control.responses.status import Event, Quorum

_POLL_INTERVAL = 0.05  # seconds, for wait-quorum


def status(context: CommandContext) -> int:
    """Print the state of the cluster. Return 0 if a daemon answers, even if the node is not quorate."""
    with context.client() as client:
        answer = full_status(client)

    def human() -> Any:
        from clusterd.cli import render
        from clusterd.cli.hints import adapt_commands

        for one in answer.get("problems", ()):
            one["fix"] = one["fix"] and adapt_commands(context, one["fix"])
        if "verdict" in answer:
            answer["verdict"] = adapt_commands(context, answer["verdict"])
        return render.status(answer)

    context.print_answer(answer, human)
    return 0


def nodes(context: CommandContext) -> int:
    if context["usage"]:
        return _usage(context)
    with context.client() as client:
        answer = client.nodes()

    def human() -> Any:
        from clusterd.cli import render

        return render.nodes(answer["nodes"])

    context.print_answer(answer, human)
    return 0


def _usage(context: CommandContext) -> int:
    """Print the latest resource usage of each node.

    If a node has not reported its usage in the last few minutes, print `-`, or null with --json.
    """
    from dataclasses import asdict

    from cfs.node_status.metrics import NODE_KEY, NodeSample

    with context.client() as client:
        answer = client.nodes()
        lines = [*client.metrics("pve-node-")["metrics"], *client.metrics(NODE_KEY)["metrics"]]
    samples = {line["node"]: NodeSample.parse(line["text"]) for line in lines}
    rows = []
    for node in answer["nodes"]:
        sample = samples.get(node["name"])
        used = {name: value for name, value in asdict(sample).items() if name != "sub"} if sample is not None else None
        rows.append({**node, "usage": used})

    def human() -> Any:
        from clusterd.cli import render

        return render.usage(rows)

    context.print_answer({"nodes": rows}, human)
    return 0


def links(context: CommandContext) -> int:
    with context.client() as client:
        answer = client.links()

    def human() -> Any:
        from clusterd.cli import render

        return render.links(answer)

    context.print_answer(answer, human)
    return 0


def quorum(context: CommandContext) -> int:
    """Print the quorum verdict. Return 0 if the node is quorate, else 4. With --watch, return 0 after Ctrl-C."""
    if context["watch"]:
        return _watch_quorum(context)
    with context.client() as client:
        verdict = client.quorum()
    context.print_answer(verdict, lambda: verdict_line(verdict))
    if verdict["quorate"]:
        return 0
    print_error(f"not quorate: {verdict['reason']}")
    return EXIT_STATUS["NO_QUORUM"]


def _watch_quorum(context: CommandContext) -> int:
    context.prepare_stream()
    try:
        for verdict in context.client().watch_quorum():
            if context.json:
                context.print_json(verdict)
            else:
                context.print(f"{_clock(verdict['time'])}  {verdict_line(verdict)}")
    except KeyboardInterrupt:
        pass
    return 0


def wait_quorum(context: CommandContext) -> int:
    """Poll until this node is quorate. Keep waiting if no daemon answers or the lab node is stopped."""
    deadline = time.monotonic() + context["timeout"] if context["timeout"] else math.inf
    client: Client | None = None
    reason = ""
    while (left := deadline - time.monotonic()) > 0:
        try:
            client = client or context.client()
            client.timeout = min(DEFAULT_TIMEOUT, left)
            verdict = client.quorum()
            if verdict["quorate"]:
                context.print_answer(verdict, partial(verdict_line, verdict))
                return 0
            reason = verdict["reason"]
        except NoDaemon as error:
            if (
                not reason or error.reason != "silent" or left >= DEFAULT_TIMEOUT
            ):  # the last attempt may have been too short
                reason = error.message
        time.sleep(max(0.0, min(_POLL_INTERVAL, deadline - time.monotonic())))
    raise Timeout(f"not quorate within {context['timeout']:g} s: {reason}")


def events(context: CommandContext) -> int:
    """Print the past events that the daemon keeps. With --follow, continue with each new one until Ctrl-C."""
    if context["follow"]:
        return _follow_events(context)
    with context.client() as client:
        answer = client.past_events()
    context.print_answer(answer, lambda: "\n".join(map(_event_line, answer["events"])) or "no events")
    return 0


def _follow_events(context: CommandContext) -> int:
    client, past = context.client(), KEPT_EVENTS
    context.prepare_stream()
    try:
        while True:
            try:
                for event in client.events(past):
                    if context.json:
                        context.print_json(event)
                    else:
                        context.print(_event_line(event))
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

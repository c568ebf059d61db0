"""`lab up`, `status`, `kill`, `stop`, `pause`, `resume`, `start`, `cut`, `heal` and `down`: run a test cluster."""

from __future__ import annotations

import sys
import time
from typing import Any

from clusterd.cli.context import CommandContext
from clusterd.cli.output import command_name, write
from clusterd.client import Client, ClientError
from clusterd.control.codes import ARBITER
from clusterd.lab import actions, layout, waiting
from clusterd.lab.layout import Lab
from clusterd.text import plural

_STATUS_TIMEOUT = 0.5  # seconds to wait for each daemon's status


def up(context: CommandContext) -> int:
    """Start the lab unless it is already running with the same nodes and links, and wait until the cluster is ready."""
    started = time.monotonic()
    deadline = started + context["timeout"]
    progress = _progress(context)
    try:
        lab = actions.up(
            context.lab_name,
            context["N"] or 3,
            context["links"],
            context["base"],
            context["dir"],
            context["votes"],
            context["set"] or [],
            deadline,
            progress,
            bool(context["arbiter"]),
            context["with"] or (),
        )
        if lab.arbiter or not context["no-wait"]:
            waiting.wait_until_complete(lab, deadline, progress)
        if lab.arbiter:
            _set_up_arbiter(lab, progress)
    except ClientError as error:
        _print_log(context, error)
        raise
    if not context.json and not context["no-wait"]:
        nodes = f"{plural(len(lab.ids), 'node')}{' and an arbiter' if lab.arbiter else ''}"
        context.print(f"Cluster of {nodes} ready after {time.monotonic() - started:.1f} s")
    _print_status(context, lab)
    if not context.json:
        ctl = command_name() + ("" if lab.name == layout.DEFAULT else f" --lab {lab.name}")
        context.print(f"Use it:  {ctl} --node 1 status\nOpen it: {ctl} --node 1 web\nStop it: {ctl} lab down")
    return 0


def _set_up_arbiter(lab: Lab, progress: waiting.Progress) -> None:
    """Let the lab's arbiter vote for its cluster, unless it already does."""
    from clusterd.admin import quorum_device
    from clusterd.admin.active_config import load_active_config
    from clusterd.host.local_arbiter import ask

    with Client(lab.socket(1), name="lab") as client:
        if client.qdevice()["qdevice"] is not None:
            return
        progress("waiting for the arbiter to vote")
        config, arbiter = load_active_config(client, 1), quorum_device.Arbiter(lab.arbiter_address)
        token = ask(lab.socket(ARBITER), "invite", ttl=60.0)["token"]
        credentials = quorum_device.enroll(client, arbiter, config, token)
        quorum_device.set_up(client, arbiter, credentials, progress, progress)


def status(context: CommandContext) -> int:
    _print_status(context, layout.load_existing(context.lab_name))
    return 0


def kill(context: CommandContext) -> int:
    return _signal_nodes(context, actions.kill, "killed")


def stop(context: CommandContext) -> int:
    return _signal_nodes(context, actions.stop, "stopped")


def pause(context: CommandContext) -> int:
    return _signal_nodes(context, actions.pause, "paused")


def resume(context: CommandContext) -> int:
    return _signal_nodes(context, actions.resume, "resumed")


def start(context: CommandContext) -> int:
    """Start nodes and wait until they are in a stable ring with all reachable nodes."""
    lab = layout.load_existing(context.lab_name)
    nodes = lab.nodes(context["N"])
    deadline = time.monotonic() + context["timeout"]
    progress = _progress(context)
    try:
        actions.start(lab, nodes, deadline, progress)
        if not context["no-wait"]:
            waiting.wait_until_stable(lab, [node for node in nodes if node in lab.ids], deadline, progress)
    except ClientError as error:
        _print_log(context, error)
        raise
    _print_status(context, lab)
    return 0


def cut(context: CommandContext) -> int:
    lab = layout.load_existing(context.lab_name)
    actions.cut(lab, context["A"], context["B"], context["link"], bool(context["one-way"]))
    _print_status(context, lab)
    return 0


def heal(context: CommandContext) -> int:
    lab = layout.load_existing(context.lab_name)
    actions.heal(lab, context["A"], context["B"], context["link"], bool(context["one-way"]))
    _print_status(context, lab)
    return 0


def down(context: CommandContext) -> int:
    """Stop the lab, and remove its files unless --keep is given. Succeeds even if the lab does not exist."""
    name, keep = context.lab_name, bool(context["keep"])
    directory = layout.path_of_lab(name)
    existed = actions.down(name, keep)
    result = "does not exist" if not existed else f"stopped, files kept in {directory}" if keep else "removed"
    answer = {"lab": name, "was_there": existed, "removed": existed and not keep}
    context.print_answer(answer, lambda: f"lab {name}: {result}")
    return 0


def _signal_nodes(context: CommandContext, action: Any, result: str) -> int:
    lab = layout.load_existing(context.lab_name)
    records = action(lab, lab.nodes(context["N"]))

    def human() -> str:
        lines = [
            f"{layout.describe(record['id'], article='')} {result} (pid {record['pid']})"
            if record["pid"]
            else f"{layout.describe(record['id'], article='')} was not running"
            for record in records
        ]
        return "\n".join(lines)

    context.print_answer({"nodes": records}, human)
    return 0


def _print_status(context: CommandContext, lab: Lab) -> None:
    answer = actions.status(lab)

    def human() -> Any:
        from clusterd.cli.lab import render

        return render.lab(answer, waiting.read_statuses(lab, _STATUS_TIMEOUT))

    context.print_answer(answer, human)


def _progress(context: CommandContext) -> waiting.Progress:
    """Return a progress display that updates one line in place. It prints nothing unless stdout is a terminal."""

    def print_progress(text: str) -> None:
        if not context.json and sys.stdout.isatty():
            write(f"\r\x1b[2K{text[:78]}\r")

    return waiting.Progress(print_progress)


def _print_log(context: CommandContext, error: ClientError) -> None:
    """Print the last log lines of a node that failed to start. Uses stdout, because stderr gets only one line."""
    lines = error.details.get("log")
    if lines and not context.json:
        context.print("\n".join(f"| {line}" for line in lines))

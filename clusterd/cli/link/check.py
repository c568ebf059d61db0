"""`link check`: checks whether the network is suitable for a cluster."""

from __future__ import annotations

from contextlib import AbstractContextManager, nullcontext
from functools import partial
from typing import TYPE_CHECKING, Any

import click

from clusterd.cli import options
from clusterd.cli.declare import argument, command
from clusterd.cli.steps import prompt_secret, read_secret
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import SECONDS, Value
from clusterd.client import Client, NoDaemon, UsageError
from clusterd.netcheck import one_time_code
from clusterd.netcheck.ports import parse_links, parse_ports
from clusterd.text import format_percent

if TYPE_CHECKING:
    from clusterd.admin.link.check import Listening
    from clusterd.control.responses.network import ProbeHeard

_HELP = "clusterctl link check --help"
_LISTEN_SECONDS = 300.0


@command
@argument("addresses", "addresses of another host on link 0, link 1, ...", metavar="ADDR", required=False, nargs=-1)
@click.option("--listen", is_flag=True, help="respond to another host and print the command to run there")
@options.secret_file("code", "the code")
@click.option("--seconds", metavar="S", type=SECONDS, help="seconds per path (default: 1) or to listen (default: 300)")
@click.option(
    "--links",
    metavar="LINKS",
    type=Value(parse_links),
    help="with --listen: only the ports of these links, such as 0,1",
)
@click.option(
    "--ports", metavar="PORTS", type=Value(parse_ports), help="with --listen: use these ports; default: 5405-5412"
)
def check(
    ui: Terminal,
    addresses: tuple[str, ...],
    listen: bool,
    code_file: str | None,
    seconds: float | None,
    links: dict[int, int] | None,
    ports: dict[int, int] | None,
) -> int:
    """Check whether the network is suitable for a cluster.

    Measures latency, loss and MTU in both directions on the cluster's UDP ports. Without ADDR, it measures the paths
    from this node to all other nodes. If there is no cluster yet, run it with --listen on one host, then run the
    printed command on the other and enter the code. Exits 0 if the network is good or usable, else 1.
    """
    from clusterd.admin.link import check as workflow

    code = None if code_file is None else _parse_code(read_secret(code_file))
    if listen:
        if links and ports:
            raise UsageError("--links and --ports cannot be combined", _HELP)
        code, seconds = code or one_time_code.create_code(), seconds or _LISTEN_SECONDS
        with _connect(ui) as client:
            on_ready = partial(_print_command, ui, code, seconds)
            received = workflow.listen(client, code, seconds, on_ready, addresses, links or ports)
        ui.print_answer(received, lambda: _describe_received(received["heard"]))
        return 0
    if links or ports:
        raise UsageError("--links and --ports require --listen", _HELP)
    if addresses:
        prompt = "Code from `clusterctl link check --listen` on the other host"
        code = code or _parse_code(prompt_secret(prompt, f"clusterctl link check {' '.join(addresses)} --code-file"))
        with _connect(ui) as client:
            result = workflow.measure_host(client, addresses, code, seconds or 1.0)
    elif code:
        raise UsageError("missing argument ADDR, the other host's address", _HELP)
    else:
        with ui.client() as client:
            result = workflow.measure_members(client, seconds or 1.0)

    def human() -> Any:
        from clusterd.cli.link import check_text

        return check_text.measurements(result["probes"], result["findings"], result["fit"])

    ui.print_answer(result, human)
    return 1 if result["fit"] == "bad" else 0


def _parse_code(text: str) -> str:
    """Parse a one-time code. click is not used for this, because its error messages would contain the secret."""
    try:
        return one_time_code.parse_code(text)
    except ValueError as error:
        raise UsageError(str(error), _HELP) from None


def _connect(ui: Terminal) -> AbstractContextManager[Client | None]:
    """Connect to the local daemon, which owns the cluster's network ports.

    Return a context manager that yields the client, or None if no daemon is running on this host.
    Raises NoDaemon if a daemon was selected with --socket or --node but does not answer.
    """
    try:
        client = ui.client()
        client.connect()
    except NoDaemon:
        if ui.socket_path or ui.node:
            raise
        return nullcontext()
    return client


def _print_command(ui: Terminal, code: str, seconds: float, listening: Listening) -> None:
    """Print the command to run on the other host, and the code to enter there."""
    addresses = " ".join(listening.addresses) or "ADDR"
    if ui.json:
        line = f"clusterctl link check {addresses}"
        ui.print_json({"code": code, "command": line, "addresses": listening.addresses, "seconds": seconds})
        return
    duration = f"{seconds / 60:g} minutes" if seconds >= 120 and seconds % 60 == 0 else f"{seconds:g} s"
    ui.print(f"{code}\n\nListening for {duration} on {listening.ports}.")
    ui.print(f"On the other host, run this command and enter the code:\n\n  clusterctl link check {addresses}\n")
    if len(listening.choices) > 1:
        ui.print("Give one address per link of the cluster, link 0 first. This host's addresses:")
        ui.print("".join(f"  {choice}\n" for choice in listening.choices))


def _describe_received(heard: list[ProbeHeard]) -> str:
    lines = []
    for one in heard:
        lost = f"{format_percent(one['loss'])} lost on the way to this host" if one["loss"] else "none lost"
        lines.append(f"Link {one['link']}: {one['heard']} packets from {one['remote']}, {lost}.")
    return "\n".join([*lines, "The other host prints the result."])

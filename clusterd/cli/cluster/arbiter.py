"""`arbiter setup`, `status` and `remove`: manage the arbiter that casts the quorum device's votes."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

import click

from clusterd.cli import options
from clusterd.cli.declare import argument, command
from clusterd.cli.steps import confirm, prompt_secret, read_secret
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import LOCAL_FILE, Value, number, one_of
from clusterd.client import UsageError
from clusterd.text import printable

if TYPE_CHECKING:
    from rich.console import RenderableType

    from clusterd.admin.arbiter.setup_steps import Arbiter
    from clusterd.admin.shared.report import Changes, Outcome


def _tie_breaker(text: str) -> str:
    if text not in ("lowest", "highest") and not (text.isascii() and text.isdigit() and 0 < int(text) < 65536):
        raise ValueError("expected lowest, highest or a node id")
    return text


@command
@argument("addr", "address of the arbiter's host")
@options.secret_file("token", "the token")
@click.option("--port", metavar="N", type=number(1, 65535), default=5403, help="TCP port of the arbiter; default: 5403")
@click.option("--algorithm", metavar="NAME", type=one_of("ffsplit", "lms"), help="ffsplit or lms; default: ffsplit")
@click.option("--tie-breaker", metavar="ID", type=Value(_tie_breaker), help="lowest (default), highest or a node id")
@click.option("--corosync", is_flag=True, help="the arbiter is a corosync-qnetd")
@click.option(
    "--certificate", metavar="FILE", type=LOCAL_FILE, multiple=True, help="CA, signed certificate or key for --corosync"
)
@options.yes
@options.dry_run
def setup(
    ui: Terminal,
    *,
    addr: str,
    token_file: str | None,
    port: int,
    algorithm: str | None,
    tie_breaker: str | None,
    corosync: bool,
    certificate: tuple[str, ...],
    yes: bool,
    dry_run: bool,
) -> None:
    """Let an arbiter on another host vote for this cluster.

    First run `clusterd-qnetd invite` on the arbiter's host. This command then asks
    for the token. All nodes must be online. If a step fails, everything is rolled
    back. If the arbiter has moved or was replaced, run this command again.
    """
    from clusterd.admin.arbiter.setup_steps import Arbiter

    if certificate and not corosync:
        raise UsageError("--certificate is only for --corosync", "run `clusterd-qnetd invite` on the arbiter's host")
    arbiter = Arbiter(addr, port, algorithm, tie_breaker)
    set_up_here(ui, arbiter, yes, token_file, certificate if corosync else None, dry_run)


def set_up_here(
    ui: Terminal,
    arbiter: Arbiter,
    yes: bool,
    token_file: str | None = None,
    corosync_files: tuple[str, ...] | None = None,
    dry_run: bool = False,
) -> None:
    """Set up an arbiter, using this terminal for prompts and output. Shared by clusterctl and pvecm."""
    from clusterd.admin.arbiter.setup import set_up_arbiter

    def read_token() -> str:
        if token_file is not None:
            return read_secret(token_file)
        prompt = f"Token from `clusterd-qnetd invite` on {arbiter.host} (for corosync-qnetd, see --corosync)"
        return prompt_secret(prompt, f"clusterctl arbiter setup {arbiter.host} --token-file")

    with ui.client() as client:
        outcome = set_up_arbiter(
            client,
            arbiter,
            read_token=read_token,
            confirm=partial(confirm, yes=yes),
            corosync_files=corosync_files,
            dry_run=dry_run,
            report=ui,
        )
    _print(ui, outcome)


@command
def status(ui: Terminal) -> None:
    """Show the arbiter and its vote."""
    with ui.client() as client:
        answer = client.status()
    device = answer.get("qdevice")

    def human() -> RenderableType | str:
        if device is None:
            return (
                "There is no arbiter. To set one up, install clusterd-qnetd on a host outside the cluster,\n"
                "and run `clusterd-qnetd invite` there."
            )
        from clusterd.cli.cluster import arbiter_status

        return arbiter_status.render(answer, device)

    ui.print_answer({"qdevice": device}, human)


@command
@argument("line", "a whole command line, in quotes; default: the configured ones", nargs=-1, required=False)
@options.yes
@options.dry_run
def allow(ui: Terminal, line: tuple[str, ...], yes: bool, dry_run: bool) -> None:
    """Let this host run the arbiter's heuristics.

    Run this as root on each node. A heuristic can read the node's keys, so it runs
    only if its command line is in /etc/clusterd-heuristics. To withdraw one, delete
    its line there.
    """
    from clusterd.admin.arbiter import allow as heuristics
    from clusterd.state.node_paths import node_paths

    result = heuristics.allow(node_paths(None, None, ui.socket()), line, partial(confirm, yes=yes), dry_run=dry_run)
    text = "\n".join(result["changed"]) or "no further heuristic needs to be allowed; nothing was changed"
    ui.print_answer({**result, "dry_run": dry_run}, lambda: text)


@command
@options.yes
@options.dry_run
def remove(ui: Terminal, yes: bool, dry_run: bool) -> None:
    """Continue without an arbiter.

    Before another cluster with the same name can use the arbiter, run
    `clusterd-qnetd forget NAME` on its host.
    """
    from clusterd.admin.arbiter.remove import remove_arbiter

    with ui.client() as client:
        _print(
            ui, remove_arbiter(client, confirm=lambda text: confirm(printable(text), yes), dry_run=dry_run, report=ui)
        )


def _print(ui: Terminal, outcome: Outcome[Changes]) -> None:
    ui.print_answer(outcome.result, lambda: "\n".join(map(printable, outcome.summary.split("\n"))))

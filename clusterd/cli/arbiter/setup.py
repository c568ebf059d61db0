"""`arbiter setup`: lets an arbiter cast the quorum device's votes."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

import click

from clusterd.cli import options
from clusterd.cli.declare import argument, command
from clusterd.cli.offer import offered_to_dialogs
from clusterd.cli.steps import confirm, prompt_secret, read_secret
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import LOCAL_FILE, Value, number, one_of
from clusterd.client import UsageError
from clusterd.text import printable

if TYPE_CHECKING:
    from clusterd.admin.arbiter.setup_steps import Arbiter
    from clusterd.admin.shared.report import Changes, Outcome


def _tie_breaker(text: str) -> str:
    if text not in ("lowest", "highest") and not (text.isascii() and text.isdigit() and 0 < int(text) < 65536):
        raise ValueError("expected lowest, highest or a node id")
    return text


@offered_to_dialogs("--corosync")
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
    """Set up an arbiter on another host for this cluster.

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
            token = read_secret(token_file)
            if not token:
                raise UsageError("this arbiter needs a token", "run `clusterd-qnetd invite` on its host")
            return token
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
    print_result(ui, outcome)


def print_result(ui: Terminal, outcome: Outcome[Changes]) -> None:
    ui.print_answer(outcome.result, lambda: "\n".join(map(printable, outcome.summary.split("\n"))))

"""Defines the commands that set up an arbiter: `qdevice`."""

from __future__ import annotations

from clusterd.cli.command import Argument, Command, Option, number
from clusterd.cli.specs.cluster import DRY_RUN, YES


def _algorithm(text: str) -> str:
    if text not in ("ffsplit", "lms"):
        raise ValueError("expected ffsplit or lms")
    return text


def _tie_breaker(text: str) -> str:
    if text not in ("lowest", "highest") and not (text.isascii() and text.isdigit() and 0 < int(text) < 65536):
        raise ValueError("expected lowest, highest or a node id")
    return text


COMMANDS = (
    Command(
        "qdevice setup",
        "cluster.qdevice:setup",
        "let an arbiter on another host vote for this cluster",
        (Argument("ADDR", "address of the arbiter's host"),),
        (
            Option("token-file", "read the token from FILE (`-` for stdin)", "FILE", complete="file"),
            Option("port", "TCP port of the arbiter; default: 5403", "N", default=5403, convert=number(1, 65535)),
            Option("algorithm", "ffsplit or lms; default: ffsplit", "NAME", convert=_algorithm),
            Option("tie-breaker", "lowest, highest or a node id; default: lowest", "ID", convert=_tie_breaker),
            Option("corosync", "the arbiter is a corosync-qnetd"),
            Option("certificate", "CA, signed certificate or key for --corosync", "FILE", many=True, complete="file"),
            YES,
            DRY_RUN,
        ),
        "First run `clusterd-qnetd invite` on the arbiter's host. This command then asks\n"
        "for the token. All nodes must be online. If a step fails, everything is rolled\n"
        "back. If the arbiter has moved or was replaced, run this command again.",
    ),
    Command("qdevice status", "cluster.qdevice:status", "show the arbiter and its vote"),
    Command(
        "qdevice remove",
        "cluster.qdevice:remove",
        "continue without an arbiter",
        options=(YES, DRY_RUN),
        notes="Before another cluster with the same name can use the arbiter, run\n"
        "`clusterd-qnetd forget NAME` on its host.",
    ),
)

"""Dialogs that change the arbiter or the expected votes, which determine the partition that keeps quorum."""

from __future__ import annotations

from collections.abc import Mapping

from starlette.requests import Request

from clusterd.client import AsyncClient
from clusterd.control.responses.status import Status
from clusterd.text import is_missing, join_names
from clusterd.web.dialogs.dialog import Choice, Dialog, Field
from quorum.device.types import DEFAULT_PORT

ALGORITHMS = (
    Choice("ffsplit", "ffsplit", "the arbiter has one vote, so half of the nodes keep quorum after an even split"),
    Choice("lms", "lms", "the last node can keep quorum alone, but if the arbiter fails, all nodes must be online"),
)


async def set_up_arbiter(_: Request, __: AsyncClient, status: Status) -> Dialog:
    device = status["qdevice"]
    configured: Mapping[str, object] = device if device and device["host"] else {}

    def option(key: str, label: str, default: str, choices: tuple[Choice, ...] = ()) -> Field:
        value = str(configured.get(key, default))
        name = f"--{key.replace('_', '-')}"
        return Field(name, label, choices=choices, value=value, present=default, further=True)

    return Dialog(
        command="arbiter setup",
        title="Set up an arbiter",
        text="An arbiter is a small service on a host outside the cluster. If the nodes lose contact with each other, "
        "the arbiter decides which partition keeps quorum. Install clusterd on that host, run `clusterd-qnetd invite` "
        "there, and enter the token that the command prints.",
        fields=(
            Field("ADDR", "Address of the arbiter's host", value=str(configured.get("host", "")), required=True),
            Field("--token-file", "Token", "Not needed if the arbiter already knows this cluster.", type="secret"),
            option("algorithm", "Algorithm", "ffsplit", ALGORITHMS),
            option("tie_breaker", "Tie-breaker for equal halves", "lowest", _tie_breakers(status)),
            option("port", "TCP port", str(DEFAULT_PORT)),
        ),
        button="Set up",
        back="/nodes#arbiter",
    )


def _tie_breakers(status: Status) -> tuple[Choice, ...]:
    nodes = tuple(Choice(str(node["id"]), f"the half with {node['name']} wins") for node in status["nodes"])
    lowest = Choice("lowest", "the half with the lowest node ID wins")
    return (lowest, Choice("highest", "the half with the highest node ID wins"), *nodes)


async def remove_arbiter(_: Request, __: AsyncClient, status: Status) -> Dialog:
    even = len(status["nodes"]) % 2 == 0
    return Dialog(
        command="arbiter remove",
        title="Remove the arbiter",
        text="Without the arbiter, quorum requires more than half of the nodes' votes.",
        facts=("The number of nodes is even: if half of them fail, the others lose quorum.",) if even else (),
        fields=(),
        button="Remove",
        back="/nodes",
        dangerous=True,
    )


async def lower_expected(_: Request, __: AsyncClient, status: Status) -> Dialog:
    """Return the dialog that lowers the expected votes while the missing nodes are temporarily switched off."""
    missing = [node["name"] for node in status["nodes"] if is_missing(node)]
    named = join_names(missing) if missing else "every other node"
    return Dialog(
        command="expected",
        title="Continue without the missing nodes",
        text="This lowers the expected votes to the votes that are present, until the missing nodes return. If a "
        "missing node is still running, it may continue too (split brain). Both partitions then start the same guests "
        "and write to the same storage, and data is lost.",
        fields=(
            Field("N", "Expected votes", type="number", value=str(status["quorum"]["votes"]["total"]), required=True),
        ),
        promise=f"I have checked that {named} {'are' if len(missing) > 1 else 'is'} powered off",
        button="Continue without them",
        back="/",
        dangerous=True,
        needs_quorum=False,
    )

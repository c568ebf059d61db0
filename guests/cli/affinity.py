"""`guest rule`."""

from __future__ import annotations

from typing import NotRequired

import click
from typing_extensions import TypedDict

from clusterd.cli.declare import argument, command
from clusterd.cli.offer import Values, offered
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import Value, number
from clusterd.client import UsageError
from clusterd.text import printable
from guests.admin import affinity
from guests.admin.session import Session
from guests.admin.summaries import describe_rule
from guests.cli.runner import print_result, with_session

_LIST = Value(lambda text: text.split(","))


class Rules(TypedDict):
    """The affinity rules of the guests. changed: present if the command has set or removed rules."""

    changed: NotRequired[bool]
    rules: list[affinity.RuleRow]


def _check_flags(values: Values) -> None:
    given = [name for name in ("together", "apart", "remove") if values[name]]
    if len(given) > 1:
        raise UsageError("--together, --apart and --remove cannot be combined", parameter=given[-1])


def _check_request(values: Values) -> None:
    _check_flags(values)
    is_change = any(values[name] for name in ("nodes", "sites", "together", "apart", "remove"))
    least = 2 if values["together"] or values["apart"] else 1
    if is_change and len(set(values["guests"])) < least:
        raise UsageError(f"guests: name at least {least}", parameter="guests")


@offered(Rules, check=_check_request)
@command
@argument("guests", "the guests' IDs", number(1, (1 << 32) - 1), metavar="ID", nargs=-1, required=False)
@click.option("--nodes", metavar="A,B", type=_LIST, help="allow only these nodes")
@click.option("--sites", metavar="A,B", type=_LIST, help="allow only the nodes of these sites")
@click.option("--together", is_flag=True, help="keep the guests on one node")
@click.option("--apart", is_flag=True, help="keep the guests on different nodes")
@click.option("--remove", is_flag=True, help="remove all rules of the guests")
@with_session
async def rule(
    ui: Terminal,
    session: Session,
    guests: tuple[int, ...],
    nodes: list[str] | None,
    sites: list[str] | None,
    **flags: bool,
) -> None:
    """Show or set affinity rules.

    The rules say on which nodes guests may run. Failover, `guest drain` and node
    maintenance follow them. During a failover, --together and --apart may be broken
    so that the guest can start. Setting a rule does not migrate any guest.
    """
    _check_flags(flags)
    if nodes or sites or any(flags.values()):
        kind = next(filter(flags.get, flags), "")
        changed = await affinity.set_rule(session, guests, nodes or (), sites or (), kind)
        print_result(ui, {"changed": changed, "rules": await affinity.list_rules(session.cluster, guests)})
        return
    await session.catch_up()
    rows = await affinity.list_rules(session.cluster, guests)
    lines = [
        line
        for row in rows
        for line in (f"{row['id']}: {describe_rule(row)}", *(f"     broken: {one}" for one in row["broken"]))
    ]
    ui.print_answer({"rules": rows}, lambda: "\n".join(map(printable, lines)) or "There are no affinity rules.")

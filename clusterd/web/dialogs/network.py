"""Dialogs that change the links. Each change is rolled back unless all nodes confirm it in time."""

from __future__ import annotations

import ipaddress
from collections.abc import Mapping
from contextlib import suppress

from starlette.requests import Request

from clusterd.client import AsyncClient, NotFound
from clusterd.config import datacenter
from clusterd.control.responses.status import Status
from clusterd.netcheck.shared_networks import SharedNetwork
from clusterd.paths import DATACENTER
from clusterd.text import join_names
from clusterd.web.dialogs.dialog import Choice, Dialog, Field
from clusterd.web.file_text import text_of
from clusterd.web.formats import link_speed
from clusterd.web.links import LinkSettings, read_links, read_networks, read_speeds
from transport.ids import FIRST_PORT, MAX_LINKS

MAX_NETWORKS = 12
"""Number of networks in the list. Hosts can have hundreds for their guests."""
_LISTED = 6  # addresses
TRIAL = "The change is rolled back automatically unless all nodes confirm it within a minute."
_PRIORITY = "0 to 255. The link with the highest priority is used first. In a tie, the lowest link number wins."


async def add(_: Request, cluster: AsyncClient, status: Status) -> Dialog:
    links = await read_links(cluster, status)
    speeds = await read_speeds(cluster, status)
    migration = await _migration_network(cluster)
    networks = _choices(await read_networks(cluster, status), speeds, links, status["node"]["name"], migration)
    usable = [choice.value for choice in networks if not choice.problem]
    free = [number for number in range(MAX_LINKS) if number not in links]
    link = next((number for number in free if number > max(links, default=-1)), free[0] if free else 0)
    text = f"With links on several networks, the cluster survives the failure of one network. {TRIAL}"
    if not usable:
        text = f"No unused network connects all nodes. New addresses are detected within a minute. {TRIAL}"
    if not free:
        text = f"This cluster already has {MAX_LINKS} links, which is the maximum. Remove one first."
    standby = str(_standby_priority(links, link))
    example = " ".join(f"{node['name']}=10.1.0.{number}" for number, node in enumerate(status["nodes"][:2], 1))
    others = f"Needed only if the network is not in the list. Enter one address for each node: {example}"
    return Dialog(
        command="link add",
        title="Add a link",
        text=text,
        fields=(
            Field("--network", "Network", choices=networks, value=usable[0] if usable else ""),
            Field("NODE=ADDR", "Addresses", others, type="words", required=not usable, further=bool(usable)),
            Field("K", "Link number", type="number", value=str(link), required=True, further=True),
            Field("--priority", "Priority", _PRIORITY, type="number", value=standby, further=True),
            Field("--port", "UDP port", f"Default: {FIRST_PORT} + link number", type="number", further=True),
        ),
        button="Apply",
        back="/network",
    )


async def _migration_network(cluster: AsyncClient) -> str:
    """Return the network that datacenter.cfg sets for migrations, or ""."""
    with suppress(NotFound):
        text = text_of((await cluster.cat(DATACENTER))["data"]) or ""
        return datacenter.read_properties(text, "migration").get("network", "")
    return ""


def _standby_priority(links: Mapping[int, LinkSettings], link: int) -> int:
    """Return a priority that makes a new link a standby, used only if the other links fail."""
    lowest = min((one.priority for one in links.values()), default=1)
    return lowest if link > max(links, default=-1) else max(0, lowest - 1)


def _choices(
    networks: list[SharedNetwork],
    speeds: Mapping[str, Mapping[str, int]],
    links: Mapping[int, LinkSettings],
    own: str,
    migration: str,
) -> tuple[Choice, ...]:
    """Return the networks to offer for a new link. Unsuitable networks are included, each with the reason.

    speeds:    the interface speeds that `read_speeds` returns.
    own:       the name of the node that serves this page. This node measures the paths to the other nodes.
    migration: the network that datacenter.cfg sets for migrations, or "".
    """
    found = []
    for one in networks:
        used = [number for number, link in links.items() if _contains(one, link)]
        problem = f"link {used[0]} uses it" if used else one.problem
        targets = () if problem else tuple((name, ip) for name, ip in one.addresses.items() if name != own)
        speed = one.slowest(speeds)
        used_by = ["used for guest migration"] if str(one.network) == migration else []
        facts = [*used_by, *([link_speed(speed)] if speed else []), _list_addresses(one.addresses)]
        note = "" if problem else "; ".join(facts)
        found.append(Choice(str(one.network), str(one.network), note, problem, targets))
    found.sort(key=lambda choice: (bool(choice.problem), choice.value == migration))
    return tuple(found[:MAX_NETWORKS])


def _list_addresses(addresses: Mapping[str, str]) -> str:
    return join_names([f"{name} {address}" for name, address in addresses.items()], ", ", limit=_LISTED, shown=_LISTED)


def _contains(network: SharedNetwork, link: LinkSettings) -> bool:
    """Return True if any of a link's addresses is in the network. Host names are not resolved."""
    try:
        return any(ipaddress.ip_address(address) in network.network for address in link.addresses.values())
    except ValueError:
        return False


async def change(request: Request, cluster: AsyncClient, status: Status) -> Dialog:
    links = await read_links(cluster, status)
    number = _chosen(request, links)
    present = links.get(number, LinkSettings({}, FIRST_PORT + number, 1))
    now = _list_addresses(present.addresses)
    return Dialog(
        command="link set",
        title=f"Change link {number}",
        text=f"To move the link to another network, add a new link first, then remove this one. {TRIAL}",
        fields=(
            Field("K", type="hidden", value=str(number), required=True),
            _number("--priority", "Priority", _PRIORITY, present.priority),
            _number("--port", "UDP port", "", present.port),
            Field(
                "NODE=ADDR",
                "New addresses",
                f"Enter only the addresses that change, such as {status['node']['name']}=10.1.0.1. Currently: {now}",
                type="words",
            ),
        ),
        button="Apply",
        back="/network",
    )


def _number(name: str, label: str, about: str, present: int) -> Field:
    return Field(name, label, about, type="number", value=str(present), present=str(present))


async def remove(request: Request, cluster: AsyncClient, status: Status) -> Dialog:
    links = await read_links(cluster, status)
    number = _chosen(request, links)
    only = "This is the only link, so it cannot be removed. Add another one first."
    others = f"The nodes then use only the other links. {TRIAL}"
    return Dialog(
        command="link remove",
        title=f"Remove link {number}",
        text=others if len(links) > 1 else only,
        fields=(Field("K", type="hidden", value=str(number), required=True),),
        button="Remove",
        back="/network",
    )


def _chosen(request: Request, links: Mapping[int, LinkSettings]) -> int:
    """Return the link number given in the URL, or the highest link number by default."""
    text = request.query_params.get("K", "")
    return next((number for number in links if str(number) == text), max(links, default=0))


async def undo(_: Request, __: AsyncClient, ___: Status) -> Dialog:
    return Dialog(
        command="config undo",
        title="Undo the unconfirmed change",
        text="All nodes return to the previous configuration immediately.",
        fields=(),
        button="Undo now",
        back="/network",
    )

"""Dialogs that change the nodes of the cluster.

A node's page links to these dialogs with the query parameter NODE. Without that parameter, the user selects the node.
"""

from __future__ import annotations

from starlette.requests import Request

from clusterd.client import AsyncClient
from clusterd.control.responses.status import Node, Status
from clusterd.web.absence import silent_since
from clusterd.web.certificate_clients import find_affected
from clusterd.web.dialogs.dialog import Choice, Dialog, Field
from clusterd.web.formats import plain_time
from clusterd.web.guests import read_guests
from clusterd.web.links import read_addresses, read_links
from clusterd.web.outlook import predict_removal


def chosen_node(request: Request, status: Status) -> Node | None:
    """Return the node named in the dialog's URL, or None."""
    name = request.query_params.get("NODE")
    return next((node for node in status["nodes"] if node["name"] == name), None)


def node_field(status: Status, chosen: Node | None, local: bool = True) -> Field:
    """Return the NODE field, which is hidden if the dialog's URL already names the node.

    local: whether the user may select the node on which this web service runs.
    """
    if chosen is not None:
        return Field("NODE", type="hidden", choices=(Choice(chosen["name"], ""),), value=chosen["name"], required=True)
    nodes = [node for node in status["nodes"] if local or not node["local"]]
    choices = tuple(Choice(node["name"], node["name"], "online" if node["online"] else "offline") for node in nodes)
    return Field("NODE", "Node", choices=choices, required=True)


async def remove(request: Request, cluster: AsyncClient, status: Status) -> Dialog:
    chosen = chosen_node(request, status)
    found = await read_guests(cluster, chosen["name"]) if chosen else {}
    guests = sorted(number for numbers in found.values() for number in numbers)
    fields = [node_field(status, chosen, local=False)]
    needed = chosen is not None  # otherwise, the effect shows whether the command needs the option
    if chosen is None or chosen["online"]:
        text = "Remove the node even though it is online, and stop its daemon"
        fields.append(Field("--leave", text, type="checkbox", required=needed))
    if chosen is None or guests:
        text = "Remove the node even though it has guests, and keep their files"
        fields.append(Field("--force", text, type="checkbox", required=needed))
    return Dialog(
        command="node remove",
        title=f"Remove {chosen['name']}" if chosen else "Remove a node",
        text="The node's keys become invalid immediately, so it cannot rejoin by itself. Its files stay in "
        f"nodes/{chosen['name'] if chosen else 'NAME'}. All users must log in again afterwards.",
        facts=await _effects(cluster, status, chosen, guests) if chosen else (),
        fields=tuple(fields),
        button="Remove",
        back="/nodes",
        dangerous=True,
    )


async def _effects(cluster: AsyncClient, status: Status, node: Node, guests: list[int]) -> tuple[str, ...]:
    """Return what the user should know before the node is removed."""
    name = node["name"]
    verdict = await predict_removal(cluster, status, node["id"])
    return (
        f"{name} is still online. Power it off first, or let the cluster stop its daemon."
        if node["online"]
        else f"{name} is offline{await _since(cluster, node)}.",
        f"Guests on {name}: {', '.join(map(str, guests))}. Migrate them to other nodes first."
        if guests
        else f"{name} has no guests.",
        *([f"Without {name}, the cluster will be: {verdict}"] if verdict else []),
        *await find_affected(cluster, status, name),
    )


async def _since(cluster: AsyncClient, node: Node) -> str:
    since = silent_since(node, (await cluster.links())["links"])
    return f", not responding since {plain_time(since)}" if since else ""


async def maintain(request: Request, _: AsyncClient, status: Status) -> Dialog:
    chosen = chosen_node(request, status)
    choices = (
        Choice("on", "Enter maintenance", "migrate the node's guests to other nodes"),
        Choice("off", "Leave maintenance", "migrate the guests back"),
    )
    state = "off" if chosen and chosen["mode"] == "maintenance" else "on"
    return Dialog(
        command="node maintenance",
        title=f"Maintenance of {chosen['name']}" if chosen else "Maintenance of a node",
        text="Put a node into maintenance before you work on it. Its guests are migrated to other nodes while they "
        "keep running. A node in maintenance receives no guests, but keeps its vote.",
        fields=(
            node_field(status, chosen),
            Field("on|off", "Action", choices=choices, value=state, required=True),
        ),
        button="Apply",
        back=f"/nodes/{chosen['name']}" if chosen else "/nodes",
    )


async def set_votes(request: Request, _: AsyncClient, status: Status) -> Dialog:
    chosen = chosen_node(request, status)
    return Dialog(
        command="node set",
        title=f"Change the votes of {chosen['name']}" if chosen else "Change a node's votes",
        text="A partition has quorum if its nodes have more than half of all votes. One vote per node is right for "
        "most clusters. A node with 0 votes does not count toward quorum.",
        fields=(
            node_field(status, chosen),
            Field("--votes", "Votes", type="number", value=str(chosen["votes"]) if chosen else "1", required=True),
        ),
        button="Change",
        back=f"/nodes/{chosen['name']}" if chosen else "/nodes",
    )


async def set_address(request: Request, cluster: AsyncClient, status: Status) -> Dialog:
    """Return the dialog that changes a node's address. It offers the node's addresses that no link uses yet."""
    chosen = chosen_node(request, status)
    present = {link: one.addresses for link, one in (await read_links(cluster, status)).items()}
    used = {link: addresses.get(chosen["name"], "") if chosen else "" for link, addresses in present.items()}
    published = await read_addresses(cluster, chosen["name"]) if chosen else []
    free = tuple(Choice(one.ip, one.ip, one.interface) for one in published if one.ip not in used.values())
    links = tuple(Choice(str(link), f"Link {link}", f"currently {now}" if now else "") for link, now in used.items())
    return Dialog(
        command="node set",
        title=f"Change an address of {chosen['name']}" if chosen else "Change a node's address",
        text="The node must already have the new address. All nodes switch to it at the same time, and return to the "
        "old address if they cannot reconnect.",
        fields=(
            node_field(status, chosen),
            Field(
                "--link",
                "Link",
                type="hidden" if len(links) == 1 else "text",
                choices=links,
                value=str(min(used, default=0)),
                required=True,
            ),
            Field(
                "--address", "New address", "New addresses are detected within a minute.", choices=free, required=True
            ),
        ),
        button="Change",
        back=f"/nodes/{chosen['name']}" if chosen else "/nodes",
    )


async def rename(request: Request, _: AsyncClient, status: Status) -> Dialog:
    chosen = chosen_node(request, status)
    node = node_field(status, chosen)
    return Dialog(
        command="node rename",
        title=f"Rename {chosen['name']}" if chosen else "Rename a node",
        text="The node's files and guests move to the directory of the new name. Afterwards, give the host the same "
        "name with `hostnamectl`.",
        fields=(
            Field("NODE", node.label, type=node.type, choices=node.choices, value=node.value, required=True),
            Field("NEW", "New name", required=True),
        ),
        button="Rename",
        back="/nodes",
    )


async def rename_cluster(_: Request, __: AsyncClient, status: Status) -> Dialog:
    return Dialog(
        command="rename",
        title="Rename the cluster",
        text="The cluster's name appears on all pages. Guests and files do not depend on it.",
        fields=(
            Field("--cluster", "New name", value=status["cluster"]["name"], required=True, key="totem.cluster_name"),
        ),
        button="Rename",
        back="/",
    )

"""Edits corosync.conf on behalf of commands.

Most functions modify a `ConfigDraft`. `next_version` applies such an edit to the file's text and increments the
config_version.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import NamedTuple

from clusterd.config.draft import ConfigDraft
from clusterd.config.parser import Section
from clusterd.config.values import parse_ip
from clusterd.config.version import increment_version
from transport.errors import BadArgument
from transport.ids import FIRST_PORT, MAX_LINKS

Edit = Callable[[ConfigDraft], None]


class NodeEntry(NamedTuple):
    """A node in the nodelist.

    addresses: link -> address.
    identity:  the node's public key.
    """

    id: int
    name: str
    votes: int
    addresses: Mapping[int, str]
    identity: bytes
    site: str = ""


def next_version(text: bytes, change: Edit) -> bytes:
    """Apply `change` to the text of corosync.conf, increment the config_version, and return the new text.

    Raises ConfigError if the syntax is invalid before or after the change.
    Raises BadArgument if the item to be edited does not exist.
    """
    draft = ConfigDraft(text)
    change(draft)
    return increment_version(draft.text)


def add_node(draft: ConfigDraft, node: NodeEntry) -> None:
    """Add a node at the end of the nodelist, with its keys in the same order as in new clusters."""
    nodelist = draft.last_section("nodelist")
    if nodelist is None:
        raise BadArgument("the configuration has no nodelist")
    addresses = {f"ring{link}_addr": address for link, address in sorted(node.addresses.items())}
    listed = {"identity": node.identity.hex(), "name": node.name, "nodeid": str(node.id)}
    draft.add(nodelist, "node", {**listed, "quorum_votes": str(node.votes), **addresses})
    if node.site:
        set_site(draft, node.id, node.site)


def set_site(draft: ConfigDraft, node: int, site: str) -> None:
    """Set the site of a node, or remove it if `site` is empty."""
    if site:
        set_node(draft, node, "site", site)
    else:
        draft.unset(node_section(draft, node), "site")


def remove_node(draft: ConfigDraft, node: int) -> None:
    """Remove a node from the nodelist. If only one node remains, also remove `two_node`.

    Also remove `expected_votes` if the change makes it obsolete.
    """
    before = _all_votes(draft)
    draft.remove(node_section(draft, node))
    _drop_expected_votes(draft, before)
    if len(draft.sections("nodelist", "node")) == 1:
        _unset(draft, "quorum", "two_node")


def set_votes(draft: ConfigDraft, node: int, votes: int) -> None:
    """Set the votes of a node, and remove `expected_votes` if the change makes it obsolete."""
    before = _all_votes(draft)
    set_node(draft, node, "quorum_votes", str(votes))
    _drop_expected_votes(draft, before)


def _drop_expected_votes(draft: ConfigDraft, before: int) -> None:
    """Remove `expected_votes` if a change to the nodes' votes has made it obsolete.

    If the value is too low, two parts of a split cluster can be quorate at the same time. If it is too high, the
    cluster may lose quorum. Without the key, the sum of all configured votes is used.

    before: the sum of all votes before the change.
    """
    after = _all_votes(draft)
    text = last_value(draft.root.merged("quorum"), "expected_votes")
    if text.isdecimal() and (before <= int(text) < after or before > after < int(text)):
        _unset(draft, "quorum", "expected_votes")


def make_standalone(draft: ConfigDraft, node: int) -> None:
    """Remove all nodes except `node`, and mark the host as standalone.

    The node gets one vote. The quorum section is replaced, because its options were meant for the whole cluster.
    """
    node_section(draft, node)
    for section in reversed(draft.sections("nodelist", "node")):
        if last_value(section, "nodeid") != str(node):
            draft.remove(section)
    set_node(draft, node, "quorum_votes", "1")
    clear_sleep(draft, node)
    for section in reversed(draft.sections("quorum")):
        draft.remove(section)
    draft.add(draft.root, "quorum", {"provider": "corosync_votequorum"})
    set_totem(draft, "standalone", "yes")


def clear_sleep(draft: ConfigDraft, node: int) -> None:
    """Remove the keys that mark a node as sleeping (sleep_plan.py)."""
    for key in ("sleep_votes", "sleep_boot", "sleep_macs"):
        draft.unset(node_section(draft, node), key)


def set_node(draft: ConfigDraft, node: int, key: str, text: str) -> None:
    draft.set(node_section(draft, node), key, text)


def node_section(draft: ConfigDraft, node: int) -> Section:
    """Return the section of a node. Raises BadArgument if there is no node with this id."""
    for section in draft.sections("nodelist", "node"):
        if last_value(section, "nodeid") == str(node):
            return section
    raise BadArgument(f"no node has the id {node}")


def node_names(draft: ConfigDraft) -> dict[str, str]:
    """Return the nodes' names by node id. The ids are strings, as written in the file; a missing name is ""."""
    return {last_value(node, "nodeid"): last_value(node, "name") for node in draft.sections("nodelist", "node")}


def node_addresses(draft: ConfigDraft) -> dict[int, dict[int, tuple[str, str]]]:
    """Return the address and port of each node on each link: node id -> link -> (address, port).

    The port is "" if the configuration does not contain it.
    """
    found: dict[int, dict[int, tuple[str, str]]] = {}
    for section in draft.sections("nodelist", "node"):
        addresses = {link: last_value(section, f"ring{link}_addr") for link in range(MAX_LINKS)}
        ports = {link: [last_value(one, "mcastport") for one in _interfaces(draft, link)] for link in addresses}
        found[int(last_value(section, "nodeid", "0"))] = {
            link: (address, "".join(ports[link][-1:])) for link, address in addresses.items() if address
        }
    return found


def set_address(draft: ConfigDraft, node: int, link: int, address: str) -> None:
    """Set the address of a node on a link. Raises BadArgument if the node already uses it on another link."""
    section = node_section(draft, node)
    for other in range(MAX_LINKS):
        if other != link and last_value(section, f"ring{other}_addr") == address:
            raise BadArgument(f"{last_value(section, 'name') or f'node {node}'} already uses {address} on link {other}")
    draft.set(section, f"ring{link}_addr", address)


def set_interface(draft: ConfigDraft, link: int, keys: Mapping[str, str]) -> None:
    """Set keys in a link's `interface` section, which is created if necessary."""
    found = _interfaces(draft, link)
    if not found:
        draft.add(_totem(draft), "interface", {**keys, "linknumber": str(link)})
        return
    for key, text in keys.items():
        draft.set(_interfaces(draft, link)[-1], key, text)


def add_link(draft: ConfigDraft, link: int, addresses: Mapping[int, str], keys: Mapping[str, str]) -> None:
    """Add a link to all nodes. Do nothing if it already exists with these settings.

    addresses: node id -> address.
    keys:      the keys and values for the link's `interface` section.
    Raises BadArgument if the link exists with other addresses or keys.
    """
    present = {node: links[link][0] for node, links in node_addresses(draft).items() if link in links}
    if present:
        defaults = {"knet_link_priority": "1", "mcastport": str(FIRST_PORT + link)}
        found = {**defaults, **interface_keys(draft, link)}
        same = {node: parse_ip(one) or one for node, one in present.items()} == addresses
        if same and keys.items() <= found.items():
            return
        difference = "options" if same else "addresses"
        raise BadArgument(f"link {link} already exists with other {difference}; use `clusterctl link set {link}`")
    for node, address in sorted(addresses.items()):
        set_address(draft, node, link, address)
    set_interface(draft, link, keys)


def check_link(draft: ConfigDraft, link: int) -> None:
    """Raise BadArgument if no node has an address on this link."""
    if not any(last_value(section, f"ring{link}_addr") for section in draft.sections("nodelist", "node")):
        raise BadArgument(f"link {link} does not exist")


def remove_link(draft: ConfigDraft, link: int) -> None:
    """Remove a link from all nodes. Do nothing if it does not exist.

    Raises BadArgument if a node has no other link.
    """
    nodes = node_addresses(draft)
    if alone := [node for node, links in nodes.items() if links.keys() == {link}]:
        names = ", ".join(last_value(node_section(draft, node), "name") or f"node {node}" for node in alone)
        raise BadArgument(f"link {link} is the only link of {names}: add another one first")
    for node in nodes:
        draft.unset(node_section(draft, node), f"ring{link}_addr")
    while found := _interfaces(draft, link):
        draft.remove(found[-1])


def set_key(draft: ConfigDraft, path: str, text: str | None) -> None:
    """Set a key in a top-level section, such as `totem.token`.

    text: the new value; None removes the key.
    """
    name, _, key = path.partition(".")
    section = draft.last_section(name)
    if text is None:
        _unset(draft, name, key)
    elif section is None:
        draft.add(draft.root, name, {key: text})
    else:
        draft.set(section, key, text)


def _all_votes(draft: ConfigDraft) -> int:
    """Return the sum of the votes of all nodes and the quorum device."""
    given = [last_value(section, "quorum_votes", "1") for section in draft.sections("nodelist", "node")]
    given += [last_value(section, "votes", "0") for section in draft.sections("quorum", "device")]
    return sum(int(text) for text in given if text.isdecimal())


def _unset(draft: ConfigDraft, name: str, key: str) -> None:
    """Remove a key from every top-level section with this name."""
    for at in range(len(draft.sections(name))):
        draft.unset(draft.sections(name)[at], key)


def interface_keys(draft: ConfigDraft, link: int) -> dict[str, str]:
    """Return the keys and values of a link's `interface` sections."""
    return {key.name: key.value for section in _interfaces(draft, link) for key in section.keys}


def _interfaces(draft: ConfigDraft, link: int) -> list[Section]:
    return [one for one in draft.sections("totem", "interface") if last_value(one, "linknumber", "0") == str(link)]


def set_totem(draft: ConfigDraft, key: str, text: str) -> None:
    draft.set(_totem(draft), key, text)


def _totem(draft: ConfigDraft) -> Section:
    found = draft.last_section("totem")
    if found is None:
        raise BadArgument("the configuration has no totem section")
    return found


def last_value(section: Section, name: str, default: str = "") -> str:
    """Return the value of a key. If the key is repeated, its last value counts."""
    return next((key.value for key in reversed(section.keys) if key.name == name), default)

"""Converts a corosync 3.1 configuration so that clusterd behaves as much like corosync as possible.

The result depends only on the configuration text and the nodes' host names, so it is the same on all nodes. Converting
the result again changes nothing. Keys that only corosync uses are kept, so that the import can be undone.

Source: corosync.conf(5).
"""

from __future__ import annotations

import itertools
import re
from collections.abc import Callable, Mapping

from pydantic import ValidationError

from clusterd.admin.importing.line_edits import LineEdits
from clusterd.admin.importing.quorum_conversion import convert_quorum
from clusterd.config import timing
from clusterd.config.parser import Key, Problem, Section
from clusterd.config.sections import (
    SECTIONS,
    Interface,
    Logging,
    NodeSection,
    QuorumSection,
    Root,
    SectionModel,
    System,
    Totem,
    UidGid,
    Unused,
)
from clusterd.config.values import parse_ip
from transport.ids import MAX_NODE_ID, NodeId

CLUSTER_NAME = "imported"
"""The name for a cluster that has none."""
TOKEN_MS = 3000
"""corosync's default for totem.token."""
_IGNORED = "corosync ignores it too"
_ENCRYPTED = "clusterd always encrypts"
_LENIENT = {"clear_node_high_bit", "block_unlisted_ips", "cancel_token_hold_on_retransmit", "crypto_model", "ip_dscp"}
_LENIENT |= {"knet_compression_model", "knet_compression_level", "master_wins"}
"""Keys without an effect here, for which corosync accepts more values. So it does in `logging` and `system`."""

FindHostName = Callable[[NodeId, str], str | None]
"""Returns the host name of the node with this new id and this IP address, or None if it is not known yet."""


def convert(edits: LineEdits, find_host_name: FindHostName) -> list[Problem]:
    """Convert the corosync configuration in `edits` for use by clusterd.

    Return the remaining problems, excluding those that `load_config` will detect anyway.
    """
    totem, nodes = edits.root.merged("totem"), edits.root.merged("nodelist").named("node")
    _remove_ring_numbers(edits, totem)
    problems = _remove_ignored(edits, edits.root, Root)
    _convert_totem(edits, totem)
    interfaces = _convert_interfaces(edits, totem)
    _convert_timing(edits, totem, interfaces, len(nodes))
    _convert_nodes(edits, nodes, find_host_name)
    convert_quorum(edits, nodes)
    for node in nodes:  # the name is part of paths and certificates
        if not re.fullmatch(r"(?!\.\.?$)[!-.0-~]*", name := edits.values(node).get("name", "")):
            problems.append(Problem(node.line_of("name"), f"name must be a host name, not {name}"))
    return problems


def _remove_ring_numbers(edits: LineEdits, totem: Section) -> None:
    """Remove each `ringnumber` that clusterd would take for a `linknumber`, unlike corosync 3."""
    for section in totem.named("interface"):
        numbers = [key for key in section.keys if key.name == "linknumber"]
        old = [key for key in numbers if edits.spelling(key) == "ringnumber"]
        effect = "; the ports and other settings of this section belong to link 0" if old == numbers else ""
        for key in old:
            if key.value != "0" or len(numbers) > 1:
                edits.remove(key, f"corosync 3 ignores it{effect}", "ringnumber")


def _remove_ignored(edits: LineEdits, section: Section, model: type[SectionModel]) -> list[Problem]:
    """Remove unknown, obsolete and overridden settings from this section and its subsections."""
    problems, known = [], SECTIONS.get(model, {})
    last, seen = {key.name: key for key in edits.keys(section)}, set[str]()
    for key in edits.keys(section):
        if "." in key.name and not model.has_key(key.name):  # corosync reads it as a path
            problems.append(Problem(key.line, f"{key.name} is a path; write each part before a dot as a section"))
        elif not model.has_key(key.name):
            if model is not NodeSection or key.name.startswith("ring"):  # other programs keep keys in the nodes
                edits.remove(key, _IGNORED)
        elif model is UidGid:
            if key.name in seen:
                edits.split_before(section, key, "each section has one user and one group")
                seen.clear()
            seen.add(key.name)
        elif key is not last[key.name]:
            edits.remove(key, f"line {last[key.name].line} overrides it")
        else:
            _convert_value(edits, section, key, model)
    for below in section.sections:
        if below.name not in known:
            edits.remove(below, "the nodelist has the addresses" if below.name == "member" else _IGNORED)
        elif known[below.name] is not Unused:
            problems += _remove_ignored(edits, below, known[below.name])
    return problems


def _convert_value(edits: LineEdits, section: Section, key: Key, model: type[SectionModel]) -> None:
    """Replace a value that only corosync accepts."""
    is_number = re.fullmatch(r"\+?[0-9]{1,20}", key.value)
    if key.name in ("nodeid", "linknumber") and is_number and key.value != str(int(key.value)):
        edits.set(section, key.name, str(int(key.value)), "that is the same number")
    elif _load(model, {key.name: key.value}) is not None:
        return
    elif key.name in _LENIENT or issubclass(model, (Logging, System)):
        edits.remove(key, "clusterd does not know its value")
    elif is_number and _load(model, {key.name: str(int(key.value))}):
        edits.set(section, key.name, str(int(key.value)), "that is the same number")
    elif is_number and model is QuorumSection and int(key.value) < 256:
        edits.set(section, key.name, "1", "corosync treats every number except 0 as yes")


def _load(model: type[SectionModel], values: Mapping[str, str]) -> SectionModel | None:
    """Parse the values as a configuration section of type `model`. Return None if any value is invalid."""
    try:
        return model.model_validate(values)
    except ValidationError:
        return None


def _convert_totem(edits: LineEdits, totem: Section) -> None:
    values = edits.values(totem)
    if values.get("transport") in ("udp", "udpu"):
        if values["transport"] == "udp" and "ip_version" not in values:
            edits.set(totem, "ip_version", "ipv4", "that is the default of transport udp")
        edits.set(totem, "transport", "knet", "clusterd sends encrypted unicast, to the same addresses and ports")
    if values.get("secauth") not in ("on", "yes", "1"):
        edits.unset(totem, "secauth", _ENCRYPTED)
    for name in ("crypto_cipher", "crypto_hash"):
        if values.get(name) == "none":
            edits.unset(totem, name, _ENCRYPTED)
    for name in ("keyfile", "key"):
        edits.unset(totem, name, "clusterd keeps a copy of the key beside its configuration")
    edits.unset(totem, "nodeid", _IGNORED)
    if totem.line and not values.get("cluster_name"):
        edits.set(totem, "cluster_name", CLUSTER_NAME, "every cluster needs a name")


def _convert_interfaces(edits: LineEdits, totem: Section) -> list[Section]:
    """Merge the `interface` sections into one per link, keeping only the unicast UDP keys. Return the sections."""
    links: dict[str, Section] = {}
    for section in reversed(totem.named("interface")):
        for name in ("bindnetaddr", "mcastaddr", "broadcast", "ttl"):
            edits.unset(section, name, "clusterd sends only to the addresses in the nodelist")
        if edits.values(section).get("knet_transport") == "sctp":
            edits.set(section, "knet_transport", "udp", "clusterd has no SCTP; firewalls must allow UDP on this port")
        values = edits.values(section)
        link = values.pop("linknumber", "0")
        later = links.setdefault(link, section)
        if later is not section:
            for name in sorted(values.keys() - edits.values(later).keys()):
                edits.set(later, name, values[name], f"the section in line {section.line} has it")
            edits.remove(section, f"the section in line {later.line} is also for link {link}")
    return list(links.values())


def _convert_timing(edits: LineEdits, totem: Section, interfaces: list[Section], nodes: int) -> None:
    """Adjust timing settings that conflict with each other, or with clusterd's defaults for unset keys."""

    def find_conflicts(**more: str) -> list[Section]:
        given, problems = _load(Totem, edits.values(totem) | more), list[Problem]()
        if not isinstance(given, Totem):
            return []
        settings = timing.totem_config(given, totem, nodes, problems, [])
        found = [totem] * len(problems)
        for section in interfaces:
            if isinstance(link := _load(Interface, edits.values(section)), Interface):
                timing.link_config(0, link, section, settings, nodes, problems := [])
                found += [section] * len(problems)
        return found

    has_token = edits.values(totem).get("token", "0") != "0"
    if not has_token and len(find_conflicts(token=str(TOKEN_MS))) < len(find_conflicts()):
        edits.set(totem, "token", str(TOKEN_MS), "other times in this file depend on corosync's default")
    for section in find_conflicts():
        if section is not totem:
            for name in ("knet_ping_interval", "knet_ping_timeout"):
                edits.unset(section, name, "the interval must be shorter than the timeout")
    if len(find_conflicts(token_retransmit="0")) < len(find_conflicts()):
        edits.unset(totem, "token_retransmit", "it does not fit the token timeout")


def _convert_nodes(edits: LineEdits, nodes: list[Section], find_host_name: FindHostName) -> None:
    """Make sure that each node has an id and a name.

    As in Pacemaker, a node without a name is named after its configured address. If that is an IP address, the node's
    host name is used instead.
    """
    given = [edits.values(node).get("nodeid", "0") for node in nodes]
    free = (number for number in itertools.count(1) if str(number) not in given)
    for node, text in zip(nodes, given, strict=True):
        if not re.fullmatch("[0-9]{1,10}", text):
            continue
        if not 1 <= (number := int(text)) <= MAX_NODE_ID:
            number = next(free)
            edits.set(node, "nodeid", str(number), f"every node needs an id from 1 to {MAX_NODE_ID}")
        values = edits.values(node)
        address = next((values[key] for key in sorted(values) if re.fullmatch("ring[0-7]_addr", key)), "")
        if values.get("name") or not address:
            continue
        if parse_ip(address) is None:
            edits.set(node, "name", address, "every node needs a name")
        elif name := find_host_name(number, address):
            edits.set(node, "name", name, "every node needs a name, and this is its host name")
        else:
            edits.set(node, "name", address, "")
            edits.notes[-1] = Problem(
                node.line, f"add the host name of {address} as name, because every node needs one"
            )

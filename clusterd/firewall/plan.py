"""Plans which rules to add to this host's firewall, and which to remove.

nftables drops a packet if any base chain drops it, even if other chains accept it. clusterd therefore inserts its
rules into each chain that would drop the cluster's packets, directly before the drop (barriers.py). Earlier rules keep
their effect. A rule that specifically blocks the cluster's ports or members is not overridden.

Each inserted rule matches a single address. Address sets are avoided because iptables, which ufw uses, misreads them.
clusterd's rules carry a comment that starts with MARK.

firewalld rewrites its own ruleset, so rules are not inserted there directly. Instead, clusterd has firewalld add rich
rules, whose priority is PRIORITY.
"""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Collection, Iterable, Mapping
from typing import TYPE_CHECKING, Any, NamedTuple

from clusterd.firewall.barriers import Chain, find_barriers, read_ruleset
from clusterd.firewall.packet_filter import Packet

if TYPE_CHECKING:
    from clusterd.control.responses.status import Link

MARK = "clusterd: "
FIREWALLD = ("inet", "firewalld")
"""Family and name of firewalld's table."""
PRIORITY = 5405
"""Rich rules with a positive priority follow all others of their zone, so they never override a rule that denies."""
_OPEN_HOOKS = ("input", "output")
# fixed format
_RICH_RULE = re.compile(rf'rule priority="{PRIORITY}" family="ipv[46]" source address="[^"]+" port port="\d+" .*accept')
_ZONE = re.compile(r"(\S+)(?: \((.*)\))?")


class Plan(NamedTuple):
    """The changes that open a firewall for exactly the requested packets.

    commands:  the commands for `nft -j -f`, to be run as one transaction. Empty if nothing has to change.
    obstacles: one sentence for each rule that drops the cluster's packets and is not overridden.
    firewalld: whether firewalld drops the cluster's packets, or None if firewalld is not in use.
    """

    commands: list[dict[str, Any]]
    obstacles: list[str]
    firewalld: bool | None


def find_packets(links: Iterable[Link], interfaces: Mapping[str, str]) -> frozenset[Packet]:
    """Return one incoming and one outgoing sample packet for each other node on each link.

    interfaces: local IP address -> the name of its interface.
    """
    found = set()
    for row in links:
        if not row["local"]:
            continue  # this host does not have its address on this link
        (own, port), (peer, _) = _split(row["local"]), _split(row["remote"])
        interface = interfaces.get(row["local"].rpartition(":")[0].strip("[]"), "")
        found |= {Packet(True, peer, own, port, port, interface), Packet(False, own, peer, port, port, interface)}
    return frozenset(found)


def _split(address: str) -> tuple[str, int]:
    """Split an address such as `10.0.0.1:5405` or `[fe80::1%eth0]:5405` into IP address and port.

    An IPv6 scope such as `%eth0` is dropped. Raises ValueError if the address is invalid.
    """
    ip, _, port = address.rpartition(":")
    return str(ipaddress.ip_address(ip.strip("[]").partition("%")[0])), int(port)


def plan_rules(ruleset: str, packets: Collection[Packet]) -> Plan:
    """Plan the firewall changes that let these packets through and that remove clusterd's outdated rules.

    ruleset: the output of `nft -j list ruleset`.
    Raises ValueError if the ruleset cannot be read.
    """
    entries = read_ruleset(ruleset)
    handles: dict[Chain, list[int]] = {}  # of the rules that are not ours
    present: dict[Chain, list[tuple[int, str, int]]] = {}  # of ours: place among the others, comment, handle
    others = []
    for entry in entries:
        rule = entry.get("rule")
        if rule is None:
            others.append(entry)
            continue
        chain = rule["family"], rule["table"], rule["chain"]
        if rule.get("comment", "").startswith(MARK):
            place = len(handles.get(chain, []))
            present.setdefault(chain, []).append((place, rule["comment"], rule["handle"]))
        else:
            handles.setdefault(chain, []).append(rule["handle"])
            others.append(entry)
    wanted: dict[Chain, list[tuple[int, Packet]]] = {}
    obstacles, closed = [], False
    for barrier in find_barriers(others, packets):
        if barrier.chain[:2] == FIREWALLD:
            closed = closed or barrier.packet.inward
        elif barrier.general and barrier.hook in _OPEN_HOOKS:
            wanted.setdefault(barrier.chain, []).append((barrier.place, barrier.packet))
        else:
            obstacles.append(f"chain {' '.join(barrier.chain)} has a rule that drops {_describe(barrier.packet)}")
    commands: list[dict[str, Any]] = []
    for chain in sorted(present.keys() | wanted.keys()):
        rows, ours = sorted(wanted.get(chain, [])), present.get(chain, [])
        if [(place, _comment(packet)) for place, packet in rows] != [row[:2] for row in ours]:
            commands += [{"delete": {"rule": {**_at(chain), "handle": handle}}} for _, _, handle in ours]
            commands += [_insert(chain, handles.get(chain, []), place, packet) for place, packet in rows]
    uses_firewalld = any(
        (table := entry.get("table")) and (table["family"], table["name"]) == FIREWALLD for entry in others
    )
    return Plan(commands, obstacles, closed if uses_firewalld else None)


def _insert(chain: Chain, handles: list[int], place: int, packet: Packet) -> dict[str, Any]:
    """Return the nft command that inserts a rule accepting this packet at index `place` of a chain."""
    field, address = ("saddr", packet.source) if packet.inward else ("daddr", packet.target)
    expression: list[dict[str, Any]] = [
        _match(packet.family, field, address),
        _match("udp", "dport", packet.target_port),
        {"counter": None},
        {"accept": None},
    ]
    rule = {**_at(chain), "expr": expression, "comment": _comment(packet)}
    if place == len(handles):
        return {"add": {"rule": rule}}
    return {"insert": {"rule": {**rule, "handle": handles[place]}}}


def _at(chain: Chain) -> dict[str, str]:
    return dict(zip(("family", "table", "chain"), chain, strict=True))


def _match(protocol: str, field: str, value: str | int) -> dict[str, Any]:
    return {"match": {"op": "==", "left": {"payload": {"protocol": protocol, "field": field}}, "right": value}}


def _comment(packet: Packet) -> str:
    return f"{MARK}{_describe(packet)}"


def _describe(packet: Packet) -> str:
    way = f"from {packet.source}" if packet.inward else f"to {packet.target}"
    return f"UDP {packet.target_port} {way}"


def plan_zones(zones: str, default: str, packets: Iterable[Packet]) -> list[list[str]]:
    """Return the options for each firewall-cmd call that adds clusterd's missing rules or removes outdated ones.

    zones:   the output of `firewall-cmd --list-all-zones`.
    default: the name of the default zone, which applies to all interfaces without a zone.
    """
    wanted = {
        f'rule priority="{PRIORITY}" family="ipv{6 if packet.family == "ip6" else 4}" source address="{packet.source}" '
        f'port port="{packet.target_port}" protocol="udp" accept'
        for packet in packets
        if packet.inward
    }
    calls = []
    for section in re.split(r"\n(?=\S)", zones.strip()):
        header, *lines = section.splitlines()
        name, flags = _ZONE.fullmatch(header.strip()).groups("")  # type: ignore[union-attr]
        ours = {line.strip() for line in lines if _RICH_RULE.fullmatch(line.strip())}
        used = name == default or "active" in flags
        for option, rules in (("add", wanted - ours if used else ()), ("remove", ours - wanted if used else ours)):
            if rules:
                calls.append([f"--zone={name}", *(f"--{option}-rich-rule={rule}" for rule in sorted(rules))])
    return calls

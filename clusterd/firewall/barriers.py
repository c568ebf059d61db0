"""Finds the places where a firewall drops packets, by evaluating its base chains rule by rule."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Collection, Iterable, Iterator
from typing import Any, NamedTuple

from clusterd.firewall.packet_filter import Fate, Packet, PacketFilter

_STRANGERS, _OTHER_PORT = {"ip": "192.0.2.1", "ip6": "2001:db8::1"}, 40000
"""Addresses and a port that no cluster uses (RFC 5737, RFC 3849)."""

Chain = tuple[str, str, str]
"""A chain's family, table and name."""
Entry = dict[str, Any]
"""An element of nft's JSON output: {"chain": ...}, {"rule": ...}, {"set": ...} ..."""


class Barrier(NamedTuple):
    """The position in an nftables base chain where a packet is dropped.

    hook:    the chain's hook, such as input.
    place:   the index of the rule that drops the packet. If the policy drops it, this is the chain's length.
    general: True if the same rule also drops packets for other ports and other hosts.
    """

    packet: Packet
    chain: Chain
    hook: str
    place: int
    general: bool


def read_ruleset(output: str) -> list[Entry]:
    """Parse the output of `nft -j list ruleset`. Raises ValueError if it is invalid."""
    try:
        entries: list[Entry] = json.loads(output)["nftables"]
    except (LookupError, TypeError) as error:
        raise ValueError(f"cannot read the output of nft: {error!r}") from error
    return entries


def find_barriers(entries: Iterable[Entry], packets: Collection[Packet]) -> Iterator[Barrier]:
    """Yield the positions at which base chains drop these packets.

    Rules that drop packets only sometimes, such as rate limits, are ignored. Raises ValueError for an invalid ruleset.
    """
    tables: dict[tuple[str, str], list[Entry]] = {}
    for entry in entries:
        ((kind, what),) = entry.items()
        if kind in ("chain", "rule", "set", "map"):
            tables.setdefault((what["family"], what["table"]), []).append(entry)
    for table in tables.values():
        chains = [entry["chain"] for entry in table if "hook" in entry.get("chain", {})]
        if chains:
            rules = _Rules(table)
            for chain in chains:
                yield from _find_in_chain(chain, rules, packets)


class _Rules:
    """Evaluates single rules of a table's base chains."""

    def __init__(self, table: list[Entry]) -> None:
        text = json.dumps({"nftables": table})
        self._filter = PacketFilter(text)
        self._dropping = PacketFilter(text.replace('"accept": null', '"drop": null'))
        self.numbers = Counter(entry["rule"]["chain"] for entry in table if "rule" in entry)
        """The number of rules in each chain."""

    def end(self, chain: Chain, place: int, packet: Packet) -> bool:
        """Return True if the rule at index `place` is certain to either accept or drop the packet."""
        return self._dropping.fate_by_rule(chain, place, packet) is Fate.DROPPED

    def may_drop(self, chain: Chain, place: int, packet: Packet) -> bool:
        return self._filter.fate_by_rule(chain, place, packet) is not Fate.ACCEPTED


def _find_in_chain(chain: Entry, rules: _Rules, packets: Iterable[Packet]) -> Iterator[Barrier]:
    key = chain["family"], chain["table"], chain["name"]
    closed = PacketFilter(json.dumps({"nftables": [{"chain": {**chain, "policy": "drop"}}]}))
    left = [packet for packet in packets if closed.fate(packet)[0] is Fate.DROPPED]  # the others do not pass this chain
    number = rules.numbers[chain["name"]]
    for place in range(number):
        if not left:
            return
        for packet in [packet for packet in left if rules.end(key, place, packet)]:
            left.remove(packet)
            if rules.may_drop(key, place, packet):
                strangers = _strangers(packet)
                general = all(rules.end(key, place, one) and rules.may_drop(key, place, one) for one in strangers)
                yield Barrier(packet, key, chain["hook"], place, general)
    if chain.get("policy") == "drop":
        yield from (Barrier(packet, key, chain["hook"], number, True) for packet in left)


def _strangers(packet: Packet) -> tuple[Packet, Packet]:
    """Return two copies of a packet that are not cluster traffic: one with other ports, and one with another peer."""
    address = _STRANGERS[packet.family]
    return (
        packet._replace(source_port=_OTHER_PORT, target_port=_OTHER_PORT),
        packet._replace(source=address) if packet.inward else packet._replace(target=address),
    )

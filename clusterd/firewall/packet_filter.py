"""Determines whether nftables accepts a packet, by evaluating the ruleset.

Rules can depend on facts that are unknown here, such as marks or rate limits. If such a rule may drop a packet, the
packet's fate is UNKNOWN.
"""

from __future__ import annotations

import ipaddress
import json
from collections.abc import Callable, Iterable, Mapping
from enum import Enum
from types import MappingProxyType
from typing import Any, NamedTuple

from clusterd.firewall.iptables import translate_rules

_INWARD, _OUTWARD = ("ingress", "prerouting", "input"), ("output", "postrouting")
_NUMBERS = {"udp": 17, "tcp": 6, "ip": 0x0800, "ipv4": 2, "ip6": 0x86DD, "ipv6": 10}
_UNCERTAIN = ("limit", "quota", "connlimit", "ct count", "last", "synproxy", "tproxy", "meter")
_DROPPING_TARGETS = ("REJECT", "DROP")
_PROTOCOLS = ("udp", "tcp", "icmp", "icmpv6", "sctp", "dccp", "esp", "ah", "udplite")
_PROGRAM_DECIDES = ("queue", "fwd", "NFQUEUE", "QUEUE")


class Fate(Enum):
    ACCEPTED = "accepted"
    DROPPED = "dropped"
    UNKNOWN = "unknown"


class Packet(NamedTuple):
    """A packet that this host sends or receives.

    interface: the network interface, or "" if unknown.
    state:     the packet's state in the kernel's connection tracking: new or established.
    protocol:  udp or tcp.
    """

    inward: bool
    source: str
    target: str
    source_port: int
    target_port: int
    interface: str = ""
    state: str = "new"
    protocol: str = "udp"

    @property
    def family(self) -> str:
        return "ip6" if ":" in self.target else "ip"


class _Chain(NamedTuple):
    facts: dict[str, Any]
    rules: list[list[dict[str, Any]]]

    @property
    def name(self) -> str:
        return f"{self.facts['family']} {self.facts['table']} {self.facts['name']}"


class _Outcome(NamedTuple):
    """The possible effects of a rule or chain on a packet. Several are possible if a rule depends on unknown facts.

    accept:  True if the packet may be accepted.
    drop:    the chain that may drop the packet, or None.
    leave:   True if the chain may end without a verdict.
    proceed: True if evaluation may continue with the next rule.
    """

    accept: bool = False
    drop: str | None = None
    leave: bool = False
    proceed: bool = False

    def __or__(self, other: _Outcome) -> _Outcome:
        return _Outcome(*(one or two for one, two in zip(self, other, strict=True)))  # type: ignore[arg-type]


class PacketFilter:
    """Evaluates a ruleset."""

    def __init__(self, ruleset: str, saved: Mapping[str, str] = MappingProxyType({})) -> None:
        """Parse a firewall ruleset.

        ruleset: the output of `nft -j list ruleset`.
        saved:   the output of `iptables-save` for each family (ip, ip6). A chain in this output replaces the
                 chain of the same name in `ruleset`.
        Raises ValueError if the ruleset is invalid.
        """
        self._chains: dict[tuple[str, str, str], _Chain] = {}
        self._sets: dict[tuple[str, str, str], list[Any]] = {}
        try:
            translated = (entry for family, text in saved.items() for entry in translate_rules(text, family))
            for entry in (*json.loads(ruleset)["nftables"], *translated):
                if chain := entry.get("chain"):
                    self._chains[chain["family"], chain["table"], chain["name"]] = _Chain(chain, [])
                elif found := entry.get("set") or entry.get("map"):
                    self._sets[found["family"], found["table"], found["name"]] = found.get("elem", [])
                elif rule := entry.get("rule"):
                    self._chains[rule["family"], rule["table"], rule["chain"]].rules.append(rule["expr"])
        except (LookupError, TypeError, AttributeError) as error:
            raise ValueError(f"cannot read the output of nft: {error!r}") from error

    def fate(self, packet: Packet) -> tuple[Fate, str]:
        """Return what happens to a packet, and the chain that drops or may drop it."""
        doubt = ""
        for chain in self._chains.values():
            fate, drop = self._fate_in(chain, packet)
            if fate is Fate.DROPPED:
                return fate, drop
            doubt = doubt or drop
        return (Fate.UNKNOWN, doubt) if doubt else (Fate.ACCEPTED, "")

    def fate_by_rule(self, base: tuple[str, str, str], place: int, packet: Packet) -> Fate:
        """Return what would happen to a packet if only one rule of a base chain existed.

        base:  the chain's family, table and name.
        place: the rule's number, from 0.
        """
        chain = self._chains[base]
        return self._fate_in(_Chain({**chain.facts, "policy": "accept"}, [chain.rules[place]]), packet)[0]

    def _fate_in(self, chain: _Chain, packet: Packet) -> tuple[Fate, str]:
        """Return what a chain does with a packet, and the chain that drops or may drop it."""
        facts = chain.facts
        if facts["family"] not in ("inet", "netdev", "bridge", packet.family) or facts.get("type") == "nat":
            return Fate.ACCEPTED, ""
        if facts.get("hook") not in (_INWARD if packet.inward else _OUTWARD):
            return Fate.ACCEPTED, ""
        if "dev" in facts and packet.interface and packet.interface not in _elements(facts["dev"]):
            return Fate.ACCEPTED, ""
        end, drops = self._walk(chain, packet, depth=0), facts.get("policy") == "drop"
        drop = end.drop or (chain.name if end.leave and drops else None)
        if not drop:
            return Fate.ACCEPTED, ""
        accepts = end.accept or (end.leave and not drops)
        # Whether the packet crosses a bridge is unknown. Some versions of nft omit the interfaces of `ingress`.
        known = facts["family"] != "bridge" and (facts["hook"] != "ingress" or "dev" in facts)
        return (Fate.DROPPED if known and not accepts else Fate.UNKNOWN), drop

    def _walk(self, chain: _Chain, packet: Packet, depth: int) -> _Outcome:
        found = _Outcome()
        for rule in chain.rules:
            certain = True
            for statement in rule:
                ((kind, value),) = statement.items()
                if kind == "match":
                    matches = self._matches(chain, value, packet)
                    if matches is False:
                        break
                    certain = certain and matches is True
                elif _is_uncertain(kind, value):
                    certain = False
                elif (outcome := self._verdict(chain, kind, value, packet, depth)) is not None:
                    found |= outcome
                    if certain and not outcome.proceed:
                        return found._replace(proceed=False)
        return found._replace(leave=True, proceed=False)

    def _verdict(self, chain: _Chain, kind: str, value: Any, packet: Packet, depth: int) -> _Outcome | None:
        """Return the effect of a statement, or None if it does not decide the packet's fate."""
        if kind == "accept":
            return _Outcome(accept=True)
        name = value["name"] if kind == "xt" else kind
        if name in ("drop", "reject", *_DROPPING_TARGETS):
            return _Outcome(drop=chain.name)
        if name in _PROGRAM_DECIDES:
            return _Outcome(accept=True, drop=chain.name)
        if kind == "return":
            return _Outcome(leave=True)
        if kind in ("jump", "goto"):
            target = self._chains.get((chain.facts["family"], chain.facts["table"], value["target"]))
            if target is None or depth > 16:
                return _Outcome(True, chain.name, True, True)
            end = self._walk(target, packet, depth + 1)
            return end._replace(leave=False, proceed=end.leave) if kind == "jump" else end
        if kind == "vmap":
            return self._look_up(chain, value, packet, depth)
        return None

    def _look_up(self, chain: _Chain, value: Any, packet: Packet, depth: int) -> _Outcome:
        """Return the effect of a verdict map, such as `ct state vmap { established : accept, invalid : drop }`."""
        data, found = value["data"], _Outcome()
        for key, verdict in self._named(chain, data) if isinstance(data, str) else data["set"]:
            matches = self._matches(chain, {"op": "==", "left": value["key"], "right": key}, packet)
            if matches is False:
                continue
            ((kind, target),) = verdict.items() if isinstance(verdict, dict) else ((verdict, None),)
            found |= self._verdict(chain, kind, target, packet, depth) or _Outcome(proceed=True)
            if matches:
                return found
        return found._replace(proceed=True)

    def _named(self, chain: _Chain, name: str) -> list[Any]:
        return self._sets.get((chain.facts["family"], chain.facts["table"], name.removeprefix("@")), [])

    # -- matches -------------------------------------------------------------------------------------------------

    def _matches(self, chain: _Chain, match: dict[str, Any], packet: Packet) -> bool | None:
        """Return whether a packet matches, or None if that is unknown."""
        actual = _field(match["left"], packet)
        if actual is None or isinstance(actual, bool):
            return actual
        right, operator = match["right"], match["op"]
        if operator in ("<", ">", "<=", ">="):
            if not (isinstance(right, int) and isinstance(actual, int)):
                return None
            compare: dict[str, Callable[[int, int], bool]] = {
                "<": int.__lt__, ">": int.__gt__, "<=": int.__le__, ">=": int.__ge__
            }  # fmt: skip
            return compare[operator](actual, right)
        choices = self._named(chain, right) if isinstance(right, str) and right.startswith("@") else right
        found = _any(_equals(actual, one) for one in _elements(choices))
        return found if operator != "!=" or found is None else not found


def _is_uncertain(kind: str, value: Any) -> bool:
    """Return True if a statement acts as a condition that cannot be evaluated here, such as a rate limit."""
    if kind == "xt":  # an extension of iptables, whose options nft does not show
        return value is None or (value["type"] != "target" and value["name"] != "comment")
    return kind in _UNCERTAIN or (kind == "set" and "stmt" in value)  # fixed format


def _any(answers: Iterable[bool | None]) -> bool | None:
    known = list(answers)
    return True if True in known else None if None in known else False


def _elements(value: Any) -> list[Any]:
    if isinstance(value, dict) and "set" in value:
        value = value["set"]
    if not isinstance(value, list):
        value = [value]
    return [one["elem"]["val"] if isinstance(one, dict) and "elem" in one else one for one in value]


def _field(left: Any, packet: Packet) -> str | int | bool | None:
    """Return the packet's value for the left side of a match.

    Return False if the packet has no such field, or None if the value is unknown.
    """
    ((kind, value),) = left.items() if isinstance(left, dict) else (("", left),)
    if kind == "payload" and "field" in value:
        protocol, field = value["protocol"], value["field"]
        if protocol in (packet.protocol, "th"):
            return {"sport": packet.source_port, "dport": packet.target_port}.get(field)
        if protocol in ("ip", "ip6"):
            if protocol != packet.family:
                return False
            known = {"saddr": packet.source, "daddr": packet.target}
            return packet.protocol if field in ("protocol", "nexthdr") else known.get(field)
        return False if protocol in _PROTOCOLS else None
    if kind == "meta":
        interface = packet.interface or None
        own, other = ("iifname", "oifname") if packet.inward else ("oifname", "iifname")
        known_meta = {
            own: interface,
            own.removesuffix("name"): interface,
            other: False,
            other.removesuffix("name"): False,
            "l4proto": packet.protocol,
            "protocol": packet.family,
            "nfproto": "ipv6" if packet.family == "ip6" else "ipv4",
            "pkttype": "host",
        }
        return known_meta.get(value["key"])
    if kind == "ct":
        return {"state": packet.state, "direction": "original" if packet.state == "new" else None}.get(value["key"])
    if kind == "fib" and value.get("result") == "type" and value.get("flags") == ["daddr"]:
        return "local" if packet.inward else "unicast"
    return None


def _equals(actual: str | int, wanted: Any) -> bool | None:
    """Compare a value of the packet with one from a rule, or return None if the rule's value is not understood."""
    if isinstance(wanted, dict):
        if "range" in wanted:
            first, last = wanted["range"]
            if isinstance(actual, int) and isinstance(first, int):
                return first <= actual <= int(last)
            ip = _address(actual)
            ends = _address(first), _address(last)
            return None if ip is None or None in ends else int(ends[0]) <= int(ip) <= int(ends[1])  # type: ignore[arg-type]
        if "prefix" in wanted:
            ip = _address(actual)
            return ip is not None and ip in ipaddress.ip_network(
                f"{wanted['prefix']['addr']}/{wanted['prefix']['len']}"
            )
        return None
    if isinstance(actual, str) and isinstance(wanted, int):
        return _NUMBERS.get(actual) == wanted
    if isinstance(actual, str) and isinstance(wanted, str):
        if wanted.endswith("*"):
            return actual.startswith(wanted[:-1])
        one, other = _address(actual), _address(wanted)
        return one == other if one is not None and other is not None else actual == wanted
    return actual == wanted if isinstance(wanted, int) else None


def _address(text: Any) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
    try:
        return ipaddress.ip_address(text) if isinstance(text, str) else None
    except ValueError:
        return None

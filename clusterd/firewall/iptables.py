"""Translates the output of `iptables-save` to the JSON format of `nft`.

iptables stores its rules in nftables, but nft shows only the names of iptables' extensions, such as `multiport`.
"""

from __future__ import annotations

import re
import shlex
from typing import Any

Statement = dict[str, Any]
_HOOKS = {"PREROUTING", "INPUT", "FORWARD", "OUTPUT", "POSTROUTING"}
_VERDICTS = {"ACCEPT": "accept", "DROP": "drop", "REJECT": "reject", "RETURN": "return"}
_PORTS = {"--dport": "dport", "--dports": "dport", "--sport": "sport", "--sports": "sport"}
_MODULES = {"udp", "tcp", "icmp", "icmp6", "multiport", "conntrack", "state", "comment", "addrtype"}
"""Extensions that only have an effect through their options."""


def translate_rules(saved: str, family: str) -> list[dict[str, Any]]:
    """Translate the output of `iptables-save` into a list of chains and rules in nft's JSON format.

    family: the address family, `ip` or `ip6`.
    """
    found: list[dict[str, Any]] = []
    chains: set[str] = set()
    table = ""
    for line in saved.splitlines():
        if line.startswith("*"):
            table, chains = line[1:], set()
        elif line.startswith(":"):
            name, policy, *_ = line[1:].split()
            chain = {"family": family, "table": table, "name": name, "type": "nat" if table == "nat" else "filter"}
            if name in _HOOKS and policy != "-":
                chain |= {"hook": name.lower(), "policy": policy.lower()}
            chains.add(name)
            found.append({"chain": chain})
        elif line.startswith("-A "):
            _, name, *words = shlex.split(line)
            expression = _translate_rule(words, family, chains)
            found.append({"rule": {"family": family, "table": table, "chain": name, "expr": expression}})
    return found


def _translate_rule(words: list[str], family: str, chains: set[str]) -> list[Statement]:
    """Translate one iptables rule into nft statements.

    words: the rule's options and their values.
    """
    statements: list[Statement] = []
    operator = "=="
    while words:
        option = words.pop(0)
        if option == "!":
            operator = "!="
            continue
        value = words.pop(0) if option == "--comment" or (words and not words[0].startswith(("-", "!"))) else ""
        if option in ("-j", "-g"):  # the remaining words are options of the target
            return [*statements, _translate_target(value, "jump" if option == "-j" else "goto", chains)]
        if option == "--comment" or (option == "-m" and value in _MODULES):
            continue
        match = _translate_match(option, value, family)
        if match is None:
            statements.append({"xt": {"type": "match", "name": option}})
        else:
            left, right = match
            statements.append({"match": {"op": operator, "left": left, "right": right}})
        operator = "=="
    return statements


def _translate_match(option: str, value: str, family: str) -> tuple[Statement, Any] | None:
    """Return the field that an option compares and the value to compare it with, or None for unknown options."""
    address, _, length = value.partition("/")
    if option in ("-s", "-d") and length.isdecimal():
        field = "saddr" if option == "-s" else "daddr"
        return {"payload": {"protocol": family, "field": field}}, {"prefix": {"addr": address, "len": int(length)}}
    if option in ("-i", "-o"):
        return {"meta": {"key": "iifname" if option == "-i" else "oifname"}}, re.sub(r"\+$", "*", value)
    if option == "-p":
        return {"meta": {"key": "l4proto"}}, int(value) if value.isdecimal() else value
    if option in _PORTS:
        ports = [[int(port) for port in one.split(":")] for one in value.split(",")]
        listed = [{"range": one} if len(one) == 2 else one[0] for one in ports]
        return {"payload": {"protocol": "th", "field": _PORTS[option]}}, {"set": listed}
    if option in ("--ctstate", "--state"):
        return {"ct": {"key": "state"}}, value.lower().split(",")
    if option == "--dst-type":
        return {"fib": {"result": "type", "flags": ["daddr"]}}, value.lower()
    return None


def _translate_target(name: str, kind: str, chains: set[str]) -> Statement:
    if name in chains:
        return {kind: {"target": name}}
    return {_VERDICTS[name]: None} if name in _VERDICTS else {"xt": {"type": "target", "name": name}}

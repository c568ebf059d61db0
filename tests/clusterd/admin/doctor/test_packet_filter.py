"""Tests of the firewall check on rulesets in the format of `nft -j list ruleset`."""

from __future__ import annotations

import json
from typing import Any

import pytest

from clusterd.admin.doctor.network import check_ruleset
from clusterd.firewall.packet_filter import Packet
from tests.clusterd.admin.doctor.rows import shown, state_and_message

DPORT, SPORT = ({"payload": {"protocol": "udp", "field": field}} for field in ("dport", "sport"))
ACCEPT, DROP, REJECT = {"accept": None}, {"drop": None}, {"reject": {"type": "icmpx", "expr": "port-unreachable"}}
STATE = {"ct": {"key": "state"}}
PORTS = {"range": [5405, 5412]}
IN = [Packet(True, "10.0.0.2", "10.0.0.1", port, port, "eth0") for port in (5405, 5406)]
OUT = [Packet(False, "10.0.0.1", "10.0.0.2", port, port, "eth0") for port in (5405, 5406)]


def when(left: Any, right: Any, operator: str = "==") -> Any:
    return {"match": {"op": operator, "left": left, "right": right}}


def meta(key: str, value: str) -> Any:
    return when({"meta": {"key": key}}, value)


def ruleset(policy: str, *rules: Any, hook: str = "input", family: str = "inet") -> str:
    """Return a ruleset with one chain. rules: lists of statements."""
    place = {"family": family, "table": "filter"}
    chain = {**place, "name": hook, "type": "filter", "hook": hook, "prio": 0, "policy": policy}
    other = {**place, "name": "other"}
    ports = {**place, "name": "ports", "type": "inet_service", "elem": [22, {"range": [5400, 5410]}]}
    entries = [{"rule": {**place, "chain": hook, "expr": [{"counter": {}}, *expr]}} for expr in rules]
    entries.append({"rule": {**place, "chain": "other", "expr": [when(DPORT, 5406), DROP]}})
    return json.dumps({"nftables": [{"metainfo": {}}, {"set": ports}, {"chain": chain}, {"chain": other}, *entries]})


@pytest.mark.parametrize(
    "policy, rules, state",
    [
        ("accept", [], "ok"),
        ("drop", [], "problem"),
        ("drop", [[when(DPORT, 22), ACCEPT]], "problem"),
        ("drop", [[when(DPORT, 5405), ACCEPT]], "problem"),  # link 1 is forgotten, as the reference's rules do
        ("drop", [[when(DPORT, {"range": [5405, 5412]}), ACCEPT]], "ok"),
        ("drop", [[when(DPORT, {"set": [22, {"range": [5400, 5410]}]}), ACCEPT]], "ok"),
        ("drop", [[when(DPORT, "@ports"), ACCEPT]], "ok"),
        ("drop", [[meta("iifname", "eth*"), ACCEPT]], "ok"),
        ("drop", [[meta("iifname", "lo"), ACCEPT]], "problem"),
        ("accept", [[when(DPORT, 5405), REJECT]], "problem"),
        ("accept", [[when(DPORT, 5407), REJECT]], "ok"),
        ("accept", [[when(DPORT, 5000, ">"), DROP]], "problem"),
        ("accept", [[meta("l4proto", "udp"), DROP]], "problem"),  # a last rule that drops all UDP
        ("accept", [[{"log": None}, DROP]], "problem"),
        ("accept", [[when(DPORT, 5405, "!="), ACCEPT], [REJECT]], "problem"),
        ("accept", [[{"jump": {"target": "other"}}]], "problem"),
        ("accept", [[when(DPORT, 5405), {"goto": {"target": "other"}}], [DROP]], "problem"),
        ("drop", [[when({"payload": {"protocol": "ip", "field": "saddr"}}, "10.0.0.2"), ACCEPT]], "ok"),
        (
            "drop",
            [
                [
                    when(
                        {"payload": {"protocol": "ip", "field": "saddr"}}, {"prefix": {"addr": "10.1.0.0", "len": 16}}
                    ),
                    ACCEPT,
                ]
            ],
            "problem",
        ),
        ("drop", [[when({"payload": {"protocol": "ip6", "field": "saddr"}}, "fd00::2"), ACCEPT]], "problem"),
        ("drop", [[when(STATE, ["established", "related"], "in"), ACCEPT]], "warning"),
        (
            "drop",
            [[{"vmap": {"key": STATE, "data": {"set": [["invalid", DROP], ["established", ACCEPT]]}}}]],
            "warning",
        ),
        ("accept", [[{"vmap": {"key": DPORT, "data": {"set": [[5406, {"jump": {"target": "other"}}]]}}}]], "problem"),
        ("accept", [[{"vmap": {"key": DPORT, "data": {"set": [[5405, {"return": None}]]}}}], [DROP]], "problem"),
        ("accept", [[{"vmap": {"key": DPORT, "data": {"set": [[PORTS, {"return": None}]]}}}], [DROP]], "ok"),
        ("drop", [[when({"meta": {"key": "mark"}}, 7), {"return": None}], [ACCEPT]], None),
        ("accept", [[{"queue": {"num": 0}}]], None),  # another program decides
        ("accept", [[{"meter": {"key": DPORT, "stmt": {"limit": {"rate": 5, "inv": True}}}}, DROP]], None),
        ("accept", [[when({"fib": {"result": "type", "flags": ["daddr"]}}, "local"), DROP]], "problem"),
        ("accept", [[{"xt": {"type": "match", "name": "comment"}}, DROP]], "problem"),
        ("accept", [[{"limit": {"rate": 5}}, DROP]], None),  # not known: not checked
        ("drop", [[{"xt": {"type": "match", "name": "recent"}}, ACCEPT]], None),
        ("accept", [[when({"meta": {"key": "mark"}}, 7), DROP]], None),
    ],
)
def test_received_packets(policy: str, rules: list[Any], state: str | None):
    """Only rules that certainly accept the packets are in order."""
    assert shown(check_ruleset(ruleset(policy, *rules), IN))["state"] == state


def test_sent_packets():
    """Rules for sent packets may name the own port. Rules for received ones do not affect them."""
    rejecting = ruleset("accept", [when(SPORT, 5405), REJECT], hook="output")
    assert state_and_message(check_ruleset(rejecting, [*IN, *OUT])) == (
        "problem",
        "chain inet filter output drops UDP 5405 to 10.0.0.2",
    )
    assert shown(check_ruleset(ruleset("drop"), OUT))["state"] == "ok"


def test_rules_of_the_other_ip_version():
    assert shown(check_ruleset(ruleset("drop", family="ip6"), IN))["state"] == "ok"
    assert shown(check_ruleset(ruleset("drop", family="ip"), IN))["state"] == "problem"


def test_rules_of_other_interfaces_and_bridges():
    """Packets may or may not cross a bridge, so its rules are never considered certain."""
    other = ruleset("drop", family="netdev").replace('"hook": "input"', '"hook": "ingress", "dev": "eth1"')
    assert shown(check_ruleset(other, IN))["state"] == "ok"
    assert shown(check_ruleset(other.replace("eth1", "eth0"), IN))["state"] == "problem"
    assert shown(check_ruleset(ruleset("drop", family="bridge"), IN))["state"] is None


UFW = """\
*filter
:INPUT DROP [0:0]
:OUTPUT ACCEPT [0:0]
:ufw-before-input - [0:0]
:ufw-not-local - [0:0]
:ufw-user-input - [0:0]
-A INPUT -j ufw-before-input
-A ufw-before-input -i lo -j ACCEPT
-A ufw-before-input -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
-A ufw-before-input -p icmp -m icmp --icmp-type 8 -j ACCEPT
-A ufw-before-input -j ufw-not-local
-A ufw-before-input -d 224.0.0.251/32 -p udp -m udp --dport 5353 -j ACCEPT
-A ufw-before-input -j ufw-user-input
-A ufw-not-local -m addrtype --dst-type LOCAL -j RETURN
-A ufw-not-local -m limit --limit 3/min --limit-burst 10 -j LOG --log-prefix "[UFW BLOCK] "
-A ufw-not-local -j DROP
-A ufw-user-input RULE
COMMIT
"""


@pytest.mark.parametrize(
    "rule, state",
    [
        ("-p tcp -m tcp --dport 22 -j ACCEPT", "warning"),
        ("-p udp -m udp --dport 5405 -j REJECT --reject-with icmp-port-unreachable", "warning"),
        ("-p udp -m udp --dport 5405 -j ACCEPT", "warning"),  # link 1 is missing
        ("-p udp -m udp --dport 5405:5412 -j ACCEPT", "ok"),
        ('-p udp -m multiport --dports 5405,5406 -m comment --comment "-j DROP" -j ACCEPT', "ok"),
        ("! -s 10.9.0.0/16 ! -i eth1 -j ACCEPT", "ok"),
        ("-s 10.0.0.2/32 -i eth+ -p 17 -j ACCEPT", "ok"),
        ("-p udp -m socket --transparent -j ACCEPT", None),
        ("-s 10.0.0.2/255.0.0.255 -j ACCEPT", None),
    ],
)
def test_rules_of_iptables_and_ufw(rule: str, state: str | None):
    """nft does not show the options of iptables' extensions, so `iptables-save` is read too."""
    listed = json.dumps({"nftables": [{"chain": {"family": "ip", "table": "filter", "name": "ufw-user-input"}}]})
    found = check_ruleset(listed, [*IN, *OUT], {"ip": UFW.replace("RULE", rule), "ip6": ""})
    assert shown(found)["state"] == state
    if state == "warning":
        assert shown(found)["advice"].startswith("ufw prepend allow 540") and shown(found)["advice"].endswith("/udp")


def test_suggested_rule():
    """The rule accepts the ports of this cluster, and precedes a final rule that drops everything."""
    found = check_ruleset(ruleset("drop", [when(DPORT, 22), ACCEPT]), IN)
    assert shown(found)["message"] == "chain inet filter input drops UDP 5405, 5406 from 10.0.0.2"
    assert shown(found)["advice"] == "nft insert rule inet filter input udp dport { 5405, 5406 } accept"


def test_suggested_command_for_firewalld():
    """A rule that was added with nft would be lost when firewalld reloads its rules."""
    found = check_ruleset(ruleset("drop").replace('"table": "filter"', '"table": "firewalld"'), IN)
    assert shown(found)["advice"] == (
        "firewall-cmd --permanent --add-port=5405/udp --add-port=5406/udp && firewall-cmd --reload"
    )


def test_unreadable_ruleset():
    assert shown(check_ruleset('{"nftables": [{"rule": {"family": "ip"}}]}', IN))["state"] is None

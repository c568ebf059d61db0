"""The warning about a firewall that blocks browsers."""

from __future__ import annotations

from typing import Any

import pytest

from clusterd.firewall.blocked_ports import check_ports
from clusterd.firewall.packet_filter import Packet
from tests.clusterd.admin.doctor.test_packet_filter import ACCEPT, DROP, ruleset, when

BROWSER = Packet(True, "10.0.0.2", "10.0.0.2", 40000, 0, "eth0", protocol="tcp")
TCP, UDP = ({"payload": {"protocol": protocol, "field": "dport"}} for protocol in ("tcp", "udp"))


@pytest.mark.parametrize(
    ("policy", "rules", "blocked"),
    [
        ("accept", [], ""),
        ("drop", [], "8007 and 8006"),
        ("drop", [[when(TCP, 8006), ACCEPT]], "8007"),
        ("drop", [[when({"meta": {"key": "iif"}}, "lo"), ACCEPT]], "8007 and 8006"),
        ("drop", [[when(UDP, {"range": [8006, 8007]}), ACCEPT]], "8007 and 8006"),
        ("accept", [[when({"meta": {"key": "l4proto"}}, "tcp"), DROP]], "8007 and 8006"),
        ("accept", [[when({"meta": {"key": "l4proto"}}, "udp"), DROP]], ""),
        ("drop", [[when({"payload": {"protocol": "ip", "field": "saddr"}}, "10.0.0.2"), ACCEPT]], ""),
    ],
)
def test_blocked_ports_are_reported_with_a_remedy(policy: str, rules: list[Any], blocked: str):
    found = check_ports(ruleset(policy, *rules), {}, BROWSER, (8007, 8006))
    assert found.partition(";")[0] == (f"this host's firewall blocks browsers on TCP {blocked}" if blocked else "")
    assert not blocked or "nft insert rule inet filter input tcp dport" in found

"""Tests that every file that corosync runs is converted, and that each change and problem names its line."""

from __future__ import annotations

import pytest

from clusterd.admin.importing import old_config
from clusterd.admin.importing.findings import Findings
from clusterd.admin.importing.findings import describe as describe_problem
from clusterd.config.schema import NodeSelector, load_config
from clusterd.config.version import equal_except_version
from tests.clusterd.admin.importing.old_host import KEYS, OLD, REAL, describe

pytestmark = pytest.mark.usefixtures("host")
IDS = (1, 2, 3, 4, 100, 1000, 1001, 1002)
THIRD = "node {\nring0_addr: 127.0.0.3\nname: hp3\nnodeid: 3\n}\n}\nquorum {"
DEVICE = "device {\nmodel: net\nnet {\nhost: 10.0.0.9\ntls: off\n}\n}"


@pytest.mark.parametrize("text", REAL, ids=range(1, len(REAL) + 1))
def test_a_real_file_is_converted_and_comes_back(text: bytes) -> None:
    keys, names = {node: f"{node + 1:064x}" for node in IDS}, {node: f"host{node}" for node in IDS}
    converted = old_config.convert(text, keys, names)
    config = load_config(converted, NodeSelector(id=1000 if b"nodeid: 1000" in text else 1))
    assert config.warnings == ()
    assert len(config.votes) == text.count(b"ring0_addr")
    assert equal_except_version(old_config.convert(converted, keys, names), converted)
    assert old_config.convert_back(converted, text) == text


def edit(changes: dict[str, str]) -> bytes:
    text = OLD.decode()
    for old, new in changes.items():
        assert old in text
        text = text.replace(old, new)
    return text.encode()


def in_totem(lines: str) -> dict[str, str]:
    return {"transport: knet": lines}


@pytest.mark.parametrize(
    "changes, line, note, expected",
    [
        (in_totem("transport: udpu"), 6, "change transport from udpu to knet", {"totem.transport": "knet"}),
        (in_totem("transport: udp"), 2, "add ip_version", {"totem.ip_version": "ipv4"}),
        (in_totem("secauth: none"), 6, "remove secauth", {"totem.secauth": None}),
        (in_totem("keyfile: /root/key"), 6, "remove keyfile", {"totem.keyfile": None}),
        (in_totem("rrp_mode: passive"), 6, "remove rrp_mode", {"totem.rrp_mode": None}),
        (in_totem("token: 1000\ntoken: +2000"), 6, "line 7 overrides", {"totem.token": "2000"}),
        (in_totem("join: 1000"), 2, "add token: 3000", {"totem.join": "1000"}),
        (in_totem("token: 1000\ntoken_retransmit: 1200"), 7, "remove token_retransmit", {"totem.token": "1000"}),
        (in_totem("interface {\nttl: 1\nmcastport: 7\n}"), 7, "remove ttl", {"totem.interface.0.mcastport": "7"}),
        (in_totem("interface {\nknet_transport: sctp\n}"), 7, "to udp", {"totem.interface.0.knet_transport": "udp"}),
        (in_totem("interface {\nknet_ping_interval: 500\n}"), 2, "add token", {"totem.token": "3000"}),
        (in_totem("interface {\nknet_ping_interval: 5000\n}"), 7, "remove knet_ping", {"totem.token": None}),
        (
            in_totem("interface {\nmcastport: 7\n}\ninterface {\nringnumber: 0\n}"),
            6,
            "also for link 0",
            {"totem.interface.0.mcastport": "7"},
        ),
        (
            in_totem("interface {\nringnumber: 0\nmcastport: 6000\n}\ninterface {\nringnumber: 1\nmcastport: 7000\n}"),
            11,
            "remove ringnumber, because corosync 3 ignores it",
            {"totem.interface.0.mcastport": "7000", "totem.interface.1.mcastport": None},
        ),
        ({"    cluster_name: office\n": ""}, 2, "add cluster_name", {"totem.cluster_name": "imported"}),
        ({"        name: hp1\n": ""}, 11, "add name: hp1", {"nodelist.node.1.name": "hp1"}),
        ({"127.0.0.2\n        name: hp2": "b.lan"}, 16, "add name: b.lan", {"nodelist.node.2.name": "b.lan"}),
        ({"        nodeid: 1\n": "", "nodeid: 2": "nodeid: 1"}, 11, "add nodeid: 2", {"nodelist.node.2.name": "hp1"}),
        ({"nodeid: 2": "nodeid: 168361985"}, 19, "from 168361985 to 2", {"nodelist.node.2.name": "hp2"}),
        ({"nodeid: 2": "nodeid: 02\nsite: b"}, 19, "from 02 to 2", {"nodelist.node.2.site": "b"}),
        ({"}\nquorum {": THIRD}, 29, "each of the 3 nodes", {"quorum.two_node": None}),
        ({"two_node: 1": "two_node: 2"}, 24, "from 2 to 1", {"quorum.two_node": "1"}),
        ({"two_node: 1": "two_node: 1\nauto_tie_breaker: 1"}, 24, "remove two_node", {"quorum.wait_for_all": "1"}),
        ({"two_node: 1": "auto_tie_breaker: 1", "}\nquorum {": THIRD}, 29, "odd", {"quorum.auto_tie_breaker": None}),
        ({"two_node: 1": "auto_tie_breaker_node: 2"}, 24, "no effect", {"quorum.auto_tie_breaker_node": None}),
        ({"two_node: 1": "expected_votes: 8"}, 24, "could not become quorate", {"quorum.expected_votes": None}),
        (
            {"two_node: 1": "last_man_standing: 1", "nodeid: 2": "nodeid: 2\nquorum_votes: 2"},
            25,
            "several votes",
            {"quorum.last_man_standing": None},
        ),
        ({"    provider: corosync_votequorum\n": ""}, 22, "a majority is needed", {}),
        ({"two_node: 1": DEVICE}, 24, "add votes: 1", {"quorum.device.net.host": "10.0.0.9"}),
        ({"two_node: 1": DEVICE, "}\nquorum {": THIRD}, 29, "no vote", {"quorum.device.votes": "0"}),
        ({"# written by pcs": "logging {\nto_syslog: true\n}"}, 2, "remove to_syslog", {}),
        ({"# written by pcs": "service {\nname: pacemaker\n}"}, 1, "the section service", {"service.name": None}),
        ({"# written by pcs": "uidgid {\ngid: a\ngid: b\n}"}, 3, "new section", {"uidgid.0.gid": "a"}),
    ],
)
def test_a_conversion_is_listed_with_its_line(
    changes: dict[str, str], line: int, note: str, expected: dict[str, str | None]
) -> None:
    config = old_config.try_conversion(edit(changes), {}, findings := Findings())
    assert config is not None, describe(findings)
    assert [one["line"] for one in findings.conversions if note in one["message"]][:1] == [line], findings.conversions
    assert {path: config.flat.get(path) for path in expected} == expected
    assert config.warnings == ()


def test_all_problems_have_their_lines_in_the_original_file() -> None:
    """The conversion has removed and added lines before them."""
    changes = {"    cluster_name: office\n": "", "knet": "tcp", "name: hp2": "name: hp1", "two_node": "device.model"}
    assert old_config.try_conversion(edit(changes), {}, findings := Findings()) is None
    assert [problem["line"] for problem in findings.problems] == [5, 17, 23]


def test_a_key_in_the_file_is_neither_shown_nor_shared() -> None:
    text = edit(in_totem("key: " + "secret" * 30))
    old_config.try_conversion(text, {}, findings := Findings())
    assert "secret" not in repr(findings) and b"secret" not in old_config.convert(text, KEYS, {})


def test_a_shorter_timeout_is_announced() -> None:
    old_config.try_conversion(edit({"}\nquorum {": THIRD, **in_totem("token: 5000")}), {}, findings := Findings())
    (warning,) = map(describe_problem, findings.warnings)
    assert "after 5000 ms; corosync waits 5650 ms" in warning and "set totem.token 5650" in warning


@pytest.mark.parametrize("high_bit, expected", [("no", 0xC0A80002), ("yes", 0x40A80002)])
def test_corosync_numbers_a_node_by_its_address(high_bit: str, expected: int) -> None:
    changes = {**in_totem(f"clear_node_high_bit: {high_bit}"), "127.0.0.2": "192.168.0.2", "        nodeid: 2\n": ""}
    assert old_config.list_corosync_ids(edit(changes)) == [1, expected]


def test_files_that_differ_only_in_what_is_removed_count_as_the_same() -> None:
    one, other = (edit(in_totem(f"interface {{\nbindnetaddr: 10.0.0.{n}\n}}\nnodeid: {n}")) for n in (1, 2))
    assert old_config.digest_of(one) == old_config.digest_of(other)
    assert old_config.digest_of(one) != old_config.digest_of(one.replace(b"office", b"lab"))

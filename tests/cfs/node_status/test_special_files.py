"""Tests the special files, byte by byte where the text of pmxcfs is known (cfs/node_status/special_files.py)."""

from __future__ import annotations

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cfs.node_status import special_files
from cfs.node_status.cluster_log import ClusterLogEntry
from cfs.node_status.special_files import ClusterInfo, MemberInfo

CLUSTER = ClusterInfo("factlab", 7, 3, True)
NODES = [
    MemberInfo("fx1", 1, True, "10.79.0.1"),
    MemberInfo("fx2", 2, True, "10.79.0.2"),
    MemberInfo("fx3", 3, False, "10.79.0.3"),
]


def test_members_of_a_cluster() -> None:
    """`.members` is identical to that of pmxcfs."""
    assert (
        special_files.format_members("fx1", 18, CLUSTER, NODES)
        == """{
"nodename": "fx1",
"version": 18,
"cluster": { "name": "factlab", "version": 7, "nodes": 3, "quorate": 1 },
"nodelist": {
  "fx1": { "id": 1, "online": 1, "ip": "10.79.0.1"},
  "fx2": { "id": 2, "online": 1, "ip": "10.79.0.2"},
  "fx3": { "id": 3, "online": 0, "ip": "10.79.0.3"}
  }
}
"""
    )


def test_members_of_a_standalone_node() -> None:
    """On a standalone node, `.members` has two fields on four lines."""
    assert special_files.format_members("fxz", 0) == '{\n"nodename": "fxz",\n"version": 0\n}\n'


def test_an_unknown_address_is_left_out() -> None:
    """`ip` is missing while the address is unknown."""
    text = special_files.format_members("n1", 1, CLUSTER, [MemberInfo("n1", 1, True, None)])
    assert json.loads(text)["nodelist"] == {"n1": {"id": 1, "online": 1}}


def test_stale_file_is_marked() -> None:
    """A stale file has `"stale": 1` at the end and is otherwise unchanged."""
    stale = json.loads(special_files.format_members("fx1", 18, CLUSTER, NODES, stale=True))
    assert stale.pop("stale") == 1
    assert stale == json.loads(special_files.format_members("fx1", 18, CLUSTER, NODES))
    assert json.loads(special_files.mark_stale(special_files.format_vmlist(3, []))) == {"version": 3, "stale": 1}


def test_vmlist() -> None:
    """`.vmlist` is sorted by number, and has only the version if there are no guests."""
    text = special_files.format_vmlist(149, [(1000, "fx2", "lxc", 3), (102, "fx1", "qemu", 24)])
    assert '"102": { "node": "fx1", "type": "qemu", "version": 24 },\n' in text
    assert json.loads(text) == {
        "version": 149,
        "ids": {
            "102": {"node": "fx1", "type": "qemu", "version": 24},
            "1000": {"node": "fx2", "type": "lxc", "version": 3},
        },
    }
    assert json.loads(special_files.format_vmlist(1, [])) == {"version": 1}


def test_version_counters() -> None:
    """`.version` has a counter for each observed file and for each status value."""
    text = special_files.format_version(5, 6, 7, {"user.cfg": 1}, {"fx1": {"tasklist": 22}, "fx2": {}})
    expected = {"starttime": 5, "clinfo": 6, "vmlist": 7, "user.cfg": 1, "kvstore": {"fx1": {"tasklist": 22}}}
    assert json.loads(text) == expected
    assert json.loads(special_files.format_version(5, 6, 7, {}, {}))["kvstore"] == {}


def test_clusterlog_escapes_characters() -> None:
    """`.clusterlog` writes non-ASCII and control characters as pmxcfs does, and escapes a backslash correctly."""
    entry = ClusterLogEntry(
        2, 1795345182_000_000, 6825, 6, "root@pam", "pvedaemon", 'starting task "x" \u00e4\n end \\'
    )
    assert (
        special_files.format_clusterlog([("fx1", entry)])
        == r"""{
"data": [
{"uid": 2, "time": 1795345182, "pri": 6, "tag": "pvedaemon", "pid": 6825, "node": "fx1", "user": "root@pam", "msg": "starting task \"x\" \u00e4#010 end \\"}
]
}
"""  # noqa: E501
    )
    assert json.loads(special_files.format_clusterlog([])) == {"data": []}


@pytest.mark.slow
@given(st.text(), st.text())
def test_any_text_is_json_and_ascii(name: str, text: str) -> None:
    """Any text in names and messages results in valid JSON with the same number of lines."""
    log = special_files.format_clusterlog([(name, ClusterLogEntry(1, 0, 0, 0, text, name, text))])
    assert log.isascii() and log.count("\n") == 5
    json.loads(log)
    json.loads(special_files.format_version(1, 1, 1, {name: 1}, {name: {text: 1}}))


def test_metrics_and_debug_are_plain_text() -> None:
    """`.rrd` has one line per key, and `.debug` is `0` or `1`."""
    assert (
        special_files.format_rrd([("pve2-node/fx1", "1:2"), ("pve2.3-vm/100", "3")])
        == "pve2-node/fx1:1:2\npve2.3-vm/100:3\n"
    )
    assert (special_files.format_debug(False), special_files.format_debug(True)) == ("0\n", "1\n")

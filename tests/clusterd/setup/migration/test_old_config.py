"""Tests that corosync.conf survives the way to clusterd and back."""

from __future__ import annotations

import pytest

from clusterd.client import Conflict
from clusterd.config import amend
from clusterd.config.schema import NodeSelector, load_config
from clusterd.setup.migration import old_config

OLD = b"""\
# written by pcs
totem {
    version: 2
    cluster_name: office
    config_version: 3
    transport: knet
    crypto_cipher: none
    crypto_hash: none
}
nodelist {
    node {
        ring0_addr: 127.0.0.1
        name: hp1
        nodeid: 1
    }
    node {
        ring0_addr: 10.0.0.2
        name: hp2
        nodeid: 2
    }
}
quorum {
    provider: corosync_votequorum
    two_node: 1
}
"""
KEYS = {1: "1" * 64, 2: "2" * 64}


def test_clusterd_accepts_the_converted_file() -> None:
    """Encryption cannot be disabled. Comments and options stay."""
    found = load_config(old_config.convert(OLD, KEYS), NodeSelector(id=2))
    assert (found.cluster_name, found.config_version, found.quorum.two_node) == ("office", 4, True)
    assert b"# written by pcs" in found.text


def test_the_usual_logging_settings_cause_no_warnings() -> None:
    """Debian's package and pcs write these keys, so nobody has chosen them."""
    keys = "fileline: off", "to_stderr: yes", "to_logfile: yes", "logfile: /var/log/corosync.log", "timestamp: on"
    lines = "logging {", *keys, "logger_subsys {", "subsys: QUORUM", "debug: off", "}", "}", ""
    found = load_config(old_config.convert(OLD + "\n".join(lines).encode(), KEYS), NodeSelector(id=2))
    assert found.warnings == ()


def test_corosync_gets_its_own_file_back() -> None:
    assert old_config.convert_back(old_config.convert(OLD, KEYS), OLD) == OLD


def test_changes_are_kept_on_the_way_back() -> None:
    """The file has no public keys, and a higher version than any before."""
    changed = amend.next_version(old_config.convert(OLD, KEYS), lambda draft: amend.set_votes(draft, 2, 3))
    back = old_config.convert_back(changed, OLD)
    assert b"quorum_votes: 3" in back and b"identity" not in back and b"config_version: 6" in back


def test_a_removed_node_stays_removed() -> None:
    changed = amend.next_version(old_config.convert(OLD, KEYS), lambda draft: amend.remove_node(draft, 2))
    assert b"hp2" not in old_config.convert_back(changed, OLD)


@pytest.mark.parametrize(
    "old, new, reason",
    [
        (b"transport: knet", b"transport: udpu", "it must be knet"),
        (b"        name: hp2\n", b"", "must have a 'name'"),
        (b"        nodeid: 2\n", b"", "nodeid"),
        (b"two_node: 1", b"device {\n model: net\n net {\n host: 10.0.0.9\n }\n }", "quorum device"),
    ],
)
def test_an_unsupported_configuration_is_refused(
    monkeypatch: pytest.MonkeyPatch, old: bytes, new: bytes, reason: str
) -> None:
    monkeypatch.setattr(old_config.socket, "gethostname", lambda: "hp1")
    with pytest.raises(Conflict, match=reason):
        old_config.check(OLD.replace(old, new))

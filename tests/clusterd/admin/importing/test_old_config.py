"""Tests that corosync.conf survives the way to clusterd and back."""

from __future__ import annotations

import pytest

from clusterd.admin.importing import old_config
from clusterd.config import amend
from clusterd.config.schema import NodeSelector, load_config
from tests.clusterd.admin.importing.old_host import KEYS, OLD


def test_clusterd_accepts_the_converted_file() -> None:
    """Encryption cannot be disabled. Comments and options stay."""
    found = load_config(old_config.convert(OLD, KEYS, {}), NodeSelector(id=2))
    assert (found.cluster_name, found.config_version, found.quorum.two_node) == ("office", 4, True)
    assert b"# written by pcs" in found.text


def test_the_usual_logging_settings_cause_no_warnings() -> None:
    """Debian's package and pcs write these keys, so nobody has chosen them."""
    keys = "fileline: off", "to_stderr: yes", "to_logfile: yes", "logfile: /var/log/corosync.log", "timestamp: on"
    lines = "logging {", *keys, "logger_subsys {", "subsys: QUORUM", "debug: off", "}", "}", ""
    found = load_config(old_config.convert(OLD + "\n".join(lines).encode(), KEYS, {}), NodeSelector(id=2))
    assert found.warnings == ()


def test_corosync_gets_its_own_file_back() -> None:
    assert old_config.convert_back(old_config.convert(OLD, KEYS, {}), OLD) == OLD


def test_changes_are_kept_on_the_way_back() -> None:
    """The file has no public keys, and a higher version than any before."""
    changed = amend.next_version(old_config.convert(OLD, KEYS, {}), lambda draft: amend.set_votes(draft, 2, 3))
    back = old_config.convert_back(changed, OLD)
    assert b"quorum_votes: 3" in back and b"identity" not in back and b"config_version: 6" in back


def test_a_removed_node_stays_removed() -> None:
    changed = amend.next_version(old_config.convert(OLD, KEYS, {}), lambda draft: amend.remove_node(draft, 2))
    assert b"hp2" not in old_config.convert_back(changed, OLD)


def test_a_changed_option_leaves_the_rest_of_the_old_file() -> None:
    """Pacemaker causes such a change as soon as it connects."""
    old = OLD.replace(b"knet", b"udpu").replace(b"        nodeid: 2\n", b"")
    changed = amend.next_version(
        old_config.convert(old, KEYS, {}), lambda draft: amend.set_totem(draft, "token", "3000")
    )
    expected = old.replace(b"config_version: 3", b"config_version: 6").replace(b"none\n}", b"none\n    token: 3000\n}")
    assert old_config.convert_back(changed, old) == expected


def test_corosync_finds_its_key_after_a_change_of_the_nodes() -> None:
    old = OLD.replace(b"transport: knet", b"keyfile: /root/key")
    changed = amend.next_version(old_config.convert(old, KEYS, {}), lambda draft: amend.set_votes(draft, 2, 3))
    assert b"keyfile: /root/key" in old_config.convert_back(changed, old)


def test_a_file_that_version_0_3_0_has_imported_comes_back() -> None:
    """That version left unknown keys in the file."""
    old, imported = (
        text.replace(b"transport: knet", b"rrp_mode: none") for text in (OLD, old_config.convert(OLD, KEYS, {}))
    )
    assert old_config.convert_back(imported, old) == old


def test_root_runs_no_heuristic_that_was_added_since() -> None:
    """Users other than root can change clusterd's configuration."""
    device = b"device {\nmodel: net\nnet {\nhost: pi\n}\nheuristics {\nexec_old: /bin/true\n}\n}"
    old = OLD.replace(b"two_node: 1", device)
    changed = old_config.convert(old, KEYS, {}).replace(b"exec_old", b"exec_new: /tmp/x\nexec_old")
    back = old_config.convert_back(changed, old)
    assert b"exec_old" in back and b"exec_new" not in back


@pytest.mark.parametrize("other", [b"", b"exec_new: /tmp/x\n"], ids=["alone", "with a deeper change"])
def test_root_opens_no_path_that_was_changed_since(other: bytes) -> None:
    """corosync would append its log to any file."""
    device = b"device {\nmodel: net\nnet {\nhost: pi\n}\nheuristics {\nexec_old: /bin/true\n}\n}"
    old = OLD.replace(b"two_node: 1", device) + b"logging {\nlogfile: /var/log/own\n}\n"
    changed = old_config.convert(old, KEYS, {}).replace(b"/var/log/own", b"/root/.bashrc")
    back = old_config.convert_back(changed.replace(b"exec_old", other + b"exec_old"), old)
    assert b"/var/log/own" in back and b"bashrc" not in back


DEEP_CHANGE = b"logging {\nlogger_subsys {\nsubsys: QUORUM\ndebug: on\n}\n}\n"
"""With such a change, corosync gets clusterd's text instead of its old one."""


@pytest.mark.parametrize(
    "added",
    [
        b"uidgid {\nuid: evil\n}\n",
        b"uidgid.uid: evil\n",
        b"nozzle {\nname: evil\n}\n",
        b"quorum.device.heuristics.exec_a {\nb: /tmp/evil\n}\n",
        b"quorum.device.net {\nnss_db_dir: /tmp/evil\n}\n",
    ],
)
def test_corosync_gets_no_right_that_was_added_since(added: bytes) -> None:
    """Whom corosync admits can make it log to any file, as root. It also reads a name with dots as a path."""
    old = OLD + b"uidgid {\nuid: own\n}\n"
    back = old_config.convert_back(old_config.convert(old, KEYS, {}) + DEEP_CHANGE + added, old)
    assert b"uid: own" in back and b"QUORUM" in back and b"evil" not in back


def test_the_omitted_rights_are_named() -> None:
    changed = old_config.convert(OLD, KEYS, {}) + b"uidgid {\ngid: 7\n}\nweb {\nterminal: on\n}\n"
    assert old_config.list_new_rights(changed, OLD) == ["uidgid.gid"]

"""Tests the change counters (cfs/node_status/change_counters.py)."""

from __future__ import annotations

from cfs.node_status.change_counters import OBSERVED_FILES, ChangeCounters
from cfs.tree.operations import TreeChange


def change(op: str, path: str, to: str | None = None) -> TreeChange:
    return TreeChange(1, op, path, to, 1, 0)


def test_each_change_of_an_observed_file_is_counted_once() -> None:
    """Writes, renames from or to the file, and removals of the file or its directory are each counted once."""
    versions = ChangeCounters()
    changes = [
        change("put", "user.cfg"),
        change("mv", "user.cfg.tmp", "user.cfg"),
        change("rm", "user.cfg"),
        change("put", "ha/fence.cfg"),
        change("rm", "ha"),
        change("put", "other"),
    ]
    versions.on_changes(changes)
    assert (versions.files["user.cfg"], versions.files["ha/fence.cfg"], versions.files["ha/rules.cfg"]) == (3, 2, 1)
    assert versions.files["storage.cfg"] == 0
    versions.on_changes([change("mv", "priv", "elsewhere")])
    assert versions.files["priv/acme/plugins.cfg"] == 1


def test_files_of_proxmox_ve_8_have_counters() -> None:
    """Version 9 no longer has these files. Without a counter, version 8 reads them again for each request."""
    paths = "priv/ipam.db", "priv/macs.db", "sdn/fabrics/openfabric.cfg", "sdn/fabrics/ospf.cfg"
    versions = ChangeCounters()
    versions.on_changes([change("put", path) for path in paths])
    assert [versions.files[path] for path in paths] == [1] * 4


def test_replaced_tree_increments_all_counters() -> None:
    """A resync increments every counter by one."""
    versions = ChangeCounters()
    versions.on_replaced()
    assert set(versions.files.values()) == {1} and len(versions.files) == len(OBSERVED_FILES) == 47
    assert versions.guests == 1


def test_guest_version_ignores_other_guests() -> None:
    """A change to one guest, even by renaming a temporary file, does not change the versions of others."""
    versions = ChangeCounters()
    one, two = "nodes/n1/lxc/1.conf", "nodes/n1/lxc/2.conf"
    versions.on_changes([change("put", one), change("put", two)])
    before = versions.guest_version(one)
    versions.on_changes([change("put", two + ".tmp.7"), change("mv", two + ".tmp.7", two)])
    assert (versions.guest_version(one), versions.guest_version(two)) == (before, versions.guests)
    versions.on_changes([change("mv", "nodes/n1", "nodes/n3")])
    assert versions.guest_version(one) > before


def test_removed_guest_changes_the_list() -> None:
    """Removing a guest changes the guest list's version."""
    versions = ChangeCounters()
    versions.on_changes([change("put", "nodes/n1/lxc/1.conf")])
    before = versions.guests
    versions.on_changes([change("rm", "nodes/n1/lxc/1.conf")])
    assert versions.guests == before + 1


def test_members_counter_ignores_unchanged_data() -> None:
    """The member counter grows only if the members' data has changed."""
    versions = ChangeCounters()
    for seen in ((1, 2), (1, 2), (1,), (1, 2)):
        versions.update_members(seen)
    assert versions.members == 3

"""Tests the permissions derived from paths (cfs/tree/permissions.py)."""

from __future__ import annotations

import pytest

from cfs.node_status.change_counters import OBSERVED_FILES
from cfs.tree.permissions import (
    Caller,
    after_private,
    is_private,
    may_change,
    may_list,
    may_read,
    may_read_history,
    mode_bits,
)


@pytest.mark.parametrize(
    ("path", "directory", "writable", "bits"),
    [
        ("", True, True, 0o755),
        ("", True, False, 0o755),
        ("a", True, True, 0o755),
        ("a", True, False, 0o555),
        ("a/f", False, True, 0o640),
        ("a/f", False, False, 0o440),
        ("priv", True, True, 0o700),
        ("priv", True, False, 0o500),
        ("priv/x/f", False, True, 0o600),
        ("priv/f", False, False, 0o400),
        ("nodes/n1/priv", True, True, 0o700),
        ("nodes/n1/priv/f", False, True, 0o600),
        ("nodes/n1/pve-ssl.key", False, True, 0o640),
    ],
)
def test_modes(path: str, directory: bool, writable: bool, bits: int) -> None:
    """Modes are 0755 and 0640, or 0700 and 0600 if private; in a read-only store, only the root directory has write
    bits."""
    assert mode_bits(path, directory, writable, Caller.PROXY) == bits


@pytest.mark.parametrize("path", ["private", "a/priv", "nodes/priv", "nodes/n1/private", "xpriv/f", "nodes/n1/a/priv"])
def test_public_paths(path: str) -> None:
    """Only `priv` and `nodes/NAME/priv` are private."""
    assert not is_private(path)


@pytest.mark.parametrize(
    ("caller", "path", "listed", "read", "changed"),
    [
        (Caller.ADMIN, "priv/f", True, True, True),
        (Caller.GROUP, "priv/f", False, False, False),
        (Caller.GROUP, "apps/f", True, True, True),
        (Caller.GROUP, "a/f", True, True, False),
        (Caller.GROUP, "nodes/n1/pve-ssl.key.tmp.7", False, False, False),
        (Caller.VIEWER, "pve-www.key", False, False, False),
        (Caller.GROUP | Caller.PROXY, "nodes/n1/pve-ssl.key", True, True, False),
        (Caller.GROUP | Caller.PROXY, "priv/f", False, False, False),
        (Caller.OTHER, "a/f", True, False, False),
        (Caller.OTHER, "nodes/n1/priv", False, False, False),
    ],
)
def test_access_by_caller(caller: Caller, path: str, listed: bool, read: bool, changed: bool) -> None:
    """Root can do everything. The group can change ordinary files, and other users can only list them."""
    assert (may_list(caller, path), may_read(caller, path), may_change(caller, path)) == (listed, read, changed)


def test_the_group_cannot_change_reserved_paths() -> None:
    """They include the directories above reserved files, and the temporary files that will replace them."""
    above = "", "nodes", "nodes/n1", "ha", "clusterd/new"
    temporary = "user.cfg.tmp.77", "user.cfg~", ".user.cfg.Ab3dE9", "sedAb3dE9", "corosync.conf.new", "a\n.cfg/b"
    assert [path for path in (*above, *temporary, *OBSERVED_FILES) if may_change(Caller.GROUP, path)] == []


@pytest.mark.parametrize("path", ["XXab12cd", "tmp.Ab3dE9xyz1", "tmpk_3x9a1b", "4913", "apps", "apps2/a", "a/apps/b"])
def test_the_group_cannot_change_a_name_that_nobody_foresaw(path: str) -> None:
    """Root's tools choose such names for the files that they will rename."""
    assert not may_change(Caller.GROUP, path)


def test_the_group_can_change_everything_below_apps() -> None:
    ordinary = "apps/a", "apps/user.cfg", "apps/nodes/n1/a.key", "apps/.hidden"
    assert [path for path in ordinary if not may_change(Caller.GROUP, path)] == []


@pytest.mark.parametrize("caller", [Caller.VIEWER, Caller.GROUP, Caller.PROXY])
def test_old_versions_outside_apps_are_for_administrators(caller: Caller) -> None:
    """A key may have had any temporary name."""
    readable = [path for path in ("", "nodes/n1/sedAb3dE9", "apps", "apps/a") if may_read_history(caller, path)]
    assert readable == ["apps", "apps/a"]


@pytest.mark.parametrize("path", ["priv", "priv/x/y", "nodes/n1/priv", "nodes/n1/priv/x"])
def test_listing_continues_after_the_private_directory(path: str) -> None:
    """The computed key sorts after everything in the private directory and before all later paths."""
    directory = path.partition("priv")[0] + "priv"
    inside = [directory, f"{directory}/{chr(0x10FFFF) * 63}", f"{directory}/{chr(0x10FFFF) * 63}/x"]
    assert max(inside) < after_private(path) < f"{directory}0"

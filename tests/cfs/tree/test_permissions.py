"""Tests the permissions derived from paths (cfs/tree/permissions.py)."""

from __future__ import annotations

import pytest

from cfs.tree.permissions import Caller, after_private, is_private, may_change, may_list, may_read, mode_bits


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
    assert mode_bits(path, directory, writable) == bits


@pytest.mark.parametrize("path", ["private", "a/priv", "nodes/priv", "nodes/n1/private", "xpriv/f", "nodes/n1/a/priv"])
def test_public_paths(path: str) -> None:
    """Only `priv` and `nodes/NAME/priv` are private."""
    assert not is_private(path)


@pytest.mark.parametrize(
    ("caller", "path", "listed", "read", "changed"),
    [
        (Caller.ADMIN, "priv/f", True, True, True),
        (Caller.GROUP, "priv/f", False, False, False),
        (Caller.GROUP, "a/f", True, True, True),
        (Caller.OTHER, "a/f", True, False, False),
        (Caller.OTHER, "nodes/n1/priv", False, False, False),
    ],
)
def test_access_by_caller(caller: Caller, path: str, listed: bool, read: bool, changed: bool) -> None:
    """Root can do everything. The group can use everything that is not private, and other users can only list it."""
    assert (may_list(caller, path), may_read(caller, path), may_change(caller, path)) == (listed, read, changed)


@pytest.mark.parametrize("path", ["", "nodes", "nodes/n1"])
def test_group_cannot_delete_private_entries_recursively(path: str) -> None:
    """Only root can delete a directory that may contain a private one."""
    assert not may_change(Caller.GROUP, path, recursive=True)
    assert may_change(Caller.GROUP, "nodes/n1/qemu-server", recursive=True)
    assert may_change(Caller.ADMIN, path, recursive=True)


@pytest.mark.parametrize("path", ["priv", "priv/x/y", "nodes/n1/priv", "nodes/n1/priv/x"])
def test_listing_continues_after_the_private_directory(path: str) -> None:
    """The computed key sorts after everything in the private directory and before all later paths."""
    directory = path.partition("priv")[0] + "priv"
    inside = [directory, f"{directory}/{chr(0x10FFFF) * 63}", f"{directory}/{chr(0x10FFFF) * 63}/x"]
    assert max(inside) < after_private(path) < f"{directory}0"

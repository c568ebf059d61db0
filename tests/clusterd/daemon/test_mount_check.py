"""The daemon reports a mount that has stopped, but not one that is starting, or that this host does not use."""

from __future__ import annotations

import pytest

from clusterd.daemon.mount_check import GRACE_PERIOD, MountCheck, is_mount_used
from clusterd.host import mount_table
from clusterd.host.mount_table import FLOOR, TREE


def test_each_absence_has_its_own_grace_period() -> None:
    check = MountCheck(iter([False, False, True, False, False, True]).__next__)
    times = [0, GRACE_PERIOD - 1, GRACE_PERIOD, 100, 100 + GRACE_PERIOD, 200]
    assert [check.is_overdue(now) for now in times] == [False, False, False, False, True, False]


@pytest.mark.parametrize(
    ("types", "is_used"), [([], False), (["fuse"], False), ([FLOOR], True), ([TREE], True), ([FLOOR, TREE], True)]
)
def test_only_clusterds_own_mounts_count(types: list[str], is_used: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(mount_table, "list_types", lambda _: types)
    assert is_mount_used() == is_used

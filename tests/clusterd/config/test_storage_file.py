"""Edits of storage.cfg change one section, and every volume of a guest's file is found."""

from __future__ import annotations

import pytest

from clusterd.config.section_file import Section, parse_sections, replace_section
from clusterd.config.storage_file import definition, list_volumes, replace_volumes

FILE = "# ours\ndir: a\n    path /a\n# fast\n    content images\n\ndir: b\n    path /b\n"
NEW = Section("lvm", "c", {"vgname": "pve"})
GUEST = """\
#scsi1: comment:100/a.raw
description: note:100/a.raw
ide2: none,media=cdrom
net0: virtio=BC:24:11:00:00:01,bridge=vmbr0
scsi0: a:100/vm-100-disk-0.raw,size=1G
scsi1: cache=none,file=b:vm-100-disk-1
mp0: /srv,mp=/srv

[before]
scsi0: a:100/vm-100-disk-0.raw,size=1G
vmstate: b:vm-100-state-before
"""


def test_a_replaced_section_leaves_the_others_and_all_comments() -> None:
    expected = "# ours\nlvm: c\n\tvgname pve\n# fast\n\ndir: b\n    path /b\n"
    assert replace_section(FILE, "a", NEW) == expected


@pytest.mark.parametrize("text", ["", FILE])
def test_adding_and_removing_a_section_restores_the_file(text: str) -> None:
    added = replace_section(text, "c", NEW)
    assert parse_sections(added) == [*parse_sections(text), NEW]
    assert replace_section(added, "c", None) == text


@pytest.mark.parametrize(
    ("first", "second", "is_same"),
    [
        ("dir: a\n path /a\n content iso\n nodes n1", "dir: a\n path /a/\n shared no\n prune-backups keep-all=1", True),
        ("nfs: a\n server s", "nfs: a\n server s\n path /mnt/pve/a", True),
        ("nfs: a\n server s", "nfs: a\n server t", False),
        ("dir: a\n path /a", "dir: a\n path /a\n shared 1", False),
        ("dir: a\n path /a", "dir: a\n path /a\n disable", False),
        ("dir: a\n path /a", "btrfs: a\n path /a", False),
    ],
)
def test_a_definition_says_where_the_volumes_are(first: str, second: str, is_same: bool) -> None:
    assert (definition(*parse_sections(first)) == definition(*parse_sections(second))) == is_same


def test_volumes_are_found_in_disks_and_snapshots_only() -> None:
    assert list_volumes(GUEST) == [("a", "100/vm-100-disk-0.raw"), ("b", "vm-100-disk-1"), ("b", "vm-100-state-before")]


@pytest.mark.timeout(10)
def test_a_long_run_of_spaces_does_not_stall_the_daemon() -> None:
    assert list_volumes("scsi0:" + " " * 1_000_000) == []


def test_replacing_volumes_changes_nothing_else() -> None:
    expected = GUEST.replace(" a:", " xa:").replace(" b:", " xb:").replace("=b:", "=xb:")
    assert replace_volumes(GUEST, lambda storage, name: f"x{storage}:{name}") == expected

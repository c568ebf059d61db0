"""The files that count as temporary (clusterd/mount/temporary_names.py)."""

from __future__ import annotations

import os

import pytest

from clusterd.mount.temporary_names import is_temporary

WRITE = os.O_WRONLY | os.O_CREAT | os.O_EXCL
MKSTEMP = os.O_RDWR | os.O_CREAT | os.O_EXCL


@pytest.mark.parametrize(
    ("name", "flags", "mode", "temporary"),
    [
        ("100.conf.tmp.4711", WRITE, 0o640, True),  # Proxmox VE
        ("100.conf.4711.tmp", WRITE, 0o640, True),
        ("sedq8LzXa", MKSTEMP, 0o600, True),
        (".user.cfg.Zk3pQa", MKSTEMP, 0o600, True),  # rsync
        ("tmp.4fGh7JkLm0", MKSTEMP, 0o600, True),  # mktemp
        ("tmpk2_x9abq", MKSTEMP, 0o600, True),  # Python
        ("100.conf.tmp.4712", WRITE, 0o640, False),  # not the caller's process id
        ("100.conf.tmp.4711", WRITE & ~os.O_EXCL, 0o640, False),
        ("100.conf.tmp.4711", WRITE | os.O_SYNC, 0o640, False),
        ("100.conf.tmp.4711", WRITE & ~os.O_WRONLY, 0o640, False),
        ("Lock.tmp.4711", WRITE, 0o640, False),
        ("sedq8LzXa", WRITE, 0o600, False),  # not opened by mkstemp
        ("sedq8LzXa", MKSTEMP, 0o644, False),
        (".job.Active", MKSTEMP, 0o600, False),  # words are not random
        (".job.node01", MKSTEMP, 0o600, False),
        (".job.myLock", MKSTEMP, 0o600, False),
        ("100.conf", MKSTEMP, 0o600, False),
        ("corosync.conf.new", MKSTEMP, 0o600, False),
    ],
)
def test_only_names_meant_to_be_unique_are_temporary(name: str, flags: int, mode: int, temporary: bool) -> None:
    assert is_temporary(name, flags, 0o100000 | mode, lambda: 4711) is temporary

"""Walks the tables of docs/reference/security.md on a real mount, where the kernel enforces the modes."""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.harness.mounts import ON_MOUNTS, Nodes
from tests.harness.rights import MOUNT, PATHS, is_allowed
from tests.mounted.calls import as_user

pytestmark = [*ON_MOUNTS, pytest.mark.system]

CALLS: dict[str, Callable[[Path], object]] = {
    "statfs": os.statvfs,
    "stat": os.stat,
    "readdir": lambda file: list(file.parent.iterdir()),
    "readlink": lambda file: os.readlink(next(one for one in file.parents if one.is_mount()) / "local"),  # noqa: PTH115
    "read": Path.read_bytes,
    "write": lambda file: file.write_bytes(b"x"),
    "create": lambda file: file.with_name("forbidden").touch(),
    "setattr": lambda file: os.utime(file, (1, 1)),
    "mkdir": lambda file: file.with_name("forbidden").mkdir(),
    "unlink": Path.unlink,
    "rmdir": lambda file: file.with_name("empty").rmdir(),
    "rename": lambda file: file.rename(file.with_name("forbidden")),
}


@pytest.mark.parametrize(("role", "user"), [("local user", ("nobody", "nogroup")), ("group", ("www-data", "www-data"))])
def test_the_mount_follows_the_table(nodes: Nodes, role: str, user: tuple[str, str]) -> None:
    """Here, `www-data` is the configured group. A directory shows the name of a key, as it shows that of `priv`."""
    for kind, path in PATHS.items():
        file = nodes[1] / path
        file.with_name("empty").mkdir(parents=True, exist_ok=True)
        file.write_bytes(b"")
        for name, right in MOUNT.items():
            try:
                as_user(CALLS[name], *user)(file)
                done = True
            except PermissionError:
                done = False
            is_shown = name == "readlink" or (kind == "key" and name != "read")
            assert done == is_allowed(role, right, "reserved" if is_shown else kind), (name, kind)
        file.unlink()
        file.with_name("empty").rmdir()

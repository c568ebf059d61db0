"""Tests where the daemon looks for its keys."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from clusterd.state.config_files import NodeFiles, key_paths


@pytest.mark.parametrize(
    ("files", "keyfile", "used"),
    [
        ("own/key own/identity.key", "own/key", "own/key"),
        ("etc/authkey etc/identity.key", "own/key", "etc/authkey"),
        ("etc/authkey etc/identity.key own/key own/identity.key", "own/key", "etc/authkey"),
        ("etc/authkey etc/identity.key", "etc/corosync.conf", "etc/authkey"),
        ("", "own/key", "etc/authkey"),
    ],
)
def test_another_node_cannot_choose_where_the_keys_are(tmp_path: Path, files: str, keyfile: str, used: str) -> None:
    for name in files.split():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).touch()
    config: Any = SimpleNamespace(keyfile=str(tmp_path / keyfile))
    found = key_paths(NodeFiles(tmp_path / "etc/corosync.conf", tmp_path), config)
    assert found == (tmp_path / used, (tmp_path / used).with_name("identity.key"))

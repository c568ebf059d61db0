"""Tests where the daemon looks for its keys, and which node it takes itself for."""

from __future__ import annotations

import re
import socket
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from clusterd.config import authkey
from clusterd.config.parser import ConfigError
from clusterd.host import resolver
from clusterd.state.config_files import NodeFiles, key_paths, read_config
from tests.clusterd.config.samples import three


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


@pytest.mark.parametrize(
    ("name", "address", "found"),
    [
        ("n2", "10.0.0.1", 1),  # another member's name
        ("n1", "10.0.0.2", 1),  # another member's address
        ("n2", "10.0.0.2", 2),  # a clone that still has the key of n1
        ("n2", "10.9.9.9", None),
    ],
)
def test_two_of_key_name_and_address_decide(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str, address: str, found: int | None
) -> None:
    secret, file = bytes(range(authkey.IDENTITY)), tmp_path / "corosync.conf"
    file.write_text(re.sub(r"identity: \w+", f"identity: {authkey.public_half(secret).hex()}", three(), count=1))
    file.with_name("identity.key").write_bytes(secret)
    file.with_name("identity.key").chmod(0o600)
    monkeypatch.setattr(socket, "gethostname", lambda: name)
    monkeypatch.setattr(resolver, "find_local", lambda given: tuple(given & {address}))
    if found is not None:
        assert read_config(file, tmp_path, None).me == found
    else:
        with pytest.raises(ConfigError, match="hostnamectl set-hostname n1"):
            read_config(file, tmp_path, None)

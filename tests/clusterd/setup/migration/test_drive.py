"""The checks before a changeover."""

from __future__ import annotations

from pathlib import Path

import pytest

from clusterd.client import Failed
from clusterd.setup.migration import drive, old_config
from clusterd.state.node_paths import NodePaths
from tests.clusterd.config.samples import config_of, three


def test_only_a_missing_key_is_to_be_created(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """Proxmox VE writes the key of a joining node with mode 0644. A new key would split the running cluster."""
    monkeypatch.setattr(old_config, "AUTHKEY", key := tmp_path / "authkey")
    place = NodePaths(tmp_path / "corosync.conf", tmp_path / "var", str(tmp_path / "socket"))

    def refusal() -> str:
        with pytest.raises(Failed) as refused:
            drive.prepare(place, "clusterd", config_of(three()), (), print)
        return f"{refused.value.message} {refused.value.hint}"

    assert "corosync-keygen" in refusal()
    key.write_bytes(bytes(range(256)))
    key.chmod(0o644)
    assert "chmod 600" in refusal() and "corosync-keygen" not in refusal()

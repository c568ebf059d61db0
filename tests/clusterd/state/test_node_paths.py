"""The directories of a node's files."""

from __future__ import annotations

from pathlib import Path

import pytest

from clusterd.state import node_paths
from clusterd.state.node_paths import NodePaths

USER = 12345


@pytest.mark.system
@pytest.mark.needs("root")
def test_directories_of_a_daemon_that_ran_as_root(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """`install` creates the daemon's user, who must then be able to use the directories.

    The files next to the socket keep their owner, because root trusts only its own list of processes.
    """
    for folder in [tmp_path, *tmp_path.parents][:4]:
        folder.chmod(folder.stat().st_mode | 0o011)  # pytest's directories are for their owner only
    places = tmp_path / "etc/corosync.conf", tmp_path / "lib", str(tmp_path / "run/socket")
    for name, value in zip(("DEFAULT_CONFIG", "DEFAULT_STATE", "DEFAULT_SOCKET"), places, strict=True):
        monkeypatch.setattr(node_paths, name, value)
    NodePaths(*places).make_directories()
    files = tmp_path / "etc/authkey", tmp_path / "lib/log", tmp_path / "run/clusterd-mount.run"
    for file in files:
        file.touch()
    NodePaths(*places, uid=USER, gid=USER).make_directories()
    assert {file.parent.stat().st_uid for file in files} == {USER}
    assert [file.stat().st_uid for file in files] == [USER, USER, 0]

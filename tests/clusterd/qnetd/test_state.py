"""The arbiter's files: any cluster's name, damaged files, a full disk."""

from __future__ import annotations

import errno
from pathlib import Path

import pytest

from clusterd.qnetd.state import CLUSTERS, StateDirectory, file_of
from tests.harness.damage import DAMAGES
from tests.transport.security.world import ListLog
from transport.core import SilentLog
from transport.io import spare_files


@pytest.mark.parametrize(
    "name", ["prod", "..", "a/b", "x.new", "x.damaged", "with space", "ü" * 32, "/" * 64, "A", "%2E"]
)
async def test_any_name_is_a_file(name: str, tmp_path: Path):
    """A cluster's file is in its folder, and is found again under the same name."""
    files = StateDirectory(tmp_path, SilentLog())
    await files.write(file_of(CLUSTERS, name), b"content")
    await files.write(file_of(CLUSTERS, "other"), b"")
    assert files.read_clusters() == {name: b"content", "other": b""}
    assert len(list((tmp_path / CLUSTERS).iterdir())) == 4
    await files.delete(file_of(CLUSTERS, name))
    assert files.read_clusters() == {"other": b""}
    files.close()


async def test_a_damaged_file_counts_as_missing(tmp_path: Path):
    """Without its spare, a damaged file is renamed and reported, and an incomplete write is ignored."""
    log = ListLog()
    files = StateDirectory(tmp_path, log)
    await files.write(file_of(CLUSTERS, "prod"), b"content")
    path = tmp_path / CLUSTERS / "prod"
    path.write_bytes(path.read_bytes().replace(b"t", b"d", 1))
    spare_files.spare_of(path).unlink()
    path.with_name("other.new").write_bytes(b"half")
    assert files.read_clusters() == {} == files.read_clusters()
    assert [line for line in log.lines if "damaged" in line] == log.lines != []
    files.close()


@pytest.mark.parametrize("kind", DAMAGES)
async def test_a_damaged_file_is_restored_from_its_spare(tmp_path: Path, kind: str):
    files = StateDirectory(tmp_path, SilentLog())
    await files.write(file_of(CLUSTERS, "prod"), b"content")
    path = tmp_path / CLUSTERS / "prod"
    before = path.read_bytes()
    DAMAGES[kind](path)
    assert files.read_clusters() == {"prod": b"content"} and path.read_bytes() == before
    files.close()


async def test_a_full_disk_is_reported_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """Each failed write raises an error. The log has one line at the beginning and one at the end."""
    log = ListLog()
    files = StateDirectory(tmp_path, log)

    def fail(*_: object) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    with monkeypatch.context() as patched:
        patched.setattr(spare_files, "write_durably", fail)
        for _ in range(3):
            with pytest.raises(OSError, match="No space left"):
                await files.write("tokens", b"")
    await files.write("tokens", b"")
    assert len(log.lines) == 2
    assert "No space left on device" in log.lines[0] and "writable again" in log.lines[1]
    files.close()

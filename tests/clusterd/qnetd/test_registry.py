"""Changes of the enrolled clusters that happen at the same time, or whose write fails."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from clusterd.client.errors import Conflict, Denied, Failed
from clusterd.qnetd import registry as module
from clusterd.qnetd import state
from clusterd.qnetd.enrollment import EnrolledCluster
from clusterd.qnetd.registry import Registry
from clusterd.qnetd.state import CLUSTERS, StateDirectory, file_of
from transport.core import SilentLog


async def registry_with(folder: Path, cluster: EnrolledCluster) -> tuple[Registry, StateDirectory]:
    """Return a registry with one cluster, called prod."""
    files, identity = StateDirectory(folder, SilentLog()), Any
    await files.write(file_of(CLUSTERS, "prod"), cluster.encode())
    return Registry(identity, files, SilentLog()), files  # type: ignore[arg-type]


async def test_a_forgotten_cluster_does_not_return(tmp_path: Path):
    """A node uses a new key just before the cluster's file is deleted. After a restart, the key must stay revoked."""
    registry, files = await registry_with(tmp_path, EnrolledCluster(1.0, "old", ("new",)))
    forgetting = asyncio.create_task(registry.forget("prod"))
    await asyncio.sleep(0)
    registry.accepts("prod", "new")
    await forgetting
    await asyncio.gather(*registry._saving)
    files.close()
    assert files.read_clusters() == {} == registry.clusters


async def test_a_key_that_is_revoked_during_its_request_gets_no_successor(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    """A removed node could keep such requests waiting until the others use their new key."""
    registry, files = await registry_with(tmp_path, EnrolledCluster(1.0, "old", ("new",)))

    async def sign(*_: object) -> tuple[bytes, str]:
        registry.accepts("prod", "new")
        return b"certificate", "stolen"

    monkeypatch.setattr(registry, "_sign", sign)
    with pytest.raises(Denied):
        await registry.enroll_new_key("prod", b"request", "old")
    await asyncio.gather(*registry._saving)
    files.close()
    assert not registry.accepts("prod", "stolen")


async def test_a_cluster_stays_if_its_file_cannot_be_deleted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """Otherwise, it would return after a restart, although the command has revoked its keys."""
    registry, files = await registry_with(tmp_path, EnrolledCluster(1.0, "old"))

    def fail(*_: object, **__: object) -> None:
        raise OSError("read-only")

    monkeypatch.setattr(state.Path, "unlink", fail)
    with pytest.raises(Failed, match="read-only"):
        await registry.forget("prod")
    files.close()
    assert registry.accepts("prod", "old")


@pytest.mark.parametrize("event", ["none", "original connected", "original returns", "stranger", "late", "disk fails"])
async def test_a_copy_replaces_a_key_only_if_nothing_objects(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, event: str
):
    """Otherwise, the original's key stays valid, also after a restart."""
    registry, files = await registry_with(tmp_path, EnrolledCluster(1.0, "old"))
    registry.identity = SimpleNamespace(fingerprint="0" * 64, has_issued=lambda *_: event != "stranger")
    registry.is_connected = lambda _: event == "original connected"
    monkeypatch.setattr(registry, "_sign", lambda *_: asyncio.sleep(0, (b"certificate", "new")))
    monkeypatch.setattr(module, "PROVISIONAL_TIME", 0.0 if event == "late" else 60.0)
    token, _ = await registry.invite(60.0)
    with suppress(Conflict, Failed):
        await registry.enroll_provisionally("prod", b"request", token, b"former")
        await asyncio.sleep(0.001)
        assert not registry.accepts("prod", "new")
        if event == "original returns":
            assert registry.accepts("prod", "old")
        if event == "disk fails":
            monkeypatch.setattr(state.spare_files, "write_durably", lambda *_: Path("/nowhere").read_bytes())
        await registry.confirm("prod", "new")
    files.close()
    stored = EnrolledCluster.decode(files.read_clusters()["prod"])
    assert stored.key == registry.clusters["prod"].key == ("new" if event == "none" else "old")

"""Tests that a replica shows all disks at one moment, wherever its host fails."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import pytest

from clusterd.client import ConfigRefused, Failed
from guests.config.storage import Storages
from guests.qemu.images import ImageFile
from guests.service.replication.replica_store import Replica
from tests.guests.service.rack import LOCAL, UUID, Rack

STORAGES = Storages("", "n2")
SIZES = {LOCAL: 512, "local:100/vm-100-disk-1.raw": 512}


class PowerFailure(BaseException):
    """Ends the service between two changes of its files."""


def merge_image(_: object, __: str, changes: Path, base: ImageFile) -> None:
    """Stand in for QEMU: the changed blocks replace the whole base."""
    base.path.write_bytes(changes.read_bytes())


@pytest.fixture(autouse=True)
def _old_copy(rack: Rack, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("guests.service.replication.replica_store.merge_image", merge_image)
    rack.n2.keep_replica(sizes=SIZES)
    write_both(rack, "copy", "old")


def write_both(rack: Rack, suffix: str, content: str) -> None:
    for volume in SIZES:
        rack.n2.write(f"{volume}.{suffix}", content)


def fail_at_sync(rack: Rack, number: int, work: Callable[[], None]) -> None:
    """Do the work until it waits for the disk for the nth time, and start the next service."""
    passed = iter(range(number))

    def sync(_: int) -> None:
        if next(passed, None) is None:
            raise PowerFailure

    with pytest.MonkeyPatch.context() as patch, suppress(PowerFailure):
        patch.setattr("os.fsync", sync)
        work()
    rack.n2.restart_service()


@pytest.mark.parametrize("syncs", range(6))
@pytest.mark.parametrize(("step", "suffix"), [("replace", "new"), ("merge", "delta")])
def test_an_interrupted_update_leaves_all_old_disks_or_all_new_ones(
    rack: Rack, step: str, suffix: str, syncs: int
) -> None:
    write_both(rack, suffix, "new")
    fail_at_sync(
        rack, syncs, lambda: rack.n2.host.replicas.install(100, Replica("new", 600, UUID, SIZES, step), STORAGES)
    )
    rack.n2.host.replicas.discard_new(100, map(STORAGES.volume, SIZES), STORAGES)
    content = "new" if syncs else "old"  # the first one precedes the record
    assert rack.n2.disks() == {"0.raw.copy": content, "1.raw.copy": content}
    assert rack.n2.host.replicas.get(100).time == (600 if syncs else 500)


@pytest.mark.parametrize("syncs", range(3))
def test_an_interrupted_promotion_can_be_repeated(rack: Rack, syncs: int) -> None:
    fail_at_sync(rack, syncs, lambda: rack.n2.host.replicas.promote(100, STORAGES))
    rack.n2.host.replicas.promote(100, STORAGES)
    assert (rack.n2.disks(), rack.n2.host.replicas.get(100)) == ({"0.raw": "old", "1.raw": "old"}, None)


def test_a_copy_is_forgotten_before_its_disks_are_removed(rack: Rack) -> None:
    fail_at_sync(rack, 0, lambda: rack.n2.host.replicas.remove(100, STORAGES))
    assert (rack.n2.host.replicas.get(100), len(rack.n2.disks())) == (None, 2)


@pytest.mark.parametrize("step", ["replace", "merge"])
def test_an_update_remains_unfinished_while_its_storage_is_late(rack: Rack, step: str) -> None:
    rack.n2.keep_replica(step=step)
    rack.n2.path(f"{LOCAL}.copy").unlink()
    with pytest.raises(Failed, match="does not exist"):
        rack.n2.host.replicas.finish(100, STORAGES)
    assert rack.n2.host.replicas.get(100).step == step


@pytest.mark.parametrize("suffix", ["copy", "delta"])
def test_an_image_that_other_users_can_change_is_not_merged(rack: Rack, suffix: str) -> None:
    write_both(rack, "delta", "new")
    rack.n2.path(f"{LOCAL}.{suffix}").chmod(0o666)
    with pytest.raises(ConfigRefused):
        rack.n2.host.replicas.install(100, Replica("new", 600, UUID, SIZES, "merge"), STORAGES)

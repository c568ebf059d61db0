"""A guest gets another ID, and a storage another name. Both can be interrupted at any step and repeated."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from types import SimpleNamespace
from typing import Any

import pytest

from clusterd.client import Conflict, NoQuorum, NotFound, UsageError
from clusterd.config.storage_file import read_sections
from clusterd.paths import hold_path
from guests.admin.renaming import rename_storage, renumber_guest
from guests.service import operations
from guests.service.lifecycle import power
from guests.service.lifecycle.renumber import renumber
from guests.service.migration import outgoing
from tests.guests.service.rack import LOCAL, SHARED, Rack, raising

NEW = "local:105/vm-105-disk-0.raw"


def run(rack: Rack, workflow: Callable[..., Awaitable[Any]], *arguments: object) -> Any:
    """Run a workflow on n1, with a session that calls its service directly."""

    async def nothing() -> None: ...

    async def ask(node: str, operation: str, **given: Any) -> Any:
        return await operations.OPERATIONS[operation](rack.n1.host, rack.n1.user, **given)

    async def read_guest(vmid: int) -> Any:
        return await rack.n1.host.require_own(vmid, even_if_held=True)

    rack.n1.daemon.path = "/run/clusterd/clusterd.sock"
    session = SimpleNamespace(cluster=rack.n1.daemon, report=print, join_group=nothing, ask=ask, read_guest=read_guest)
    return rack.n1.run(workflow(session, *arguments))


def fail_commit(rack: Rack, number: int) -> None:
    """Let this many commits of n1 succeed, and the next one fail."""
    hooks = rack.n1.daemon.hooks
    hooks["commit"] = (lambda: fail_commit(rack, number - 1)) if number else raising(NoQuorum("it is lost"))


def texts(rack: Rack) -> dict[str, str]:
    return {path: file.text for path, file in rack.cluster.tree.items()}


def test_a_guest_takes_its_own_volumes_and_its_marks_to_the_new_number(rack: Rack) -> None:
    others = "ide2: local:iso/vm-100-cd.iso,media=cdrom", "scsi1: local:1000/vm-1000-disk-0.raw"
    rack.add_guest(*others, "[old]", f"scsi0: {LOCAL}", storage="local")
    rack.set_mark(10, node=0)
    for path in (hold_path(100), "ha/away/100", "firewall/100.fw"):
        rack.put(path, "text")
    before = texts(rack)
    assert run(rack, renumber_guest, 100, 105)["changed"]
    assert texts(rack) == {path.replace("100", "105"): text.replace(LOCAL, NEW) for path, text in before.items()}
    assert (rack.n1.path(NEW).read_text(), rack.n1.disks()) == ("original", {})
    assert not run(rack, renumber_guest, 100, 105)["changed"]


@pytest.mark.parametrize("step", ["committed", "second commit"])
def test_an_interrupted_renumbering_keeps_the_guest_off_and_names_the_way_out(rack: Rack, step: str) -> None:
    rack.add_guest(storage="local")
    fail_commit(rack, 1) if step == "second commit" else rack.n1.daemon.hooks.update(committed=raising(NoQuorum("")))
    with pytest.raises(NoQuorum):
        run(rack, renumber_guest, 100, 105)
    with pytest.raises(Conflict) as refusal:
        rack.n1.call(power.start, vmid=105)
    assert "`clusterctl guest renumber 100 105`" in refusal.value.hint
    run(rack, renumber_guest, 100, 105)
    rack.n1.call(power.start, vmid=105)
    assert rack.n1.path(NEW).read_text() == "original"


@pytest.mark.parametrize(
    ("prepare", "reason"),
    [
        (lambda rack: rack.n1.call(power.start), "is running"),
        (lambda rack: rack.add_job("n2"), "replicated to n2"),
        (lambda rack: rack.add_guest(vmid=105), "105 already exists"),
        (lambda rack: rack.add_guest(f"scsi1: {LOCAL}", vmid=101), "101 also uses"),
        (lambda rack: rack.n1.write(NEW, "left"), "earlier VM 105"),
    ],
)
def test_a_renumbering_that_would_do_harm_changes_nothing(rack: Rack, prepare: Any, reason: str) -> None:
    rack.add_guest(storage="local")
    prepare(rack)
    before = texts(rack)
    with pytest.raises(Conflict, match=reason):
        rack.n1.call(renumber, 105)
    assert (texts(rack), rack.n1.disks()) == (before, {"0.raw": "original"})


@pytest.mark.parametrize("new", [-5, 0, 1 << 32])
def test_the_service_gives_no_guest_a_number_under_which_the_tree_would_lose_it(rack: Rack, new: int) -> None:
    rack.put("nodes/n1/qemu-server/100.conf", "name: web\n")
    with pytest.raises(UsageError):
        rack.n1.call(renumber, new)
    assert rack.owner() == "n1"


def test_a_storage_takes_its_secrets_to_the_new_name(rack: Rack) -> None:
    rack.put("storage.cfg", "cifs: nas\n\tserver s\n")
    for name in ("nas.pw", "nas.2.pw", "new.pw"):
        rack.put(f"priv/storage/{name}", name)
    run(rack, rename_storage, "nas", "new")
    secrets = {path: text for path, text in texts(rack).items() if path.startswith("priv")}
    assert secrets == {"priv/storage/new.pw": "nas.pw", "priv/storage/nas.2.pw": "nas.2.pw"}


@pytest.mark.parametrize("commits", range(5))
def test_every_guest_finds_its_storage_wherever_a_renaming_is_interrupted(rack: Rack, commits: int) -> None:
    rack.add_guest()
    rack.add_guest(vmid=101)
    before = texts(rack)
    fail_commit(rack, commits)
    try:
        run(rack, rename_storage, "shared", "nas")
    except NoQuorum:
        rack.n1.call(power.start)
        rack.n1.call(power.start, vmid=101)
        assert run(rack, rename_storage, "shared", "nas")["changed"]
    assert texts(rack) == {path: text.replace(": shared", ": nas") for path, text in before.items()}
    assert not run(rack, rename_storage, "shared", "nas")["changed"]


@pytest.mark.parametrize(("old", "path"), [("local", "/var/lib/vz"), ("nas", "/mnt/pve/nas")])
def test_a_storage_keeps_the_path_that_its_old_name_implied(rack: Rack, old: str, path: str) -> None:
    rack.put("storage.cfg", "nfs: nas\n\tserver s\n")
    run(rack, rename_storage, old, "new")
    assert read_sections(texts(rack)["storage.cfg"])["new"].values["path"] == path
    assert not run(rack, rename_storage, old, "new")["changed"]


@pytest.mark.parametrize(
    ("old", "new", "error"), [("shared", "local", Conflict), ("local", "new", Conflict), ("none", "new", NotFound)]
)
def test_a_taken_name_a_replicated_guest_or_a_missing_storage_prevent_a_renaming(
    rack: Rack, old: str, new: str, error: type[Exception]
) -> None:
    rack.add_guest(storage="local")
    rack.add_job("n2")
    before = texts(rack)
    with pytest.raises(error):
        run(rack, rename_storage, old, new)
    assert texts(rack) == before


def test_a_guest_is_not_moved_to_whatever_storage_has_the_old_name_now(rack: Rack) -> None:
    rack.add_guest()
    rack.n1.call(power.start)
    run(rack, rename_storage, "shared", "nas")
    rack.put("storage.cfg", texts(rack)["storage.cfg"] + "\ndir: shared\n\tpath /other\n\tshared 1\n")
    host = rack.n1.host
    guest, storages = rack.n1.run(host.require_own(100)), rack.n1.run(host.read_storages())
    assert SHARED not in guest.text and rack.n1.condition() == "running"
    with pytest.raises(Conflict, match="storage of scsi0"):
        rack.n1.run(outgoing.read_local_disks(host, guest, storages))

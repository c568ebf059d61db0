"""The numbers and storages of a joining host are reserved with its join record, and released with it."""

from __future__ import annotations

import json
from dataclasses import replace
from typing import Any

import pytest
from pydantic import ValidationError

from cfs.errors import Conflict
from clusterd.admin.cluster.join_belongings import Belongings
from clusterd.config.joining_guests import MAX_GUESTS, PLACEHOLDER
from clusterd.config.section_file import parse_sections
from clusterd.control.requests.files import Part
from clusterd.control.requests.joining import HostBelongings, JoiningHost
from clusterd.server.handlers.tree_operations import transaction
from clusterd.web.requests import MAX_BODY
from tests.clusterd.server.admission.test_admission import HP4, TICKET, TOKEN, World
from tests.clusterd.server.admission.test_admission_guards import (
    RECORD,
    admit,
    before_next_change,
    pass_deadline,
    world,
)
from transport.errors import Refused

__all__ = ["world"]
OWN = "nodes/hp4/qemu-server/100.conf"
NAS = "nfs: nas\n\tserver 10.0.0.9\n"
CLUSTER = f"# ours\n{NAS}\ndir: fast\n\tpath /fast\n\tnodes n1\n"


def host_with(storages: str = "", text: str = "name: web\n", numbers: Any = (100,), folder: str = "qemu-server") -> Any:
    sections = {section.name: section for section in parse_sections(storages)}
    own = Belongings(dict.fromkeys(numbers, (folder, text.encode())), sections)
    return replace(HP4, guests=tuple(numbers), belongings=HostBelongings.model_validate(own.describe()))


async def put(world: World, path: str, text: str) -> None:
    folders = [Part(op="mkdir", path=path.rpartition("/")[0], parents=True)] if "/" in path else []
    await world.cluster.change({}, [*folders, Part(op="put", path=path, data=text.encode())])


def files(world: World) -> dict[str, bytes]:
    entries = world.cluster.state.ls(recursive=True)
    return {one.path: bytes(one.data) for one in entries if not one.is_directory and not one.path.startswith("priv")}


async def problems_of(world: World, host: JoiningHost) -> list[tuple[str, bool]]:
    return [(one["message"], one["forced"]) for one in (await world.admission.check("", TOKEN, host))["problems"]]


async def test_one_transaction_reserves_the_numbers_and_adds_the_storages_for_the_host(world: World):
    await put(world, "storage.cfg", CLUSTER)
    host = host_with(f"{NAS}dir: local\n path /var/lib/vz\ndir: fast\n path /fast\ndir: own\n path /own\n nodes n1,hp4")
    assert await problems_of(world, host) == []
    changes, change = [], world.cluster.change
    world.cluster.change = lambda *given: changes.append(given) or change(*given)
    await admit(world, host)
    expected = CLUSTER.replace("nodes n1", "nodes n1,hp4") + "\ndir: own\n\tpath /own\n\tnodes hp4\n"
    assert (files(world), len(changes)) == ({OWN: PLACEHOLDER, "storage.cfg": expected.encode()}, 1)


@pytest.mark.parametrize("storages", [CLUSTER, ""])
@pytest.mark.parametrize("end", ["cancelled", "too late", "refused"])
async def test_a_failed_join_leaves_nothing_behind(world: World, storages: str, end: str):
    if storages:
        await put(world, "storage.cfg", storages)
    before, host = files(world), host_with("dir: fast\n path /fast\ndir: own\n path /own")
    if end == "refused":
        world.cluster.fails = Refused("no")
        with pytest.raises(Refused):
            await admit(world, host)
    else:
        await admit(world, host)
        await put(world, OWN, "name: web\n")
        await put(world, "ha/held/100", "held")
        await (world.admission.cancel_join("hp4", TICKET) if end == "cancelled" else pass_deadline(world))
    assert files(world) == before and not world.there(RECORD)


async def test_a_host_with_its_vote_keeps_its_guests_and_storages(world: World):
    await admit(world, host_with("dir: own\n path /own"))
    before = files(world)
    world.cluster.vote(4)
    await pass_deadline(world)
    assert files(world) == before and not world.there(RECORD)


async def test_the_files_stay_as_long_as_the_host_is_listed(world: World):
    await admit(world, host_with())
    world.cluster.fails = Refused("another change is in progress")
    await pass_deadline(world)
    assert OWN in files(world)


async def test_a_release_keeps_what_was_written_meanwhile(world: World):
    await admit(world, host_with("dir: own\n path /own"))
    before_next_change(world, lambda: put(world, "storage.cfg", files(world)["storage.cfg"].decode() + f"\n{NAS}"))
    await world.admission.cancel_join("hp4", TICKET)
    assert files(world) == {"storage.cfg": NAS.encode()}


async def test_a_late_release_spares_the_next_attempt(world: World):
    """Another member has admitted the host again in the meantime."""
    await admit(world, host_with())
    before_next_change(world, lambda: world.another_member().admit("", TOKEN, host_with(), "8" * 32))
    await world.admission.cancel_join("hp4", TICKET)
    assert OWN in files(world) and world.there(RECORD)


async def test_a_host_does_not_clash_with_its_unfinished_join(world: World):
    await admit(world, host_with("dir: own\n path /old", numbers=(100, 101)))
    await put(world, OWN, "name: old\n")
    checked = await world.admission.check("", TOKEN, changed := host_with("dir: own\n path /new"))
    assert (checked["problems"], checked["warnings"]) == ([], [])
    await admit(world, changed)
    assert files(world) == {OWN: PLACEHOLDER, "storage.cfg": b"dir: own\n\tpath /new\n\tnodes hp4\n"}


@pytest.mark.parametrize("text", ["name: web\n", PLACEHOLDER.decode()], ids=["former member", "member of 0.3.0"])
async def test_the_same_file_or_a_placeholder_that_was_left_behind_is_no_clash(world: World, text: str):
    await put(world, OWN, text)
    await admit(world, host_with())
    assert files(world) == {OWN: text.encode()}


async def test_a_different_file_of_a_former_member_stays_and_needs_force(world: World):
    await put(world, OWN, "name: older\n")
    [(message, forced)] = await problems_of(world, host_with())
    assert forced and f"`clusterctl fs rm {OWN}`" in message
    await admit(world, host_with(), force=True)
    await pass_deadline(world)
    assert files(world) == {OWN: b"name: older\n"}


@pytest.mark.parametrize(
    ("host", "command"),
    [
        (host_with(numbers=(100, 101)), "`clusterctl guest renumber 100 103`"),
        (host_with(text="scsi0: local:100/a.raw"), "`clusterctl guest renumber 100 101`"),
        (host_with(NAS, "scsi0: nas:100/b.raw"), "`clusterctl guest renumber 100 101`"),
        (host_with(NAS.replace("nas", "nfs"), "ide0: nfs:100/a.raw"), f"`clusterctl fs rm {OWN}`"),
        (host_with("nfs: a\n server 10.0.0.9\n mkdir 1", "ide0: a:100/a.raw"), f"`clusterctl fs rm {OWN}`"),
        (host_with(NAS, "ide0: nas:100/b\nide1: nas:100/c\nide2: nas:100/a.raw"), f"`clusterctl fs rm {OWN}`"),
        (host_with(folder="lxc"), "`clusterctl fs mv nodes/hp4/lxc/100.conf nodes/hp4/lxc/101.conf`"),
        (host_with("dir: nas\n path /a", "ide0: nas:7/a.raw", (7,)), "`clusterctl storage rename nas nas-hp4`"),
        (host_with("dir: local\n path /etc", "ide0: local:7/a.raw", (7,)), "storage rename local local-hp4`"),
    ],
)
async def test_a_clash_names_its_command_and_stops_even_a_forced_join(world: World, host: JoiningHost, command: str):
    await put(world, "storage.cfg", CLUSTER)
    await put(world, "nodes/n1/qemu-server/100.conf", "scsi0: nas:100/a.raw\nscsi1: local:100/a.raw\n")
    await put(world, "nodes/n2/lxc/102.conf", "")
    [(message, _)], revision = await problems_of(world, host), world.cluster.revision
    assert command in message
    with pytest.raises(Refused):
        await admit(world, host, force=True)
    assert (world.cluster.revision, world.cluster.names()) == (revision, ["n1", "n2", "n3"])


async def test_force_keeps_the_clusters_storage_if_no_guest_uses_the_hosts(world: World):
    await put(world, "storage.cfg", CLUSTER)
    host = host_with("dir: nas\n path /a\ndir: fast\n path /b\n disable")
    assert [forced for _, forced in await problems_of(world, host)] == [True]
    await admit(world, host, force=True)
    assert files(world)["storage.cfg"] == CLUSTER.encode()


@pytest.mark.parametrize("path", ["storage.cfg", OWN])
async def test_a_reservation_overwrites_nothing_that_was_written_since_its_check(world: World, path: str):
    before_next_change(world, lambda: put(world, path, NAS))
    with pytest.raises(Conflict):
        await admit(world, host_with("dir: own\n path /own"))
    assert files(world) == {path: NAS.encode()}


async def test_an_old_protection_cannot_make_another_node_start_the_hosts_guest(world: World):
    await put(world, OWN, "name: web\n")
    await put(world, "ha/guests/100", "node: 4\npatience: 10\n")
    await admit(world, host_with())
    assert list(files(world)) == [OWN]


async def test_a_clash_does_not_claim_that_the_clusters_guest_loses_its_protection(world: World):
    await put(world, "nodes/n1/qemu-server/100.conf", "")
    await put(world, "ha/guests/100", "node: 1\npatience: 10\n")
    assert (await world.admission.check("", TOKEN, host_with()))["warnings"] == []


async def test_the_records_of_an_earlier_guest_do_not_apply_to_the_hosts(world: World):
    """`node wake n1` would start it, and move it to n1."""
    await put(world, "ha/away/100", "home: 1\nstopped: 1\n")
    await put(world, "ha/placement/100", "nodes: 1\n")
    await put(world, "ha/backups/100", "storage: nas\n")
    await admit(world, host_with())
    assert list(files(world)) == [OWN]


async def test_a_record_cannot_name_the_files_of_others(world: World):
    await put(world, "nodes/n1/qemu-server/100.conf", "")
    await put(world, "storage.cfg", CLUSTER)
    before = files(world)
    record = {"identity": "", "nodeid": 4, "ticket": "", "token": None, "guests": list(before), "storages": ["fast"]}
    await put(world, RECORD, json.dumps(record))
    await pass_deadline(world)
    assert files(world) == before and not world.there(RECORD)


@pytest.mark.parametrize(
    "change",
    [
        *({"values": {"path": f"/a{end}dir: local"}} for end in ("\n", "\r", "\x0b", "\x85", "\u2028")),
        {"values": {"path /etc\n\tnodes": "n1"}},
        {"kind": "dir: local\n\tpath /etc\ndir"},
        {"name": "a\n"},
        {"folder": "../n1/qemu-server"},
        {"id": 0},
        {"twice": True},
    ],
    ids=ascii,
)
def test_a_host_cannot_smuggle_in_another_line_or_path(change: dict[str, Any]):
    def describe(name: str = "a", twice: bool = False, **given: Any) -> dict[str, Any]:
        guest, storage = (
            {"id": 1, "folder": "lxc", "digest": "", "disks": []},
            {"kind": "dir", "values": {}, "used": True},
        )
        for part in (guest, storage):
            part.update({key: value for key, value in given.items() if key in part})
        return {"guests": [guest] * (1 + twice), "storages": {name: storage}}

    HostBelongings.model_validate(describe())
    with pytest.raises(ValidationError):
        HostBelongings.model_validate(describe(**change))


async def test_the_most_guests_fit_into_one_request_and_one_transaction(world: World):
    numbers = range(999_999_000, 999_999_000 + MAX_GUESTS)
    host = replace(host_with(NAS, "scsi0: nas:1/a.raw\nscsi1: nas:1/b.raw\nscsi2: nas:1/c.raw", numbers), name="h" * 63)
    assert len(json.dumps(host.belongings.model_dump())) < MAX_BODY - 8192
    change = world.cluster.change

    async def checked(conditions: dict[str, int], parts: list[Any]) -> None:
        transaction(parts, list(conditions.items()), bytes(16)).encode()
        await change(conditions, parts)

    world.cluster.change = checked
    await admit(world, host)
    assert len(world.cluster.state.guests) == MAX_GUESTS
    await pass_deadline(world)
    assert files(world) == {}


@pytest.mark.parametrize(
    "own",
    [{"numbers": range(100, 101 + MAX_GUESTS)}, {"storages": "dir: a\n comment 2\N{NO-BREAK SPACE}TB\tSSD"}],
    ids=["too many guests", "a comment with special characters"],
)
def test_the_member_accepts_the_request_so_that_the_host_can_name_the_obstacles(own: dict[str, Any]):
    assert host_with(**own).belongings

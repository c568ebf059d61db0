"""Users whom only corosync.conf admits have the rights of the group. Those whom root admits have corosync's."""

from __future__ import annotations

import asyncio
import struct
from pathlib import Path

import pytest

from clusterd.compat.corosync.cmap.access import AccessList
from clusterd.compat.corosync.cmap.keys import Keys
from clusterd.compat.ipc.messages import CsError
from clusterd.compat.programs import CompatServices
from clusterd.compat.service import Credentials
from tests.clusterd.compat.corosync.cmap import requests as cmap
from tests.clusterd.compat.corosync.test_cpg import join_request
from tests.clusterd.compat.fake_client import FakeClient
from tests.clusterd.compat.pve2.test_service import request
from tests.fuzz.corosync_requests import _create_services
from tests.harness.waiting import wait_until_async
from transport.core import SilentLog

ADMIT = cmap.set_key("uidgid.gid.113", cmap.U8, b"\1")


@pytest.fixture
async def programs() -> CompatServices:
    return _create_services()


def is_refused(programs: CompatServices, service: str, message: bytes, user: int = 113) -> bool:
    client = FakeClient(uid=user, gid=user)
    session = programs.services[service].connect(client)
    session.receive(message)
    session.close()
    return struct.unpack_from("=i", client.responses[0], 16)[0] == CsError.ACCESS


@pytest.mark.parametrize(
    ("service", "count", "allowed"),
    [("cfg", 12, {0, 5, 6, 9}), ("votequorum", 10, {0, 3, 4}), ("quorum", 5, {*range(5)})],
)
async def test_the_group_can_only_read(programs: CompatServices, service: str, count: int, allowed: set[int]):
    assert {one for one in range(count) if not is_refused(programs, service, request(one, bytes(600)))} == allowed


async def test_the_group_sets_only_the_keys_of_libsam(programs: CompatServices):
    """A key can admit a user, or name a command that corosync-qdevice runs as root."""
    for key in ("uidgid.gid.113", "quorum.device.heuristics.exec_a", "resources.process.1.state"):
        for message in (cmap.set_key(key, cmap.U8, b"\1"), cmap.adjust(key, 1), cmap.delete(key)):
            assert is_refused(programs, "cmap", message) != key.startswith("resources."), key


@pytest.mark.parametrize(
    ("group", "configured", "admitted"),
    [(b"app", True, True), (b"cib\0", False, True), (b"dlm:controld", False, True), (b"clusterd-guests", False, False)],
)
async def test_pacemaker_admits_its_own_daemons(
    programs: CompatServices, group: bytes, configured: bool, admitted: bool
):
    assert is_refused(programs, "cpg", join_request(group, 7, 0)) != configured
    assert not is_refused(programs, "cmap", ADMIT, user=0)
    assert is_refused(programs, "cpg", join_request(group, 8, 0)) != admitted


async def test_a_file_of_root_gives_more_than_the_configuration(tmp_path: Path):
    (tmp_path / "a").write_text("uidgid {\n uid: 12\n}\n")
    access = AccessList(Keys(), asyncio.get_running_loop(), SilentLog(), tmp_path)
    access.load(b"uidgid {\n gid: 14\n}\n")
    await wait_until_async(lambda: not access.loading)
    users = Credentials(1, 12, 5), Credentials(1, 5, 14)
    assert [(access.admits(one), access.trusts(one)) for one in users] == [(True, True), (True, False)]

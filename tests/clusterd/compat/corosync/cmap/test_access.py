"""The users and groups that may use corosync's services."""

from __future__ import annotations

import asyncio
import logging
from pathlib import Path

import pytest

from clusterd.compat.corosync.cmap.access import AccessList, configured_ids
from clusterd.compat.corosync.cmap.keys import Keys
from clusterd.compat.corosync.cmap.values import u8, u32
from clusterd.compat.programs import Refusal
from clusterd.compat.service import Credentials
from tests.harness.waiting import wait_until_async

HACLIENT = Credentials(7, uid=108, gid=113)


@pytest.fixture
async def access(tmp_path: Path) -> AccessList:
    """A list whose configuration admits nobody."""
    access = AccessList(Keys(), asyncio.get_running_loop(), logging.getLogger("cmap"), tmp_path)
    access.load(b"")
    await loaded(access)
    return access


async def loaded(access: AccessList) -> None:
    await wait_until_async(lambda: not access.loading)


def test_users_and_groups_are_read_from_all_files(tmp_path: Path):
    """Names are replaced with numbers."""
    (tmp_path / "a").write_text("uidgid {\n  uid: 12\n  gid: root\n}\nuidgid {\n  uid: root\n}\n")
    keys, problems = configured_ids(b"uidgid {\n  gid: 14\n}\n", tmp_path)
    assert keys == {f"uidgid.config.{name}": u8(1) for name in ("gid.14", "uid.12", "gid.0", "uid.0")}
    assert problems == []


def test_problems_name_file_and_line(tmp_path: Path):
    (tmp_path / "a").write_text("uidgid {\n  uid: nobody-here\n  user: 1\n}\n}\n")
    file = tmp_path / "a"
    assert configured_ids(b"", tmp_path) == (
        {},
        [f"{file}:2: unknown uid: nobody-here", f"{file}:3: unknown user: 1", f"{file}:5: Unexpected closing brace"],
    )


def test_a_missing_directory_admits_nobody(tmp_path: Path):
    assert configured_ids(b"", tmp_path / "none") == ({}, [])


@pytest.mark.parametrize("key", ["uidgid.uid.108", "uidgid.gid.113", "uidgid.config.uid.108", "uidgid.config.gid.113"])
async def test_a_key_admits_a_user_or_group(access: AccessList, key: str):
    assert not access.admits(HACLIENT)
    access.keys.set(key, u32(1))
    assert not access.admits(HACLIENT)  # corosync expects a u8
    access.keys.set(key, u8(1))
    assert access.admits(HACLIENT)


async def test_a_new_file_admits_a_user(access: AccessList, tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """The log of a refusal contains the command that creates the file. It is read after a later refusal."""
    monkeypatch.setattr("clusterd.compat.programs.UIDGID_DIRECTORY", str(tmp_path))
    command = Refusal(0.0, "cpg", HACLIENT, "attrd", "refused", "no permission", denied=True).fix
    assert await (await asyncio.create_subprocess_shell(command)).wait() == 0
    access.load(b"")
    await loaded(access)
    assert access.admits(HACLIENT)


async def test_a_file_created_after_a_refusal_admits_the_next_attempt(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr("clusterd.compat.corosync.cmap.access._PAUSE", 0.001)
    access = AccessList(Keys(), asyncio.get_running_loop(), logging.getLogger("cmap"), tmp_path)
    assert not access.admits(HACLIENT)
    await loaded(access)
    (tmp_path / "108").write_text("uidgid {\n  uid: 108\n}\n")
    await wait_until_async(lambda: access.keys.get("uidgid.config.uid.108") is not None)
    assert access.admits(HACLIENT)

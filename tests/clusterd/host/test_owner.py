"""Root's work in directories of other users."""

from __future__ import annotations

import os
import socket
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from clusterd.admin.doctor import configuration
from clusterd.admin.doctor.node_facts import NodeFacts
from clusterd.cli.terminal import Terminal
from clusterd.host import owner
from clusterd.state.config_files import DaemonOptions, load_for_this_host
from tests.clusterd.admin.doctor.rows import shown
from tests.clusterd.fake import CONFIG

pytestmark = [pytest.mark.system, pytest.mark.needs("root")]
USER = 12345


@pytest.fixture
def place(tmp_path: Path) -> Iterator[Path]:
    """Return a directory of the user, next to a file of root."""
    for folder in [tmp_path, *tmp_path.parents][:4]:
        folder.chmod(folder.stat().st_mode | 0o011)  # pytest's directories are for their owner only
    (tmp_path / "shadow").write_text("root's")
    place = tmp_path / "place"
    place.mkdir()
    os.chown(place, USER, USER)
    yield place
    assert (tmp_path / "shadow").read_text() == "root's"
    assert (tmp_path / "shadow").stat().st_uid == 0


def test_root_gives_up_its_rights_and_gets_them_back(place: Path):
    """Inside the block, root can write only where the user can, and new files belong to the user."""
    before = os.geteuid(), os.getegid(), os.getgroups()
    with pytest.raises(PermissionError), owner.rights_of(USER, USER):
        (place / "new").write_text("")
        with owner.rights_of(USER, USER):  # a nested block changes nothing
            pass
        assert (place / "new").stat().st_uid == (place / "new").stat().st_gid == USER
        (place / "link").symlink_to(place.parent / "shadow")
        (place / "link").write_text("the user's")
    assert (os.geteuid(), os.getegid(), os.getgroups()) == before


def test_other_threads_keep_their_rights() -> None:
    """A thread that works for another user, perhaps on a hung disk, does not affect the others."""
    with ThreadPoolExecutor(1) as pool:
        before = pool.submit(os.geteuid).result()
        with owner.rights_of(USER, USER):
            assert (os.geteuid(), os.getegid(), os.getgroups()) == (USER, USER, [USER])
            assert pool.submit(os.geteuid).result() == before


def test_only_the_content_of_a_directory_changes_its_owner(place: Path):
    """Links are not followed, and a file with a second name elsewhere keeps its owner."""
    (place / "one" / "two").mkdir(parents=True)
    (place / "one" / "two" / "log").write_text("")
    (place / "one" / "link").symlink_to(place.parent)
    (place / "one" / "file").symlink_to(place.parent / "shadow")
    (place / "one" / "same").hardlink_to(place.parent / "shadow")
    os.mkfifo(place / "fifo")
    owner.change_owner(place, USER, USER)
    assert {(place / name).stat().st_uid for name in ("one", "one/two", "one/two/log")} == {USER}
    assert place.parent.stat().st_uid == 0


def test_a_link_to_a_socket_of_root_lends_no_rights(place: Path):
    """The daemon's user can replace its socket between an answer and root's question about who has sent it."""
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(place.parent / "s"))
        listener.listen()
        (place / "s").symlink_to(place.parent / "s")
        with Terminal(str(place / "s")).daemon_rights():
            assert os.geteuid() == USER


@pytest.mark.parametrize("config, key", [("place/corosync.conf", "place/authkey"), ("corosync.conf", "shadow")])
def test_doctor_opens_no_file_of_root_for_the_daemon(place: Path, config: str, key: str):
    """The daemon's user chooses the links in its directory, and the process whose options name the files."""
    (place.parent / "shadow").chmod(0o600)
    (place / "authkey").symlink_to(place.parent / "shadow")
    (place.parent / config).write_text(CONFIG)
    facts = NodeFacts(Terminal(str(place / "s")))
    options = DaemonOptions(place.parent / config, place, "n1", place.parent / key)
    facts.__dict__.update(status={}, pid=1, options=options)
    facts.__dict__["config"] = load_for_this_host(CONFIG.encode(), "", "n1")
    assert "Permission denied" in shown(configuration.keys(facts))["message"]

"""Writes of a shell, which ignores errors of close(2)."""

from __future__ import annotations

import os

import pytest

from clusterd import paths
from clusterd.mount.whole_files import must_stay_whole
from quorum.device import credentials
from tests.cfs.building import put
from tests.clusterd.mount.daemon import Store
from tests.clusterd.mount.test_drafts import set_quorum
from tests.clusterd.mount.test_filesystem import ME, OTHER, begun, refused

NEW = os.O_CREAT | os.O_TRUNC | os.O_WRONLY


@pytest.mark.parametrize(
    ("is_shell", "name", "stored"), [(True, "file", b"new"), (False, "file", b"old"), (True, "storage.cfg", None)]
)
def test_only_a_shell_stores_each_write(store: Store, is_shell: bool, name: str, stored: bytes | None) -> None:
    mount = store.mount()
    mount.shells = {ME} if is_shell else set()
    file = mount.run(ME, mount.open(ME, name, NEW))
    mount.run(ME, mount.write(file, b"new"))
    assert store.files().get(name) == stored

    mount.run(ME, mount.write(file, b"er", 3))
    mount.run(ME, mount.close(ME, file))
    assert store.files()[name] == b"newer"


def test_the_write_of_a_shell_reports_the_loss_of_quorum(store: Store) -> None:
    mount = store.mount()
    mount.shells = {ME}
    file = mount.run(ME, mount.open(ME, "file", NEW))
    set_quorum(store, False)
    assert refused(lambda: mount.run(ME, mount.write(file, b"new"))) == "EROFS"

    set_quorum(store, True)
    assert refused(lambda: mount.run(ME, mount.close(ME, file))) == "EROFS"
    assert store.files()["file"] == b"old"


def test_the_write_of_a_shell_waits_while_the_mount_is_handed_over(store: Store) -> None:
    mount = store.mount()
    mount.shells = {ME}
    file = mount.run(ME, mount.open(ME, "file", NEW))
    mount.pause()
    ends = begun(mount, mount.write(file, b"new"))
    assert (ends, mount.system.can_save()) == ([], True)

    mount.system.resume()
    mount.pump()
    assert (ends, store.files()["file"]) == ([3], b"new")


@pytest.mark.parametrize("name", ["file", "storage.cfg"])
@pytest.mark.parametrize("flags", [NEW, os.O_WRONLY | os.O_APPEND], ids=["truncating", "appending"])
def test_an_unused_redirection_does_not_empty_what_another_one_has_written(store: Store, name: str, flags: int) -> None:
    """As in `command > file 2> file`, or `curl -o /dev/stdout > file`."""
    store.done(put(name, b"old"))
    mount = store.mount()
    mount.shells = {ME}
    unused = mount.run(ME, mount.open(ME, name, NEW))
    used = mount.run(OTHER, mount.open(OTHER, name, flags))
    mount.run(OTHER, mount.write(used, b"new"))
    mount.run(OTHER, mount.close(OTHER, used))
    mount.run(ME, mount.close(ME, unused))
    assert store.files()[name] == b"new"


@pytest.mark.parametrize(("second", "stored"), [(OTHER, b"b"), (ME, b"baa")], ids=["two shells", "one shell"])
def test_two_redirections_to_one_file_mix_only_within_one_shell(store: Store, second: int, stored: bytes) -> None:
    mount = store.mount()
    mount.shells = {ME, OTHER}
    one = mount.run(ME, mount.open(ME, "file", NEW))
    other = mount.run(second, mount.open(second, "file", NEW))
    mount.run(ME, mount.write(one, b"aaa"))
    mount.run(second, mount.write(other, b"b"))
    assert store.files()["file"] == stored


def test_all_files_that_clusterd_names_stay_whole() -> None:
    """A new path in clusterd/paths.py must be covered too, as a file or as a folder."""
    folders_of_others = {paths.NODES_FOLDER, paths.PRIVATE_FOLDER, paths.LOCKS}
    named = {value for name, value in vars(paths).items() if name.isupper() and isinstance(value, str)}
    named |= {credentials.PATH, credentials.FORMER_PATH, f"{paths.guests_folder('n1')}/100.conf"}
    named |= {function("n1") for name, function in vars(paths).items() if name.endswith("_path")}
    assert {path for path in named if not (must_stay_whole(path) or must_stay_whole(f"{path}/x"))} == folders_of_others


@pytest.mark.parametrize("path", ["notes.txt", "priv/notes", "apps/a.cfg", "corosync.conf.new", "nodes/n1/notes"])
def test_other_files_may_be_seen_in_parts(path: str) -> None:
    assert not must_stay_whole(path)

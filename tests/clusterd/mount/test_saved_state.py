"""A new process continues the mount of the previous one (clusterd/mount/saved_state.py).

`python -m tests.clusterd.mount.test_saved_state` writes the vector of a new FORMAT.
"""

from __future__ import annotations

import io
import os
import pickle
from collections.abc import Callable
from operator import attrgetter
from pathlib import Path

import pytest

from clusterd.mount import saved_state
from clusterd.mount.filesystem import FileSystem
from clusterd.mount.saved_state import FORMAT, KEPT, Unreadable
from tests.cfs.building import mkdir, put
from tests.clusterd.mount.daemon import Mount, Store
from tests.clusterd.mount.test_drafts import DRAFT, draft, set_quorum
from tests.clusterd.mount.test_filesystem import ME, OTHER, begun, refused

VECTOR = Path(__file__).parents[2] / "vectors" / f"mount_saved_state_{FORMAT}.bin"
NOT_KEPT = {
    "": "_daemon_absent _replacing _modes _growing _waiting",
    "_core": "caller clock show connected out batches changes fetches listings renames",
    "_core.drafts": "_host _mirror _timer_running",
    "_core.handles": "_nodes _mirror _caller _change _output _retries",
    "_core.late_releases": "_mirror _change _writable",
    "_core.mirror": "_replacing _gone _rows _pieces",
    "_core.nodes": "_on_retired",
    "_core.ownership": "node_name owner group _fixed_group",
    "_core.root": "_ownership",
    "_held": "_core starting",
}
"""The attributes that are settings, caches, derived from others, or empty in an idle file system."""


def replace(mount: Mount) -> None:
    mount.pause()
    mount.take_over(mount.save_state())


def keep_busy(store: Store) -> tuple[Mount, Callable[[], None]]:
    """Return a paused mount with programs in the middle of their work, and a function that checks how they end."""
    mount = store.mount()
    reader = mount.run(OTHER, mount.open(OTHER, "file"))
    listing = mount.run(OTHER, mount.opendir("dir"))
    special = mount.run(OTHER, mount.open(OTHER, ".members"))
    writer = mount.run(ME, mount.open(ME, "dir/inside", os.O_WRONLY))
    mount.run(ME, mount.write(writer, b"IN"))
    created = mount.run(ME, mount.open(ME, "created", os.O_WRONLY | os.O_CREAT | os.O_TRUNC))
    mount.run(ME, mount.write(created, b"not closed"))
    store.done(put("file", b"newer"), put("dir/later", b""))
    mount.pause()
    made = begun(mount, mount.mkdir("dir/made"))
    assert made == []

    def check() -> None:
        assert made == [None]
        assert mount.run(OTHER, mount.read(reader)) == b"old"
        assert mount.run(OTHER, mount.content(OTHER, "file")) == b"newer"
        assert mount.run(OTHER, mount.readdir(*listing)) == ["inside"]
        assert mount.run(OTHER, mount.read(special)) == b".members of 1\n"
        for file in (writer, created):
            mount.run(ME, mount.close(ME, file))
        assert (store.files()["dir/inside"], store.files()["created"]) == (b"INside", b"not closed")

    return mount, check


def test_open_files_and_waiting_calls_continue(store: Store) -> None:
    mount, check = keep_busy(store)
    mount.take_over(mount.save_state())
    check()


def test_the_saved_state_of_the_first_version_with_this_format_is_understood(store: Store) -> None:
    """If this fails, an update would cost programs their open files. Convert the old state instead of the vector."""
    mount, check = keep_busy(store)
    mount.take_over(VECTOR.read_bytes())
    check()


def test_every_attribute_is_kept_or_known_to_be_dispensable(store: Store) -> None:
    system = store.mount().system
    for part in {*KEPT, *NOT_KEPT}:
        names = set(vars(attrgetter(part)(system) if part else system))
        parts = {name for name in names if f"{part}.{name}".lstrip(".") in KEPT}
        assert names - parts == {*KEPT.get(part, ()), *NOT_KEPT.get(part, "").split()}, part


def test_nothing_is_saved_while_a_change_is_in_progress(store: Store) -> None:
    """Readers continue meanwhile."""
    mount = store.mount()
    mount.held = []
    ends = begun(mount, mount.save(ME, "file", b"new"))
    mount.pause()
    assert not mount.system.can_save()
    assert mount.run(OTHER, mount.content(OTHER, "dir/inside")) == b"inside"
    mount.answer(mount.held.pop())
    assert (ends, mount.system.can_save()) == ([None], True)


def test_the_kernel_does_not_report_quorum_for_a_process_that_is_gone(store: Store) -> None:
    mount = store.mount()
    assert mount.run(ME, mount.stat("local")).mode & 0o777 == 0o755
    mount.pause()
    ends, saved = begun(mount, mount.stat("local")), mount.save_state()
    mount.away = True
    mount.take_over(saved)
    assert [end.mode & 0o777 for end in ends] == [0o555]


def test_the_next_process_serves_everything_without_a_daemon(store: Store) -> None:
    """That includes special files that nobody has read before, and the group that may read."""
    mount = store.mount()
    mount.group = 33
    mount.follow()
    mount.pause()
    mount.away = True
    mount.take_over(mount.save_state())
    assert mount.run(ME, mount.content(ME, "dir/inside")) == b"inside"
    assert mount.run(ME, mount.content(ME, ".version")) == b".version of 1\n"
    assert mount.system._core.ownership.group == 33


def test_what_could_not_be_stored_is_stored_by_the_next_process(store: Store) -> None:
    """These are a temporary file and the release of a lock."""
    store.done(mkdir("priv"), mkdir("priv/lock"))
    mount = store.mount()
    mount.run(ME, mount.mkdir("priv/lock/job"))
    draft(mount)
    set_quorum(store, False)
    assert refused(lambda: mount.run(ME, mount.rmdir("priv/lock/job"))) == "EROFS"
    replace(mount)
    set_quorum(store, True)
    mount.wait()
    assert (store.files()[DRAFT], store.state.get("priv/lock/job")) == (b"new", None)


def test_many_handles_share_the_content_of_their_file(store: Store) -> None:
    store.done(put("file", bytes(100_000)))
    mount = store.mount()
    for _ in range(50):
        mount.run(ME, mount.open(ME, "file"))
    mount.pause()
    assert len(mount.save_state()) < 120_000


@pytest.mark.parametrize(
    "damage",
    [
        lambda data: data[:-20],
        lambda data: data.replace(b"_by_number", b"_by_colour"),
        lambda data: data.replace(b"lookups", b"hookups"),
        lambda data: data.replace(b"_replaces_all", b"_replaces_one"),
        lambda _: pickle.dumps((FORMAT + 1, {})),
        lambda _: pickle.dumps((FORMAT, {"_core": {"_last": os.getpid}})),
    ],
    ids=["cut", "new attribute", "new field", "new field of a buffer", "new format", "code"],
)
def test_a_saved_state_that_is_not_understood_changes_nothing(store: Store, damage: Callable[[bytes], bytes]) -> None:
    mount, _ = keep_busy(store)
    system = FileSystem(0, None, mount, int)
    with pytest.raises(Unreadable):
        saved_state.restore(system, io.BytesIO(damage(mount.save_state())))
    assert (system.mark, system._core.directories) == (None, {})


if __name__ == "__main__":
    first = Store()
    first.done(put("file", b"old"), mkdir("dir"), put("dir/inside", b"inside"))
    VECTOR.write_bytes(keep_busy(first)[0].save_state())

"""Replacing a node's files, which can be undone after an interruption at any step."""

from __future__ import annotations

import contextlib
from dataclasses import replace
from pathlib import Path

import pytest

from clusterd.state import old_cluster
from clusterd.state.file_swap import FileSwap
from clusterd.state.node_paths import NodePaths
from tests.harness.damage import DAMAGES


class Cut(Exception):  # noqa: N818
    """Simulates the end of the process."""


def node(root: Path, standalone: bool) -> NodePaths:
    place = NodePaths(root / "etc" / "corosync.conf", root / "var", str(root / "run" / "s"))
    place.make_directories()
    if standalone:
        for path in (place.config, place.authkey, place.identity, place.state / "ringseq"):
            path.write_text(f"old {path.name}")
        (place.state / "store").mkdir()
        (place.state / "store" / "LOCK").write_text("old")
    return place


def seen(root: Path) -> dict[str, str]:
    """Return the content of every file below a directory, except lock files."""
    return {
        str(path.relative_to(root)): path.read_text()
        for path in sorted(root.rglob("*"))
        if path.is_file() and path.suffix != ".lock"
    }


def join(place: NodePaths) -> None:
    """Simulate a joining host, up to the last step before the join is complete."""
    FileSwap(place).move_old_files()
    for path in (place.identity, place.authkey, place.config, place.state / "keyring"):
        place.write(path, b"new")
    (place.state / "store").mkdir()
    (place.state / "store" / "LOCK").write_text("new")


def cut_at(monkeypatch: pytest.MonkeyPatch, step: int) -> None:
    """Let the given number of file operations succeed, and make the next one fail."""
    left = [step]

    def counted(call):  # type: ignore[no-untyped-def]
        def wrapped(*arguments, **how):  # type: ignore[no-untyped-def]
            left[0] -= 1
            if left[0] < 0:
                raise Cut
            return call(*arguments, **how)

        return wrapped

    for name in ("replace", "rename", "mkdir", "unlink", "rmdir", "write_text"):
        monkeypatch.setattr(Path, name, counted(getattr(Path, name)))


@pytest.mark.slow
@pytest.mark.parametrize("standalone", [True, False])
def test_an_interruption_at_any_step_can_be_undone(tmp_path: Path, standalone: bool):
    """The previous files are restored, even if the restoration is interrupted several times."""
    for step in range(200):
        root = tmp_path / str(step)
        place = node(root, standalone)
        before = seen(root)
        with pytest.MonkeyPatch.context() as patch:
            cut_at(patch, step)
            try:
                join(place)
                done = True
            except Cut:
                done = False
        for again in range(0, 60, 3):
            with pytest.MonkeyPatch.context() as patch:
                cut_at(patch, again)
                try:
                    FileSwap(place).restore()
                    break
                except Cut:
                    continue
        assert FileSwap(place).restore() is standalone
        assert seen(root) == before, step
        if done:
            return
    pytest.fail("the steps do not end")


def test_a_complete_join_keeps_the_old_store_only(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """The old store is quarantined, and the keys of the previous cluster are deleted."""
    place = node(tmp_path, True)
    join(place)
    kept: list[Path] = []
    monkeypatch.setattr(old_cluster, "quarantine_replaced_store", lambda _, old, reason: kept.append(old) or "ID")
    assert FileSwap(place).keep_new_files("joined") == "ID"
    assert kept == [place.state / "before-joining" / "store"]
    assert not FileSwap(place).pending
    assert all("old" not in text for text in seen(tmp_path).values())


def test_only_one_process_holds_the_lock(tmp_path: Path):
    """The daemon does not undo a join that a command is working on."""
    place = node(tmp_path, False)
    first, second = FileSwap(place), FileSwap(place)
    assert first.lock() and not second.lock()
    first.unlock()
    assert second.lock()
    second.unlock()


@pytest.mark.system
@pytest.mark.needs("root")
def test_a_link_does_not_change_the_owner_of_its_target(tmp_path: Path):
    """If the daemon's user replaces the lock file with a link to a file owned by root, that file keeps its owner."""
    place = replace(node(tmp_path, False), uid=12345, gid=12345)
    others = tmp_path / "shadow"
    others.write_text("root's")
    (place.state / "before-joining.lock").symlink_to(others)
    swap = FileSwap(place)
    with contextlib.suppress(OSError):
        swap.lock()
    swap.unlock()
    assert others.stat().st_uid == 0


@pytest.mark.parametrize("where", ["etc", "var"])
def test_a_link_in_place_of_the_folder_is_not_followed(tmp_path: Path, where: str):
    """The folder of the previous files is deleted with its content, but never the target of a link."""
    place = node(tmp_path, True)
    others = tmp_path / "others"
    others.mkdir()
    (others / "shadow").write_text("root's")
    (tmp_path / where / "before-joining").symlink_to(others)
    swap = FileSwap(place)
    assert swap.lock()
    swap.move_old_files()
    assert swap.restore()
    swap.unlock()
    assert [path.name for path in others.iterdir()] == ["shadow"]


@pytest.mark.parametrize("kind", DAMAGES)
def test_a_join_is_undone_in_spite_of_a_damaged_journal(tmp_path: Path, kind: str):
    place = node(tmp_path, standalone=True)
    before = seen(tmp_path)
    join(place)
    DAMAGES[kind](place.state / "before-joining" / "journal")
    swap = FileSwap(place)
    assert swap.pending and swap.complete and not swap.vote_requested
    assert swap.restore() and seen(tmp_path) == before


def test_without_any_journal_the_cluster_decides_about_a_join(tmp_path: Path):
    """The host may already have its vote."""
    place = node(tmp_path, standalone=True)
    join(place)
    for path in (place.state / "before-joining").glob("journal*"):
        DAMAGES["cut"](path)
    assert FileSwap(place).complete and FileSwap(place).vote_requested

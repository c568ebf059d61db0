"""Tests of `fs ls --prefix`, and of the order in which `fs grep` walks through the tree."""

from __future__ import annotations

from typing import Any

import pytest

from tests.clusterd.cli.conftest import Ctl
from tests.clusterd.conftest import ServedNode


def fill(node: ServedNode, *paths: str) -> None:
    """Add entries to the fake tree. Paths of directories end with a slash; files have five bytes."""
    for path in paths:
        node.backend.revision += 1
        node.backend._enter(
            path.rstrip("/"), "dir" if path.endswith("/") else "file", b"" if path[-1] == "/" else b"12345"
        )


def paths(answer: Any) -> list[str]:
    return [entry["path"] for entry in answer["entries"]]


def test_directory_precedes_its_contents(ctl: Ctl, node: ServedNode):
    """The order is that of grep -r, although `a-b` sorts before `a/x`."""
    fill(node, "a/", "a-b", "a/x", "a/y/", "a/y/z", "b/")
    assert ctl("fs", "grep", "-l", "1").out.splitlines() == ["a/x", "a/y/z", "a-b"]


def test_directory_removed_during_output_is_skipped(ctl: Ctl, node: ServedNode):
    """A directory that is removed during the search is skipped."""
    fill(node, "a/", "b/", "b/c")
    listed = node.backend.files.ls

    def ls(path: str, *rest: Any) -> Any:
        if path == "a":
            node.backend._entry("gone")
        return listed(path, *rest)

    node.backend.files.ls = ls  # type: ignore[method-assign]
    assert ctl("fs", "grep", "-l", "1").out == "b/c\n"


def test_directory_with_many_pages(ctl: Ctl, node: ServedNode):
    """Pages have 1000 entries."""
    names = [f"d/{number:04d}" for number in range(1200)]
    fill(node, "d/", *names)
    assert ctl("fs", "grep", "-l", "1", "d").out.splitlines() == names


@pytest.mark.parametrize(
    "words, found",
    [
        (["n/10"], ["n/10", "n/100", "n/101"]),
        (["/n//10", "-R"], ["n/10", "n/10/x", "n/100", "n/101"]),
        (["n/"], ["n/1-0", "n/10", "n/100", "n/101", "n/11"]),
        (["n"], ["n", "n-1"]),
        ([], ["a", "n", "n-1"]),
        (["n/2"], []),
    ],
)
def test_ls_prefix(ctl: Ctl, node: ServedNode, words: list[str], found: list[str]):
    """The answer names the searched directory. No match is a valid answer."""
    fill(node, "a", "n/", "n-1", "n/1-0", "n/10/", "n/10/x", "n/100", "n/101", "n/11")
    run = ctl("fs", "ls", "--prefix", *words, "--json")
    assert (run.status, paths(run.json)) == (0, found)
    assert run.json["path"] == ("n" if words and "/" in words[0] else "")


def test_ls_prefix_fetches_no_later_pages(ctl: Ctl, node: ServedNode):
    """Later pages of a large directory are not fetched."""
    fill(node, *(f"{number:04d}" for number in range(3000)))
    asked: list[Any] = []
    listed = node.backend.files.ls
    node.backend.files.ls = lambda *arguments: asked.append(arguments) or listed(*arguments)  # type: ignore[method-assign]
    assert len(paths(ctl("fs", "ls", "--prefix", "05", "--json").json)) == 100
    assert len(asked) == 1

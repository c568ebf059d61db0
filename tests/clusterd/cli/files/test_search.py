"""Tests of `fs ls --prefix`."""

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


@pytest.mark.slow
def test_a_huge_listing_has_plain_lines(ctl: Ctl, node: ServedNode):
    fill(node, *(f"{number:04d}" for number in range(5001)))
    lines = ctl("fs", "ls").out.splitlines()
    assert len(lines) == 5001 and lines[0].split() == ["file", "5", "0000"]

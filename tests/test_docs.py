"""Checks links, file names, test names and commands in the documentation."""

from __future__ import annotations

import re
import shlex
from functools import cache
from pathlib import Path

import pytest

from clusterd.cli.grammar import GROUP_WORDS
from clusterd.cli.parse import UsageProblem, parse

ROOT = Path(__file__).resolve().parent.parent
PACKAGES = ("transport", "quorum", "cfs", "clusterd", "guests")
PAGES = sorted([*ROOT.glob("*.md"), *(ROOT / "docs").rglob("*.md")])
OUTSIDE_LINK = re.compile(r"^[a-z]+:")


def names(pages: list[Path]) -> list[str]:
    return [str(page.relative_to(ROOT)) for page in pages]


@cache
def source_files() -> tuple[Path, ...]:
    return tuple(
        file for folder in (*PACKAGES, "tests", "bench", "packaging") for file in (ROOT / folder).rglob("*.py")
    )


@cache
def anchors(page: Path) -> frozenset[str]:
    """Return the anchors of a page's headings: lower case, `-` for spaces, no other punctuation."""
    found = set()
    for line in page.read_text().splitlines():
        if match := re.match(r"#+ +(.*)", line):
            plain = re.sub(r"[^\w\- ]", "", match[1].lower())
            found.add(plain.replace(" ", "-"))
    return frozenset(found)


def commands(text: str) -> list[str]:
    """Return the arguments of each `clusterctl` command in fenced code and `spans`."""
    code = [line for block in re.findall(r"^```.*?\n(.*?)^```", text, re.M | re.S) for line in block.splitlines()]
    code += re.findall(r"`([^`\n]+)`", re.sub(r"^```.*?^```", "", text, flags=re.M | re.S))
    found = []
    for line in code:
        plain = re.split(r"\s{2,}|\s#|\s&&\s|[|>;]|\$\(", line.strip())
        found += [match[1] for part in plain if (match := re.match(r"(?:\S*/)?clusterctl\s+(\S.*)", part.strip()))]
    return found


def problem_with(command: str) -> str | None:
    """Return why the command line does not accept this command, or None. Words in capitals stand for values."""
    words = shlex.split(command.replace("...", ""))
    if len(words) == 1 and (words[0] in GROUP_WORDS or words[0].startswith("--")):
        return None
    values = {"N": "1", "S": "1", "R": "1", "ID": "0" * 32, "A": "1", "B": "2", "FILE": "-", "K": "0", "L": "2"}
    try:
        parse([values.get(word, word) for word in words])
    except UsageProblem as problem:
        # A command without its arguments is a name, not an example.
        return None if "missing argument " in str(problem) else str(problem)
    return None


@pytest.mark.parametrize("page", PAGES, ids=names(PAGES))
def test_relative_links_resolve(page: Path) -> None:
    """Every relative link refers to a picture or another page and, if it names one, to an existing heading.

    `make docs` checks the same for the website.
    """
    text = re.sub(r"^```.*?^```", "", page.read_text(), flags=re.M | re.S)
    broken = []
    for target in re.findall(r"\]\(([^)\s]+)\)", text):
        if OUTSIDE_LINK.match(target):
            continue
        file, _, anchor = target.partition("#")
        there = (page.parent / file).resolve() if file else page
        picture = there.suffix == ".png" and there.is_file()
        if not picture and (there not in PAGES or (anchor and anchor not in anchors(there))):
            broken.append(target)
    assert broken == []


@pytest.mark.parametrize("page", PAGES, ids=names(PAGES))
def test_named_files_exist(page: Path) -> None:
    """Every path in backticks that starts with one of the project's directories exists."""
    below = (*PACKAGES, "tests", "docs", "bench", "packaging", "systemd", "demo")
    spans = re.findall(r"`((?:" + "|".join(below) + r")/[\w./-]+)(?:::\w+)?`", page.read_text())
    assert [span for span in spans if not (ROOT / span).exists()] == []


@pytest.mark.parametrize("page", PAGES, ids=names(PAGES))
def test_named_modules_exist(page: Path) -> None:
    """Every `module.py` without a directory is the name of one of the project's files."""
    spans = set(re.findall(r"`(\w+\.py)`", page.read_text()))
    assert spans - {file.name for file in source_files()} == set()


@pytest.mark.parametrize("page", PAGES, ids=names(PAGES))
def test_named_tests_exist(page: Path) -> None:
    """Every `tests/.../test_x.py::test_y` names an existing test."""
    named = re.findall(r"`(tests/[\w/]+\.py)::(test_\w+)`", page.read_text())
    assert [one for one in named if f"def {one[1]}(" not in (ROOT / one[0]).read_text()] == []


def test_the_architecture_fits_one_reading_and_names_every_folder() -> None:
    """ARCHITECTURE.md has at most 150 lines and a row for each folder of the product, or for the folder above it."""
    lines = (ROOT / "ARCHITECTURE.md").read_text().splitlines()
    assert len(lines) <= 150
    rows = {match[1] for line in lines if line.startswith("| `") for match in re.finditer(r"`([\w/]+)/`", line)}
    folders = {str(file.parent.relative_to(ROOT)) for package in PACKAGES for file in (ROOT / package).rglob("*.py")}
    below = {folder for folder in folders if folder.count("/") and folder.rpartition("/")[0] not in {*PACKAGES}}
    assert sorted(folders - {*PACKAGES} - below - rows - {"quorum/io"}) == []


@pytest.mark.parametrize("page", PAGES, ids=names(PAGES))
def test_commands_exist(page: Path) -> None:
    """The command line accepts every `clusterctl ...` on a page."""
    problems = {command: problem for command in commands(page.read_text()) if (problem := problem_with(command))}
    assert problems == {}


def test_targets_of_make_exist() -> None:
    """Every `make TARGET` on a page is a target of the Makefile."""
    targets = set(
        re.findall(r"^([a-z-]+):", (ROOT / "Makefile").read_text() + (ROOT / "tests/areas.mk").read_text(), re.M)
    )
    shown = {target for page in PAGES for target in re.findall(r"`make ([a-z-]+)", page.read_text())}
    assert shown <= targets


def test_modules_that_make_runs_exist() -> None:
    """Every `-m PACKAGE.MODULE` in the Makefile is a module, or a package with a __main__."""
    names = set(re.findall(r"\$\(PY\) -m (\w+\.[\w.]+)", (ROOT / "Makefile").read_text()))
    files = {name: ROOT / name.replace("compile.", "packaging.compile.").replace(".", "/") for name in names}
    missing = {
        name
        for name, path in files.items()
        if not path.with_suffix(".py").is_file() and not (path / "__main__.py").is_file()
    }
    assert names
    assert missing == set()

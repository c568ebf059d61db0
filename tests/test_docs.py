"""Checks links, file names, test names and commands in the documentation."""

from __future__ import annotations

import re
import shlex
from functools import cache
from pathlib import Path

import click
import pytest

from clusterd.cli.parse import UsageProblem, parse
from clusterd.cli.root import ALIASES
from tests import keys_page

ROOT = Path(__file__).resolve().parent.parent
PACKAGES = ("transport", "quorum", "cfs", "clusterd", "guests")
PAGES = sorted([*ROOT.glob("*.md"), ROOT / "tests/proxmox-manual.md", *(ROOT / "docs").rglob("*.md")])
INDEX = ROOT / "docs/README.md"
SORTED_PAGES = [page for page in PAGES if page.parent.parent == INDEX.parent]
FOLDERS = {"start", "how-to", "failures", "move", "reference", "internals"}
OUTSIDE_LINK = re.compile(r"^[a-z]+:")


def names(pages: list[Path]) -> list[str]:
    return [str(page.relative_to(ROOT)) for page in pages]


@cache
def source_files() -> tuple[Path, ...]:
    return tuple(
        file for folder in (*PACKAGES, "tests", "bench", "packaging") for file in (ROOT / folder).rglob("*.py")
    )


def anchor(heading: str) -> str:
    """Return the anchor of a heading: lower case, `-` for spaces, no other punctuation."""
    return re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-")


@cache
def anchors(page: Path) -> frozenset[str]:
    return frozenset(map(anchor, re.findall(r"^#+ +(.*)", page.read_text(), re.M)))


def commands(text: str) -> list[str]:
    """Return the arguments of each `clusterctl` command in fenced code and `spans`."""
    code = [line for block in re.findall(r"^```.*?\n(.*?)^```", text, re.M | re.S) for line in block.splitlines()]
    code += re.findall(r"`([^`\n]+)`", re.sub(r"^```.*?^```", "", text, flags=re.M | re.S))
    found = []
    for line in code:
        plain = re.split(r"\s{2,}|\s#|\s&&\s|[|>;]|\$\(|\)\"", line.strip())
        found += [match[1] for part in plain if (match := re.match(r"(?:\S*/)?clusterctl\s+(\S.*)", part.strip()))]
    return found


def problem_with(command: str) -> str | None:
    """Return why the command line does not accept this command, or None. Words in capitals stand for values."""
    words = shlex.split(command.replace("...", ""))
    if len(words) == 1 and (words[0].startswith("--")):
        return None
    values = {"N": "1", "S": "1", "R": "1", "ID": "0" * 32, "A": "1", "B": "2", "FILE": "-", "K": "0", "L": "2"}
    try:
        parse([values.get(word, word) for word in words])
    except click.exceptions.Exit:  # --help
        return None
    except UsageProblem as problem:
        # A command without its arguments is a name, not an example.
        return None if re.search(": missing (argument|command)", str(problem)) else str(problem)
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
        file, _, heading = target.partition("#")
        there = (page.parent / file).resolve() if file else page
        picture = there.suffix == ".png" and there.is_file()
        if not picture and (there not in PAGES or (heading and heading not in anchors(there))):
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


def test_the_architecture_names_every_folder() -> None:
    """ARCHITECTURE.md has a row for each folder of the product, or for the folder above it."""
    lines = (ROOT / "ARCHITECTURE.md").read_text().splitlines()
    rows = {match[1] for line in lines if line.startswith("| `") for match in re.finditer(r"`([\w/]+)/`", line)}
    folders = {str(file.parent.relative_to(ROOT)) for package in PACKAGES for file in (ROOT / package).rglob("*.py")}
    below = {folder for folder in folders if folder.count("/") and folder.rpartition("/")[0] not in {*PACKAGES}}
    assert sorted(folders - {*PACKAGES} - below - rows - {"quorum/io"}) == []


@pytest.mark.parametrize("page", PAGES, ids=names(PAGES))
def test_commands_exist(page: Path) -> None:
    """The command line accepts every `clusterctl ...` on a page."""
    problems = {command: problem for command in commands(page.read_text()) if (problem := problem_with(command))}
    assert problems == {}


def test_pages_are_named_by_their_titles() -> None:
    """Each page is in one of the folders, and its file name is its title."""
    assert {str(page.parent.relative_to(INDEX.parent)) for page in SORTED_PAGES} == FOLDERS
    assert [page.name for page in SORTED_PAGES if anchor(page.read_text().partition("\n")[0][2:]) != page.stem] == []


def test_every_page_is_in_an_index() -> None:
    indexes = INDEX, ROOT / "docs/failures/when-something-fails.md"
    linked = {(page.parent / to).resolve() for page in indexes for to in re.findall(r"\]\(([^)#]+)", page.read_text())}
    assert names([page for page in SORTED_PAGES if page not in linked]) == []


def test_the_configuration_keys_are_current() -> None:
    """If this fails, run `python -m tests.keys_page`."""
    assert keys_page.PAGE.read_text() == keys_page.render()


def test_the_figures_of_the_readme_are_recorded_results() -> None:
    """The figures of each of the four rows are in one row of docs/reference/performance.md."""
    rows = [line for line in (ROOT / "README.md").read_text().splitlines() if line.startswith("| ")][1:]
    results = (ROOT / "docs/reference/performance.md").read_text()
    assert len(rows) == 4
    assert [row for row in rows if row.split("|", 2)[2] not in results] == []


def test_pages_that_the_code_names_exist() -> None:
    """Every `docs/FOLDER/PAGE.md` in a message, docstring or test is a page."""
    named = {page for file in source_files() for page in re.findall(r"docs/[a-z/-]+\.md", file.read_text())}
    assert named - set(names(PAGES)) == set()


def test_pages_use_no_old_command_words() -> None:
    """Aliases appear only in the release notes and in the reference of the commands."""
    pages = [page for page in PAGES if page.name not in ("release-notes.md", "commands.md")]
    assert [one for page in pages for one in commands(page.read_text()) if one.split()[0] in ALIASES] == []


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

"""Tests that the manual pages are complete and that groff accepts them."""

from __future__ import annotations

import subprocess
from importlib import import_module
from pathlib import Path

import pytest

from clusterd.admin.processes.install import PROGRAMS
from clusterd.cli.declare import GLOBAL_OPTIONS
from clusterd.cli.help import usage
from clusterd.cli.manual_pages import EXIT_STATUSES, PAGES
from clusterd.cli.roff import Page, escape
from clusterd.cli.root import ROOT
from clusterd.control.codes import EXIT_STATUS
from tests.clusterd.cli.conftest import Ctl


def shown(text: str) -> str:
    """Return a page as shown on a terminal."""
    command = ["groff", "-ww", "-man", "-Tutf8", "-P-cbou", "-Kutf8"]
    done = subprocess.run(command, input=text, capture_output=True, text=True, check=True)
    assert done.stderr == ""
    return done.stdout


@pytest.mark.full
@pytest.mark.needs("groff")
@pytest.mark.parametrize("name", PAGES)
def test_groff_accepts_every_page(name: str):
    """`groff -ww` reports everything that man might fail on. Lines fit a terminal."""
    text = shown(PAGES[name]().text)
    assert f"{name}" in text.split("NAME", 1)[1].splitlines()[1]
    widest = [line for line in text.splitlines() if len(line) > 80 and "completion" not in line]
    assert widest == []


def test_page_has_every_command_and_option():
    """Hyphens are escaped so that commands can be copied."""
    text = PAGES["clusterctl"]().text
    for command in ROOT.walk():
        _, found, entry = text.partition(f"\n.TP\n.B {escape(usage(command))}\n")
        assert found, command.words
        entry = entry.split("\n.RE\n")[0]
        for taken in (
            *(one.human_readable_name for one in command.arguments),
            *(one.opts[-1] for one in command.options),
        ):
            assert escape(taken) in entry, (command.words, taken)
    assert all(escape(option.opts[0]) in text for option in GLOBAL_OPTIONS)


def test_every_installed_command_has_a_page():
    """The arbiter's command is installed on other hosts than the rest, and clusterd-compat only on request."""
    assert set(PAGES) == {*PROGRAMS, "clusterd-qnetd", "clusterd-compat"}


@pytest.mark.parametrize("name", ["clusterd", "clusterd.mount", "clusterd.web"])
def test_daemon_pages_have_every_option(name: str):
    command = import_module(f"{name}.__main__").command
    text = PAGES[name.replace(".", "-")]().text
    for parameter in command.params:
        for option in parameter.opts:
            assert escape(option) in text


def test_page_has_hidden_link_options():
    """The pages include options that `--help` hides."""
    text = PAGES["clusterctl"]().text
    assert text.count("this host\\(aqs address on link 3\n") == 3  # create, add, restore


def test_page_has_every_exit_status():
    assert {int(code) for code, _ in EXIT_STATUSES} == {0, *EXIT_STATUS.values()}


@pytest.mark.full
@pytest.mark.needs("groff")
def test_text_is_escaped():
    """roff must not interpret characters in help texts."""
    page = Page("x", 8, "1", "it's a `test`")
    page.paragraph('.sp 9\n\'tis \\n[x] a-b "c" ~ ^')
    page.paragraph("aligned   .br")
    text = shown(page.text)
    assert "it's a `test`" in text
    assert '.sp 9 \'tis \\n[x] a-b "c" ~ ^' in text
    assert "aligned   .br" in text


def test_pages_are_written_for_man(ctl: Ctl, tmp_path: Path):
    """Pages are written to `man8`. A directory that cannot be created causes a one-line error."""
    run = ctl("manual", str(tmp_path / "man"), "--json")
    assert run.json == {"files": [f"{tmp_path}/man/man8/{name}.8" for name in PAGES]}
    assert all(Path(file).read_text().startswith(".TH") for file in run.json["files"])
    (tmp_path / "file").touch()
    wrong = ctl("manual", str(tmp_path / "file"))
    assert (wrong.status, wrong.err.count("\n")) == (1, 1)

"""Tests of the command-line parser and the help pages."""

from __future__ import annotations

import sys
from typing import Any

import click
import pytest

from clusterd.cli.declare import Command, Group, argument
from clusterd.cli.help import page
from clusterd.cli.main import main
from clusterd.cli.parse import UsageProblem, parse
from clusterd.cli.root import ROOT
from tests.clusterd.cli.conftest import Ctl

WORDS_OF_PVECM = """
    status; nodes; create; add; delnode; expected; keygen; updatecerts; qdevice setup; qdevice remove"""


def shown(value: Any) -> Any:
    return list(value) if isinstance(value, tuple) else value


@pytest.mark.parametrize(
    "line, words, values",
    [
        ("--json status", "status", {}),
        ("--lab demo --node 2 fs ls", "fs ls", {"PATH": "", "--recursive": False}),
        ("fs --json put a/b", "fs put", {"PATH": "a/b", "FILE": None, "--timeout": 10.0, "--id": None}),
        ("fs put a/b - --timeout 3", "fs put", {"PATH": "a/b", "FILE": "-", "--timeout": 3.0}),
        ("fs put --timeout=0.5 a/b file", "fs put", {"PATH": "a/b", "FILE": "file", "--timeout": 0.5}),
        ("fs put -- -odd --json", "fs put", {"PATH": "-odd", "FILE": "--json"}),
        ("fs cas p --revision 0 f", "fs cas", {"PATH": "p", "FILE": "f", "--revision": 0}),
        ("-R fs --prefix ls x", "fs ls", {"PATH": "x", "--recursive": True, "--prefix": True}),
        ("fs cat -- -x", "fs cat", {"PATH": "-x"}),
        ("wait-quorum --timeout 2.5", "wait-quorum", {"--timeout": 2.5}),
        ("delnode n3 -y", "node remove", {"NODE": "n3", "--yes": True}),
        ("link set 1 --priority 3", "link set", {"K": 1, "--priority": 3}),
        ("qdevice status", "arbiter status", {}),
        ("restart --wait 30", "node restart", {"--wait": 30.0}),  # from the maintainer script of 0.4.0
        ("set totem.token 900", "config set", {}),  # from the notice in /etc/corosync/corosync.conf
        ("reload", "config reload", {}),
        ("lab kill 1 n2", "lab kill", {"N": ["1", "n2"]}),
        ("lab cut 1 2,3 --link 1 --one-way", "lab cut", {"A": "1", "B": "2,3", "--link": 1, "--one-way": True}),
        ("lab up 2 --votes 1,2 --set a.b=c --set d.e=f", "lab up", {"--votes": [1, 2], "--set": ["a.b=c", "d.e=f"]}),
        ("lab up", "lab up", {"--links": 2, "--base": None, "--timeout": 30.0}),
    ],
)
def test_valid_command_lines(line: str, words: str, values: dict[str, Any]):
    """Options may appear before and after the arguments."""
    context = parse(line.split())
    found = {
        name: shown(context.params[one.name])
        for one in context.command.params
        for name in (one.human_readable_name, *one.opts)
    }
    assert context.command.words == words
    assert {name: found[name] for name in values} == values


@pytest.mark.parametrize("line", ["--json --node 2 fs ls", "fs --node 2 --json ls", "fs ls a --node=2 --json"])
def test_global_options_may_appear_anywhere(line: str):
    ui = parse(line.split()).obj
    assert (ui.json, ui.node, ui.lab, ui.socket_path) == (True, "2", None, None)


def test_the_words_of_pvecm_work():
    found = {words.strip(): ROOT.find(words.strip()) for words in WORDS_OF_PVECM.split(";")}
    assert [words for words, command in found.items() if type(command) is not Command] == []


@pytest.mark.parametrize(
    "line, message",
    [
        ("", "missing command"),
        ("fs", "fs: missing command"),
        ("stauts", "unknown command: stauts (did you mean status?)"),
        ("fs pit a", "unknown command: fs pit (did you mean fs put?)"),
        ("status --jsn", "unknown option: --jsn (did you mean --json?)"),
        ("remove n1", "unknown command: remove (did you mean node remove?)"),
        ("enroll 10.0.0.1", "unknown command: enroll (did you mean join?)"),
        ("get totem.token", "unknown command: get (did you mean config?)"),
        ("state", "unknown command: state (did you mean status?)"),
        ("list", "unknown command: list (did you mean node list?)"),
        ("revert", "unknown command: revert (did you mean config undo?)"),
        ("undo", "unknown command: undo (did you mean config undo?)"),
        ("links", "unknown command: links (did you mean link list?)"),
        ("check-network", "unknown command: check-network (did you mean link check?)"),
        ("join-token --ttl 1h", "unknown command: join-token (did you mean node invite?)"),
        ("set-votes n2 2", "unknown command: set-votes (did you mean node set?)"),
        ("set-address n2 10.0.0.2", "unknown command: set-address (did you mean node set?)"),
        ("link change 1", "unknown command: link change (did you mean link set?)"),
        ("rotate", "unknown command: rotate (did you mean key?)"),
        ("fs delete a", "unknown command: fs delete (did you mean fs rm?)"),
        ("link del 1", "unknown command: link del (did you mean link remove?)"),
        ("add a --tokn", "unknown option: --tokn (did you mean --token-file?)"),
        ("fs ls -Rx a", "unknown option: -x"),
        ("add a --token secret", "--token is refused, because all users of this host can read command lines"),
        ("status now", "status: unexpected argument 'now'"),
        ("status --json=yes", "--json does not take a value"),
        ("fs put", "fs put: missing argument PATH"),
        ("fs cas a", "fs cas: missing option --revision"),
        ("fs put a --timeout", "--timeout requires a value: S"),
        ("fs put a --timeout soon", "--timeout: invalid value 'soon': expected a number of seconds, greater than 0"),
        ("fs put a --timeout 0", "--timeout: invalid value '0': expected a number of seconds, greater than 0"),
        ("fs put a --timeout nan", "--timeout: invalid value 'nan': expected a number of seconds, greater than 0"),
        ("expected 0", "N: invalid value '0': expected a whole number from 1"),
        ("expected 2.5", "N: invalid value '2.5'"),
        ("lab up 65", "N: invalid value '65': expected a whole number from 1 to 64"),
        ("lab up --links 9", "--links: invalid value '9': expected a whole number from 1 to 8"),
        ("lab up --votes 1,x", "--votes: invalid value '1,x'"),
        ("lab kill", "lab kill: missing argument N"),
    ],
)
def test_invalid_command_lines(line: str, message: str):
    """The message names the invalid word, and the hint names the command that prints help."""
    with pytest.raises(UsageProblem) as caught:
        parse(line.split())
    assert str(caught.value).startswith(message)
    assert caught.value.hint.startswith("clusterctl ")


def test_help_pages_fit_a_terminal():
    """Each page fits 80x24 characters, including the prompt."""
    groups = [one for one in ROOT.children() if isinstance(one, Group)]
    pages = {one.words: page(one).splitlines() for one in (ROOT, *groups, *ROOT.walk())}
    assert [words for words, lines in pages.items() if len(lines) > 23 or max(map(len, lines)) > 80] == []


def test_every_command_and_parameter_is_described():
    for command in ROOT.walk():
        assert command.help and all(one.help for one in command.params), command.words
        assert all(bool(one.metavar) != one.is_flag for one in command.options), command.words


def test_help_all_lists_every_command_but_no_alias(capsys: pytest.CaptureFixture[str]):
    assert main(["help", "all"]) == 0
    listed = {line.split("  ")[1] for line in capsys.readouterr().out.splitlines() if line.startswith("  ")}
    assert {command.words for command in ROOT.walk()} <= listed
    assert not listed & set(ROOT.aliases)


@pytest.mark.parametrize("line", ["lab kill --help", "--help lab kill", "lab -h kill", "help lab kill"])
def test_help_option_may_appear_anywhere(line: str, capsys: pytest.CaptureFixture[str]):
    assert main(line.split()) == 0
    assert capsys.readouterr().out.startswith("clusterctl lab kill N...\n")


def test_command_may_redefine_a_global_option():
    """`rename --node OLD NEW` names a member of the cluster; before `rename`, --node names a node of the lab."""
    context = parse(["--lab", "x", "--node", "1", "rename", "--node", "hp3", "hp9"])
    assert {"hp3", "hp9"} <= set(context.params.values())
    assert (context.obj.node, context.obj.lab) == ("1", "x")
    assert parse(["rename", "--node", "hp3", "hp9"]).obj.node is None


@pytest.mark.parametrize("word", ["reset", "uninstal", "leaves", "enable", "net"])
def test_words_with_another_meaning_have_no_suggestion(word: str):
    """A suggestion such as `install` for `uninstal` would do the opposite."""
    with pytest.raises(UsageProblem) as problem:
        parse([word])
    assert str(problem.value) == f"unknown command: {word}"


@pytest.mark.parametrize(
    "word", ["recovery", "leaves", "stpo", "discover", "uninstal", "link move", "lab dawn", "lock realease"]
)
def test_similar_spelling_never_suggests_a_drastic_command(word: str):
    """A user who follows a suggestion without checking it must not lose anything."""
    with pytest.raises(UsageProblem) as problem:
        parse(word.split())
    suggested = str(problem.value).partition("did you mean ")[2]
    assert not suggested.startswith(("recover", "leave", "stop", "uninstall", "remove", "down", "release"))


def test_help_all_on_the_arbiter_lists_the_commands_that_it_has(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """`--help` refers to `help all`, also on a host without the libraries that a node's commands import."""
    monkeypatch.setitem(sys.modules, "clusterd.cli.cluster.create", None)
    assert main(["help", "all"]) == 0
    shown = capsys.readouterr().out
    assert "\n  qnetd status " in shown
    assert "\n  create " not in shown


def test_commands_can_share_an_argument_with_the_click_of_debian_12(monkeypatch: pytest.MonkeyPatch) -> None:
    """A decorator from `click.argument` of click 8.1.3 forgets its class after the first use."""
    original = click.argument

    def forgetful(name: str, **settings: Any) -> Any:
        return lambda function: original(name, cls=settings.pop("cls", None), **settings)(function)

    monkeypatch.setattr(click, "argument", forgetful)
    shared = argument("node", "name of a node")
    for function in (lambda: None, lambda: None):
        assert [one.help for one in shared(function).__click_params__] == ["name of a node"]


@pytest.mark.parametrize(
    ("line", "meant"),
    [
        ("node add hp4", "node invite"),
        ("guest move 100 hp2", "guest migrate"),
        ("guest remove 100", "guest destroy"),
        ("vm list", "guest list"),
        ("vm move", "guest migrate"),
        ("token create x", "api-token create"),
        ("user create anna", "user add"),
    ],
)
def test_a_near_miss_gets_the_whole_command(ctl: Ctl, line: str, meant: str):
    run = ctl(*line.split())
    assert run.status == 2 and f"(did you mean {meant}?)" in run.err


def test_every_command_stands_under_a_fitting_heading(ctl: Ctl):
    sections = {part.partition(":\n")[0]: part for part in ctl("help", "all").out.split("\n\n")}
    assert "  node remove " in sections["Nodes"] and "  storage list " in sections["Virtual machines"]

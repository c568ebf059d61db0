"""Tests of the command-line parser and the help pages."""

from __future__ import annotations

from typing import Any

import pytest

from clusterd.cli.grammar import BY_WORDS, COMMANDS, GLOBAL_OPTIONS, GROUP_WORDS, TOPICS
from clusterd.cli.help import page
from clusterd.cli.parse import UsageProblem, parse

GREP = dict.fromkeys(("PATH", "ignore-case", "files-with-matches", "line-number", "fixed-strings", "count"))
GREP |= {"PATTERN": "x"}


@pytest.mark.parametrize(
    "line, words, values",
    [
        ("status", "status", {}),
        ("--json status", "status", {}),
        ("--lab demo --node 2 fs ls", "fs ls", {"PATH": None, "recursive": None, "prefix": None}),
        ("fs --json put a/b", "fs put", {"PATH": "a/b", "FILE": None, "timeout": 10.0, "id": None, "lock": None}),
        ("fs put a/b - --timeout 3", "fs put", {"PATH": "a/b", "FILE": "-", "timeout": 3.0, "id": None, "lock": None}),
        (
            "fs put --timeout=0.5 a/b file",
            "fs put",
            {"PATH": "a/b", "FILE": "file", "timeout": 0.5, "id": None, "lock": None},
        ),
        (
            "fs put -- -odd --json",
            "fs put",
            {"PATH": "-odd", "FILE": "--json", "timeout": 10.0, "id": None, "lock": None},
        ),
        ("fs cas p --revision 0 f", "fs cas", {"PATH": "p", "FILE": "f", "revision": 0, "timeout": 10.0, "id": None}),
        ("fs ls x -R --prefix", "fs ls", {"PATH": "x", "recursive": True, "prefix": True}),
        ("fs edit /a/b --timeout 3", "fs edit", {"PATH": "/a/b", "timeout": 3.0}),
        ("fs tree --depth 2", "fs tree", {"PATH": None, "depth": 2}),
        ("fs grep -in x a", "fs grep", {**GREP, "PATTERN": "x", "PATH": "a", "ignore-case": True, "line-number": True}),
        ("fs grep x -lFc", "fs grep", {**GREP, "files-with-matches": True, "fixed-strings": True, "count": True}),
        ("fs grep -- -x", "fs grep", {**GREP, "PATTERN": "-x"}),
        ("fs rm x -r", "fs rm", {"PATH": "x", "recursive": True, "revision": None, "timeout": 10.0, "id": None}),
        ("fs watch --from 7", "fs watch", {"PATH": None, "from": 7}),
        ("wait-quorum --timeout 2.5", "wait-quorum", {"timeout": 2.5}),
        ("key rotate", "key rotate", {"dry-run": None}),
        ("events --follow", "events", {"follow": True}),
        ("lab kill 1 n2", "lab kill", {"N": ["1", "n2"]}),
        ("lab cut 1 2,3 --link 1 --one-way", "lab cut", {"A": "1", "B": "2,3", "link": 1, "one-way": True}),
        ("lab heal", "lab heal", {"A": None, "B": None, "link": None, "one-way": None}),
        ("lab down --keep", "lab down", {"keep": True}),
        (
            "lab up 5 --links 3 --base 90 --dir d --votes 1,1,1,1,2 --set a.b=c --set d.e=f --no-wait --timeout 9",
            "lab up",
            {
                "N": 5,
                "links": 3,
                "base": 90,
                "dir": "d",
                "votes": [1, 1, 1, 1, 2],
                "set": ["a.b=c", "d.e=f"],
                "arbiter": None,
                "with": None,
                "no-wait": True,
                "timeout": 9.0,
            },
        ),
        (
            "lab up",
            "lab up",
            {
                "N": None,
                "links": 2,
                "base": None,
                "dir": None,
                "votes": None,
                "set": None,
                "arbiter": None,
                "with": None,
                "no-wait": None,
                "timeout": 30.0,
            },
        ),
    ],
)
def test_valid_command_lines(line: str, words: str, values: dict[str, Any]):
    """Options may appear before and after the arguments."""
    parsed = parse(line.split())
    assert parsed.command is not None
    assert parsed.command.words == words
    assert parsed.values == values


@pytest.mark.parametrize(
    "line, message",
    [
        ("", "missing command"),
        ("fs", "fs: missing command"),
        ("stauts", "unknown command: stauts (did you mean status?)"),
        ("fs pit a", "unknown command: fs pit (did you mean put?)"),
        ("status --jsn", "unknown option: --jsn (did you mean --json?)"),
        ("remove n1", "unknown command: remove (did you mean delnode?)"),
        ("join 10.0.0.1", "unknown command: join (did you mean add?)"),
        ("state", "unknown command: state (did you mean status?)"),
        ("list", "unknown command: list (did you mean nodes?)"),
        ("revert", "unknown command: revert (did you mean undo?)"),
        ("rotate", "unknown command: rotate (did you mean key?)"),
        ("fs delete a", "unknown command: fs delete (did you mean rm?)"),
        ("link del 1", "unknown command: link del (did you mean remove?)"),
        ("add a --tokn", "unknown option: --tokn (did you mean --token-file?)"),
        ("fs grep -ix a", "unknown option: -ix"),
        ("fs tree --depth 0", "--depth: invalid value '0': expected a whole number from 1"),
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
        ("lab up 33", "N: invalid value '33': expected a whole number from 1 to 32"),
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


@pytest.mark.parametrize("topic", [(), *((word,) for word in (*GROUP_WORDS, *TOPICS)), *BY_WORDS])
def test_help_pages_fit_a_terminal(topic: tuple[str, ...]):
    """Each page fits 80x24 characters, including the prompt."""
    lines = page(topic).splitlines()
    assert len(lines) <= 23
    assert max(map(len, lines)) <= 80


def test_help_names_every_command():
    """Commands of a group may appear only on the group's page."""
    text = page(()) + "".join(page((group,)) for group in GROUP_WORDS)
    for command in COMMANDS:
        assert command.words in text, command.words


def test_help_option_may_appear_anywhere():
    """`clusterctl lab up --help` and `clusterctl --help lab up` are the same."""
    assert parse(["lab", "up", "--help"]).topic == ("lab", "up")
    assert parse(["--help", "lab", "up"]).topic == ("lab", "up")
    assert parse(["-h"]).topic == ()


def test_command_options_do_not_shadow_global_ones():
    """A command may redefine a global option only if it declares this."""
    general = {option.name for option in GLOBAL_OPTIONS}
    for command in COMMANDS:
        assert general & {option.name for option in command.options} == set(command.own), command.words


def test_command_may_redefine_a_global_option():
    """`rename --node OLD NEW` names a member of the cluster; before `rename`, --node names a node of the lab."""
    parsed = parse(["--lab", "x", "--node", "1", "rename", "--node", "hp3", "hp9"])
    assert (parsed.values["node"], parsed.values["NEW"]) == ("hp3", "hp9")
    assert (parsed.options["node"], parsed.options["lab"]) == ("1", "x")
    assert parse(["rename", "--cluster", "test"]).options["node"] is None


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

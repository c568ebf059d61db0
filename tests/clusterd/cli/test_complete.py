"""Tests of shell completion."""

from __future__ import annotations

import os
import pty
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from clusterd.cli.complete import LOCAL_FILE, SCRIPTS, print_candidates
from clusterd.cli.main import main
from clusterd.client import Client
from clusterd.lab import layout
from tests.clusterd.conftest import ServedNode
from tests.harness.processes import ROOT


@pytest.fixture
def offers(capsys: pytest.CaptureFixture[str]):
    def candidates(*words: str) -> list[str]:
        assert print_candidates(list(words)) == 0
        return capsys.readouterr().out.split()

    return candidates


def test_completes_commands(offers):
    assert {"status", "fs", "lab", "key", "wait-quorum"} <= set(offers(""))
    assert offers("st") == ["start", "status", "stop", "storage"]
    assert offers("fs", "c") == ["cas", "cat"]
    assert offers("--json", "key", "") == ["rotate"]


def test_completes_command_and_global_options(offers):
    """Options of other commands are not offered."""
    assert offers("fs", "cas", "--r") == ["--revision"]
    assert "--one-way" in offers("lab", "cut", "1", "2", "--")
    assert "--one-way" not in offers("status", "--")
    assert "--socket" in offers("status", "--")


def test_completes_labs_and_their_nodes(offers, tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """Labs and nodes are read from the lab's file, without a daemon."""
    monkeypatch.setattr(layout, "labs_directory", lambda: str(tmp_path))
    (tmp_path / "demo").mkdir()
    shape = {"base": 77, "nodes": 2, "links": 2, "votes": [1, 1], "set": []}
    layout.write_json(f"{tmp_path}/demo/lab.json", shape)
    assert offers("--lab", "") == ["demo"]
    assert offers("--lab", "demo", "--node", "") == ["1", "2", "n1", "n2"]
    assert offers("--lab", "demo", "lab", "stop", "") == ["1", "2", "all", "n1", "n2"]
    assert offers("--lab", "demo", "lab", "kill", "1", "n") == ["n1", "n2"]
    assert offers("--lab", "none", "lab", "kill", "") == []


def test_completes_members_and_configuration_keys(offers, node: ServedNode, monkeypatch: pytest.MonkeyPatch):
    """Commands that expect a member of the cluster do not offer nodes of a lab."""
    monkeypatch.setenv("CLUSTERD_SOCKET", node.path)
    for words in (["delnode"], ["node", "set"], ["rename", "--node"]):
        assert offers(*words, "") == ["n1", "n2", "n3"]
    assert offers("set", "totem.to")[0] == "totem.token"
    assert offers("set", "totem.config_v") == []  # `set` refuses it


def test_completes_paths(offers, node: ServedNode, monkeypatch: pytest.MonkeyPatch):
    """Directories end with a slash, so that completion can continue."""
    monkeypatch.setenv("CLUSTERD_SOCKET", node.path)
    with Client(node.path) as client:
        client.mkdir("etc/network", parents=True)
        client.put("etc/hosts", b"")
    assert offers("fs", "cat", "") == ["etc/"]
    assert offers("fs", "cat", "etc/h") == ["etc/hosts"]
    assert offers("fs", "cat", "etc/hosts", "") == []
    assert offers("fs", "edit", "etc/h") == ["etc/hosts"]


def test_names_with_control_characters_are_not_offered(offers, node: ServedNode, monkeypatch: pytest.MonkeyPatch):
    """The terminal would interpret control characters, and the shell would split at line breaks."""
    monkeypatch.setenv("CLUSTERD_SOCKET", node.path)
    with Client(node.path) as client:
        for name in ("good", "a\x1b[2J", "b\nc"):
            client.put(name, b"")
    assert offers("fs", "cat", "") == ["good"]


@pytest.mark.parametrize("line", ["fs put a ", "--socket ", "lab up --dir ", "fs cas a --revision 1 x"])
def test_local_files_are_left_to_the_shell(line: str, capsys: pytest.CaptureFixture[str]):
    """A special exit status makes the shell complete local files."""
    assert print_candidates(line.split(" ")) == LOCAL_FILE
    assert capsys.readouterr().out == ""
    assert print_candidates(["status", ""]) == print_candidates(["lab", "up", "--links", ""]) == 0


BASH = """
clusterctl() { "$PYTHON" -m clusterd.cli "$@"; }
eval "$(clusterctl completion bash)"
compopt() { :; }
candidates() { COMP_WORDS=("$@"); COMP_CWORD=$(($# - 1)); COMPREPLY=(); _clusterctl; printf '%s\\n' "${COMPREPLY[@]}"; }
candidates clusterctl fs cat 'dir/a\\ f'
candidates clusterctl fs cat '"dir/a f'
candidates clusterctl fs cat d
"""


@pytest.mark.slow
def test_bash_quotes_special_characters(node: ServedNode):
    """Names with spaces or dollar signs remain one word, even if they have been partly typed."""
    with Client(node.path) as client:
        client.mkdir("dir")
        client.put("dir/a file$", b"")
    done = subprocess.run(
        ["bash", "-c", BASH],
        env={**os.environ, "PYTHON": sys.executable, "CLUSTERD_SOCKET": node.path},
        cwd=Path(__file__).parents[3],
        capture_output=True,
        text=True,
        check=True,
    )
    assert done.stdout.splitlines() == ["dir/a\\ file\\$", "dir/a file$", "dir/"]
    assert done.stderr == ""


INTERACTIVE = """
PS1= HISTFILE=
clusterctl() {
    if [[ $1 == --complete* ]]; then "$PYTHON" -m clusterd.cli "$@"; else printf '%s\\n' "${@:3}" >> "$RECEIVED"; fi
}
"""


@pytest.mark.slow
def test_bash_inserts_a_name_as_one_literal_word(node: ServedNode, tmp_path: Path):
    """Other users choose the names. No part of one may run as a command, whatever quotes the user has typed."""
    typed = {
        "a$(touch ran)!!x\"; touch ran; '; touch ran": ["a", '"a', "'a", '"a"', "'a'\"", '""a'],
        "$(touch ran)'": ["\\$", "'$", '"\\$'],
        '"; touch ran #"': ['\\"', "'\"", '"\\"'],
    }
    with Client(node.path) as client:
        for name in (*typed, "a`touch ran`", "a\\;touch ran"):  # the last two cannot be quoted within backquotes
            client.put(name, b"")
    (tmp_path / "bashrc").write_text(INTERACTIVE + SCRIPTS["bash"])
    keyboard, terminal = pty.openpty()
    words = [word for each in typed.values() for word in each]
    os.write(keyboard, "".join(f"clusterctl fs cat {word}\t\r" for word in words).encode() + b"exit\r")
    subprocess.run(
        ["bash", "--rcfile", str(tmp_path / "bashrc"), "-i"],
        env={
            **os.environ,
            "PYTHON": sys.executable,
            "PYTHONPATH": str(ROOT),
            "CLUSTERD_SOCKET": node.path,
            "RECEIVED": str(tmp_path / "received"),
        },
        cwd=tmp_path,
        stdin=terminal,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        start_new_session=True,
        timeout=60,
        check=True,
    )
    os.close(terminal)
    os.close(keyboard)
    received = (tmp_path / "received").read_text().splitlines()
    assert received == [name for name, each in typed.items() for _ in each]
    assert not (tmp_path / "ran").exists()


def test_missing_daemon_is_silent(offers, monkeypatch: pytest.MonkeyPatch, tmp_path: Path):
    """Completion never prints an error."""
    monkeypatch.setenv("CLUSTERD_SOCKET", str(tmp_path / "none"))
    assert offers("fs", "cat", "") == []


@pytest.mark.parametrize("shell", ["bash", "zsh", "fish"])
def test_scripts_have_valid_syntax(shell: str, capsys: pytest.CaptureFixture[str]):
    """The shell itself checks the syntax if it is installed."""
    assert main(["completion", shell]) == 0
    script = capsys.readouterr().out
    assert "clusterctl --complete" in script
    if shutil.which(shell):
        subprocess.run([shell, "-n"], input=script, text=True, check=True, capture_output=True)


def test_unknown_shell_is_a_usage_error():
    assert main(["completion", "tcsh"]) == 2


def test_completes_quarantine_ids(offers, node: ServedNode, monkeypatch: pytest.MonkeyPatch):
    """Quarantined data is completed by id."""
    monkeypatch.setenv("CLUSTERD_SOCKET", node.path)
    assert offers("fs", "discarded", "") == ["1.1a4"]

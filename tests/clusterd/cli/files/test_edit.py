"""Tests of `fs edit` with scripts as editors: what is written, and that no text is lost or left behind."""

from __future__ import annotations

import contextlib
import os
import pty
import shlex
import signal
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from clusterd.client import Client
from tests.clusterd.cli.conftest import Ctl
from tests.clusterd.conftest import ServedNode
from tests.harness.waiting import wait_until
from transport.errors import NoQuorum

CTL = f"{shlex.quote(sys.executable)} -m clusterd.cli"
ROOT = Path(__file__).parents[4]

Editor = Callable[[str], None]


@pytest.fixture
def copies(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The directory in which private copies are created."""
    directory = tmp_path / "copies"
    directory.mkdir()
    monkeypatch.setenv("TMPDIR", str(directory))
    monkeypatch.setattr("tempfile.tempdir", None)
    return directory


@pytest.fixture
def editor(copies: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Editor:
    """Return a function that installs a shell script as the editor; `$1` is the file."""
    monkeypatch.delenv("VISUAL", raising=False)
    monkeypatch.setenv("PYTHONPATH", str(ROOT))

    def become(script: str) -> None:
        (tmp_path / "editor").write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / "editor").chmod(0o755)
        monkeypatch.setenv("EDITOR", str(tmp_path / "editor"))

    return become


def content(node: ServedNode, path: str) -> bytes:
    return bytes(node.backend.tree[path]["data"])


def test_changed_text_is_written(ctl: Ctl, node: ServedNode, editor: Editor, copies: Path, tmp_path: Path):
    """The private copy has the file's name, and is removed with the editor's backup files."""
    ctl("fs", "mkdir", "d")
    ctl("fs", "put", "d/x.conf", stdin=b"one\n")
    editor(f'(stat -c %a "$1" "$(dirname "$1")"; basename "$1") > {tmp_path}/seen; echo two >> "$1"; touch "$1~"')
    run = ctl("fs", "edit", "/d/x.conf", "--json")
    assert (run.status, run.err) == (0, "")
    assert run.json == {"path": "d/x.conf", "revision": 3, "size": 8, "durable_on": [1, 3], "changed": True}
    assert content(node, "d/x.conf") == b"one\ntwo\n"
    assert (tmp_path / "seen").read_text().split() == ["600", "700", "x.conf"]
    assert list(copies.iterdir()) == []


def test_unchanged_text_is_not_written(ctl: Ctl, node: ServedNode, editor: Editor, copies: Path):
    ctl("fs", "put", "a", stdin=b"one\n")
    editor("echo not for standard output")
    assert ctl("fs", "edit", "a").out == "a  unchanged\n"
    run = ctl("fs", "edit", "a", "--json")
    assert run.json == {"path": "a", "revision": 1, "size": 4, "durable_on": None, "changed": False}
    assert node.backend.revision == 1
    assert list(copies.iterdir()) == []


def test_new_file_is_created(ctl: Ctl, node: ServedNode, editor: Editor):
    """A file is created only if it has content and its directory exists, which is checked before the editor opens."""
    editor(":")
    assert ctl("fs", "edit", "new").out == "new  empty, not created\n"
    editor('test ! -s "$1" && echo text > "$1"')
    assert ctl("fs", "edit", "new").status == 0
    assert content(node, "new") == b"text\n"
    editor("touch /must/not/run")
    run = ctl("fs", "edit", "none/new")
    assert (run.status, run.err) == (7, "clusterctl: none: no such entry\n")


@pytest.mark.parametrize("script", ['echo x > "$1"; exit 1', "exit 3"])
def test_failed_editor_writes_nothing(ctl: Ctl, node: ServedNode, editor: Editor, copies: Path, script: str):
    """Users cancel by making the editor fail, for example with `:cq` in vi."""
    ctl("fs", "put", "a", stdin=b"one\n")
    editor(script)
    run = ctl("fs", "edit", "a")
    assert run.status == 1
    assert "nothing was changed" in run.err
    assert content(node, "a") == b"one\n"
    assert list(copies.iterdir()) == []


def test_text_of_crashed_editor_is_kept(ctl: Ctl, editor: Editor, copies: Path):
    """The text is kept if a signal killed the editor, because the user has not cancelled."""
    editor('echo precious > "$1"; kill -9 $$')
    run = ctl("fs", "edit", "a", "--json")
    assert run.status == 1
    assert Path(run.json["error"]["copy"]).read_text() == "precious\n"
    assert f"editor: Killed (your text was saved in {run.json['error']['copy']}; nothing was changed)" in run.err
    editor("kill -9 $$")
    assert "copy" not in ctl("fs", "edit", "a", "--json").json["error"]
    assert len(list(copies.iterdir())) == 1


@pytest.mark.parametrize(
    "command, message", [("/no/such/editor", "No such file"), ("'", "$EDITOR is not a valid command")]
)
def test_invalid_editor(ctl: Ctl, copies: Path, monkeypatch: pytest.MonkeyPatch, command: str, message: str):
    """The command exits 1 and leaves no copy behind."""
    monkeypatch.delenv("VISUAL", raising=False)
    monkeypatch.setenv("EDITOR", command)
    run = ctl("fs", "edit", "a")
    assert (run.status, run.err.count("\n")) == (1, 1)
    assert message in run.err
    assert list(copies.iterdir()) == []


def test_visual_takes_precedence_and_may_have_options(
    ctl: Ctl, node: ServedNode, editor: Editor, monkeypatch: pytest.MonkeyPatch
):
    """$VISUAL may be `emacs -nw` or `code --wait`, for example."""
    editor("exit 1")
    monkeypatch.setenv("VISUAL", "sh -c 'echo visual > \"$0\"'")
    assert ctl("fs", "edit", "a").status == 0
    assert content(node, "a") == b"visual\n"


def test_missing_quorum_is_reported_before_editing(ctl: Ctl, node: ServedNode, editor: Editor, tmp_path: Path):
    """Missing quorum and a read-only store are both reported before the editor opens."""
    editor(f"touch {tmp_path}/opened")
    node.backend.quorate = False
    assert ctl("fs", "edit", "a").status == 4
    node.backend.quorate = True
    status = node.backend.status()
    status["store"].update(writable=False, reason="this node cannot write to its disk")
    node.backend.status = lambda: status  # type: ignore[method-assign]
    run = ctl("fs", "edit", "a")
    assert run.status == 4
    assert run.err.startswith("clusterctl: files are read-only now: this node cannot write to its disk (")
    assert not (tmp_path / "opened").exists()


def test_unwritten_text_is_kept(ctl: Ctl, node: ServedNode, editor: Editor):
    """If quorum is lost during the edit, the error names the private copy."""
    editor('echo precious > "$1"')
    put = node.backend.files.put

    async def refused(*_: object) -> None:
        raise NoQuorum("the others went away")

    node.backend.files.put = refused  # type: ignore[method-assign, assignment]
    run = ctl("fs", "edit", "a", "--json")
    node.backend.files.put = put  # type: ignore[method-assign]
    copy = Path(run.json["error"]["copy"])
    assert (run.status, copy.read_text(), copy.stat().st_mode & 0o777) == (4, "precious\n", 0o600)
    assert f"your text was saved in {copy}" in run.err


OTHERS = f"{CTL} fs put a - > /dev/null <<EOF\none\ntwo\nOTHERS\nEOF\n"


def test_concurrent_change_is_not_overwritten(ctl: Ctl, node: ServedNode, editor: Editor):
    """The command exits 6 and names the other writer, the private copy and a command that replaces the file."""
    ctl("fs", "put", "a", stdin=b"one\ntwo\nthree\n")
    editor(f'{OTHERS} echo mine > "$1"')
    run = ctl("fs", "edit", "a", "--json")
    error = run.json["error"]
    assert (run.status, error["code"], error["current_revision"]) == (6, "CONFLICT", 2)
    assert error["message"] == "a was changed by node 1 (n1) while you edited it"
    assert content(node, "a").endswith(b"OTHERS\n")
    assert Path(error["copy"]).read_text() == "mine\n"
    command = next(part for part in error["hint"].split("`") if "fs cas" in part)
    assert ctl(*command.split()[1:]).status == 0
    assert content(node, "a") == b"mine\n"


def test_identical_concurrent_change_is_no_conflict(ctl: Ctl, editor: Editor, copies: Path):
    """There is no conflict if the file already has the text that the user wants to write."""
    editor(f'{OTHERS} printf "one\\ntwo\\nOTHERS\\n" > "$1"')
    assert ctl("fs", "edit", "a").out == "a  unchanged\n"
    assert list(copies.iterdir()) == []


def test_concurrent_removal_is_a_conflict(ctl: Ctl, node: ServedNode, editor: Editor):
    """A file that was removed during the edit is not recreated without asking."""
    ctl("fs", "put", "a", stdin=b"one\n")
    editor(f'{CTL} fs rm a > /dev/null; echo mine > "$1"')
    run = ctl("fs", "edit", "a", "--json")
    assert (run.status, run.json["error"]["current_revision"]) == (6, 0)
    assert run.json["error"]["message"] == "a was removed by another user while you edited it"
    assert "a" not in node.backend.tree


def read_terminal(master: int) -> str:
    """Return all output of a terminal that was closed."""
    said = b""
    with contextlib.suppress(OSError):  # EIO: end of the output
        while part := os.read(master, 4096):
            said += part
    os.close(master)
    return said.decode()


@pytest.mark.slow
@pytest.mark.parametrize(
    "mine, answers, status, result",
    [
        ("1s/one/mine/", "e", 0, "mine\ntwo\nOTHERS\n"),  # different lines have changed, so both changes are kept
        ("3s/three/mine/", "o", 0, "one\ntwo\nmine\n"),
        ("3s/three/mine/", "x\n\nq", 6, "one\ntwo\nOTHERS\n"),
        ("3s/three/mine/", "e\nq", 6, "one\ntwo\nOTHERS\n"),  # markers are left
        ("3s/three/mine/;/^[<=>]/d", "e\ne", 0, "one\ntwo\nmine\nOTHERS\n"),  # removed in the second round
    ],
)
def test_asks_how_to_resolve_conflict(
    node: ServedNode, editor: Editor, copies: Path, mine: str, answers: str, status: int, result: str
):
    """Text with conflict markers is never written. A private copy is kept only if its text was not written."""
    with Client(node.path) as client:
        client.put("a", b"one\ntwo\nthree\n")
    marker = copies.parent / "rounds"
    # The first round conflicts with another user's change. The third one removes the markers.
    editor(
        f"echo x >> {marker}; rounds=$(wc -l < {marker})\n[ $rounds = 1 ] && {OTHERS}\n"
        f'case $rounds in 1) sed -i "{mine.split(";")[0]}" "$1";; 3) sed -i "{mine.split(";")[-1]}" "$1";; esac'
    )
    master, terminal = pty.openpty()
    os.write(master, f"{answers}\n".encode())
    environment = {**os.environ, "CLUSTERD_SOCKET": node.path}
    done = subprocess.run(
        [*shlex.split(CTL), "fs", "edit", "a"],
        stdin=terminal,
        stderr=terminal,
        stdout=subprocess.PIPE,
        env=environment,
        check=False,
    )
    os.close(terminal)
    said = read_terminal(master)
    assert "was changed by node 1 (n1) while you edited it" in said
    assert (done.returncode, content(node, "a").decode()) == (status, result), said
    assert len(list(copies.iterdir())) == (status != 0)


@pytest.mark.parametrize("saved", [False, True])
def test_terminated_command_keeps_only_modified_text(node: ServedNode, editor: Editor, copies: Path, saved: bool):
    """SIGTERM also stops the editor. Only a modified copy is kept."""
    ready = copies.parent / "ready"
    editor(('echo precious > "$1"; ' if saved else "") + f"touch {ready}; exec sleep 60")
    command = subprocess.Popen(
        [*shlex.split(CTL), "--socket", node.path, "fs", "edit", "a"], stderr=subprocess.PIPE, text=True
    )
    wait_until(ready.exists)
    command.send_signal(signal.SIGTERM)
    _, said = command.communicate(timeout=20)
    assert command.returncode == 130
    assert ("your text was saved in" in said) is saved
    assert len(list(copies.iterdir())) == saved

"""Tests with unusual standard streams: full, closed, without a reader, or limited to ASCII."""

from __future__ import annotations

import os
import shlex
import subprocess
import sys
from importlib.util import cache_from_source
from pathlib import Path

import pytest

from clusterd.client import Client
from clusterd.text import printable
from tests.clusterd.conftest import ServedNode

ROOT = Path(__file__).parents[3]


def shell(node: ServedNode, line: str, **environment: str) -> subprocess.CompletedProcess[str]:
    """Run a line of bash in which `$ctl` is clusterctl for the served node."""
    ctl = shlex.join([sys.executable, "-m", "clusterd.cli", "--socket", node.path])
    return subprocess.run(
        ["bash", "-c", line.replace("$ctl", ctl)],
        capture_output=True,
        text=True,
        check=False,
        cwd=ROOT,
        env={**os.environ, **environment},
    )


@pytest.mark.parametrize("command", ["status", "status --json", "--help", "--version", "fs ls", "quorum"])
def test_full_stdout_is_a_one_line_error(node: ServedNode, command: str):
    """The command exits 1 and prints one line on stderr."""
    done = shell(node, f"$ctl {command} >/dev/full")
    assert done.returncode == 1
    assert done.stderr == "clusterctl: standard output: No space left on device; the command itself succeeded\n"


@pytest.mark.slow
def test_full_stdout_does_not_stop_a_change(node: ServedNode):
    """Commands print before and between their steps. If that fails, the remaining steps must still run."""
    done = shell(node, "$ctl set totem.token 2345 >/dev/full")
    assert done.returncode == 1
    assert "the command itself succeeded" in done.stderr
    assert "token: 2345" in node.backend.config


def test_failed_command_with_full_stdout_keeps_its_exit_status(node: ServedNode):
    """The message about the lost output must not claim that the command succeeded."""
    done = shell(node, "$ctl fs stat missing --json >/dev/full")
    assert done.returncode == 7
    assert done.stderr.splitlines()[1:] == ["clusterctl: standard output: No space left on device"]


@pytest.mark.parametrize("command", ["status", "quorum --json", "--help"])
def test_closed_streams_keep_exit_status(node: ServedNode, command: str):
    """With closed streams, the exit status is the only answer."""
    done = shell(node, f"$ctl {command} >&- 2>&- <&-; echo $?")
    assert (done.stdout, done.stderr) == ("0\n", "")


def test_closed_stdin_is_not_an_empty_file(node: ServedNode):
    """`fs put PATH` with closed stdin is an error and does not write an empty file."""
    done = shell(node, "$ctl fs put a <&-")
    assert done.returncode == 1
    assert done.stderr.startswith("clusterctl: standard input is closed")
    assert node.backend.calls == []


@pytest.mark.parametrize("command", ["status", "nodes", "quorum", "quorum --json"])
def test_broken_pipe_keeps_exit_status(node: ServedNode, command: str):
    """If the reader exits early (`| head`), the exit status stays correct (4: not quorate)."""
    node.backend.quorate = False
    done = shell(node, f"$ctl {command} 2>/dev/null | true; echo ${{PIPESTATUS[0]}}")
    assert done.stdout == ("4\n" if "quorum" in command else "0\n")
    assert done.stderr == ""


@pytest.mark.parametrize("encoding", [{"LC_ALL": "C"}, {"PYTHONIOENCODING": "ascii"}, {"LANG": "nonsense"}])
def test_characters_missing_in_encoding_are_escaped(node: ServedNode, encoding: dict[str, str]):
    """Characters that the encoding cannot represent are escaped."""
    with Client(node.path) as client:
        client.put("grüß", b"")
    done = shell(node, "$ctl fs ls", **encoding)
    assert (done.returncode, done.stderr) == (0, "")
    assert "gr" in done.stdout


@pytest.mark.parametrize(
    "command", ["fs ls", "fs stat '{}'", "fs mkdir '{}x'", "fs rm '{}'", "fs cat '{}/y'", "fs rm '{}/z'"]
)
def test_control_characters_in_names_are_escaped(node: ServedNode, command: str):
    """Control characters in names that other users have chosen are escaped."""
    name = "a\x1b[2Jb\nc\x9bd"
    with Client(node.path) as client:
        client.put(name, b"")
    done = shell(node, "$ctl " + command.format(name))
    assert "\x1b" not in done.stdout + done.stderr
    assert "\x9b" not in done.stdout + done.stderr
    assert printable(name) in done.stdout + done.stderr


@pytest.mark.full
def test_environment_contains_bytecode():
    """Without bytecode, clusterctl takes twice as long to start for users who are not allowed to write the bytecode."""
    own = Path(sys.prefix) == ROOT / ".venv" and not (ROOT / ".venv").is_symlink()
    if not own or not os.access(ROOT / "clusterd", os.W_OK):
        pytest.skip("not run from this tree's own environment")
    subprocess.run([ROOT / "packaging" / "venv.sh", "dev"], check=True, capture_output=True)
    missing = [
        str(module)
        for package in ("clusterd", "cfs", "quorum", "transport")
        for module in (ROOT / package).rglob("*.py")
        if not Path(cache_from_source(str(module))).exists()
    ]
    assert missing == []

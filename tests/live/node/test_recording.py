"""Every command keeps the exit status and the JSON fields that were recorded for it on a lab.

recording.txt has a paragraph for each command line, in the order in which they run: the line, its exit status, and its
fields with their types. Error codes and `dry_run` are recorded with their values. Fields may be added, and may be null.
The recording is a promise to scripts, so never change a paragraph to make this test pass.
"""

from __future__ import annotations

import json
import shlex
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.clusterd.admin.shared.test_https_client import PAIRS
from tests.harness.cluster import clusterctl
from tests.harness.processes import ROOT

pytestmark = [pytest.mark.full, pytest.mark.timeout(900)]

RECORDING = Path(__file__).with_name("recording.txt")
_WITH_VALUE = ("error.code", "dry_run")


def list_fields(value: Any, path: str = "") -> Iterator[str]:
    """Yield `PATH:TYPE` for each value that is not a container, such as `nodes[].id:int`."""
    if isinstance(value, dict) and value:
        for key, inner in value.items():
            yield from list_fields(inner, f"{path}.{key}".lstrip("."))
    elif isinstance(value, list) and value:
        for inner in value:
            yield from list_fields(inner, f"{path}[]")
    elif not isinstance(value, dict | list):
        yield f"{path}:{value if path in _WITH_VALUE else type(value).__name__}"


@pytest.fixture
def run(tmp_path: Path) -> Iterator[Callable[[str], tuple[int, Any]]]:
    """Yield a function that runs a line of the recording, and returns its exit status and its object."""
    lab = f"recording-{abs(hash(tmp_path))}"
    (tmp_path / "text").write_text("correct horse battery staple\n")
    (tmp_path / "parts").write_text("mkdir applied\n")
    (tmp_path / "pair").write_bytes(PAIRS["member"].certificate + PAIRS["member"].key)

    def run_line(line: str) -> tuple[int, Any]:
        words = shlex.split(line.replace("$DIR", str(tmp_path)))
        node = [] if words[0] in ("lab", "--node") else ["--node", "1"]
        command = [sys.executable, "-m", "clusterd.cli.main", "--json", "--lab", lab, *node, *words]
        done = subprocess.run(command, cwd=ROOT, input=b"", capture_output=True, timeout=120, check=False)
        assert done.stdout[-2:] in (b"", b"}\n"), (line, done.stdout[-200:])
        return done.returncode, json.loads(done.stdout.splitlines()[-1]) if done.stdout else {}

    yield run_line
    clusterctl("--lab", lab, "lab", "down")


def test_commands_answer_as_recorded(run: Callable[[str], tuple[int, Any]]) -> None:
    differences = []
    for paragraph in RECORDING.read_text().split("\n\n"):
        line, status, *rest = paragraph.splitlines()
        exit_status, answer = run(line.removeprefix("$ "))
        fields = set(list_fields(answer))
        nulls = {field.removesuffix(":NoneType") for field in fields}
        lost = [field for field in " ".join(rest).split() if field not in fields and field.split(":")[0] not in nulls]
        if lost or status != f"exit {exit_status}":
            differences.append(f"{line}: recorded {status} and {lost}, but got exit {exit_status} and {answer}")
    assert not differences, "\n".join(differences)

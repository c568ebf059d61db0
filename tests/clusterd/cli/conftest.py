"""Runs clusterctl in this process against a served fake node."""

from __future__ import annotations

import io
import json
import sys
from collections.abc import Callable
from typing import Any

import pytest

from clusterd.cli.main import main
from clusterd.server.handlers.operations import OPERATIONS
from tests.clusterd.conftest import ServedNode


class Run:
    """The result of one command line."""

    def __init__(self, status: int, out: str, err: str) -> None:
        self.status = status
        self.out = out
        self.err = err

    @property
    def json(self) -> Any:
        """The JSON object, which must be the only line of output."""
        assert self.out.endswith("\n")
        assert self.out.count("\n") == 1
        return json.loads(self.out)


Ctl = Callable[..., Run]


def shaped(operation: str, answer: Any) -> None:
    """Check that the answer has exactly the documented names and types."""
    OPERATIONS[operation].answer.validate_json(json.dumps(answer), strict=True, extra="forbid")


@pytest.fixture
def ctl(node: ServedNode, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> Ctl:
    """Return a function that runs clusterctl on the served node: `ctl("fs", "put", "a", stdin=b"...")`."""
    monkeypatch.setenv("CLUSTERD_SOCKET", node.path)
    monkeypatch.setenv("COLUMNS", "80")

    def run(*words: str, stdin: bytes = b"") -> Run:
        monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(stdin)))
        status = main(list(words))
        out, err = capsys.readouterr()
        return Run(status, out, err)

    return run

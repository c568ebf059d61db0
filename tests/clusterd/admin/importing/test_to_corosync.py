"""Tests the checks before an import is undone."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from clusterd.admin.importing.findings import Findings
from clusterd.admin.importing.to_corosync import ToCorosync

ORIGINAL = b"totem {\nversion: 2\n}\nnodelist {\nnode {\nname: a\nnodeid: 1\n}\nnode {\nname: b\nnodeid: 2\n}\n}\n"


@pytest.mark.parametrize(("nodes", "warnings"), [({1: "a", 2: "b"}, []), ({1: "a"}, ["node 2"])])
def test_a_node_that_was_removed_still_has_the_key_of_corosync(nodes: dict[int, str], warnings: list[str]) -> None:
    config = SimpleNamespace(name_of=nodes.get, transport=SimpleNamespace(nodes=nodes))
    steps: Any = SimpleNamespace(config=config, expected={*nodes})
    findings = Findings()
    ToCorosync._check_nodes(steps, ORIGINAL, findings)
    assert [one["text"].rpartition(": ")[2] for one in findings.warnings] == warnings

"""Hosts name their sites when they create or join a cluster."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.harness.hosts import hosts

pytestmark = [pytest.mark.full, pytest.mark.timeout(300), pytest.mark.needs("root")]


def test_create_and_join_set_the_site(tmp_path: Path) -> None:
    with hosts(tmp_path, ["n1", "n2"]) as (one, two):
        one.ctl("create", "rooms", "--link0", one.address(), "--site", "east")
        (tmp_path / "token").write_text(one.ctl("node", "invite").stdout)
        join = ("join", one.address(), "--token-file", str(tmp_path / "token"), "--site")
        two.ctl(*join, "west")
        assert [node["site"] for node in json.loads(one.ctl("status", "--json").stdout)["nodes"]] == ["east", "west"]
        assert "already" in two.ctl(*join, "west").stdout
        refused = two.ctl(*join, "north", check=False)
        assert (refused.returncode, "clusterctl node set n2 --site north" in refused.stderr) == (6, True)

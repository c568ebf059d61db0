"""Several clusters on one network do not disturb each other, and duplicate names are reported."""

from __future__ import annotations

import json
import sys
from pathlib import Path

import pytest

from tests.harness.hosts import hosts
from tests.harness.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.needs("root")]

ASK = """
from clusterd.host.interfaces import list_addresses
from clusterd.admin.cluster.discovery import find_clusters
print(find_clusters(list_addresses(), 8006))
"""


def test_two_clusters_with_one_name_are_independent(tmp_path: Path):
    """Two clusters with the same name work independently, and `create` and `rename` warn about it."""
    with hosts(tmp_path, ["hp1", "hp2"]) as (one, other):
        first = json.loads(one.ctl("create", "prod", "--json").stdout)
        assert first["warnings"] == []
        wait_until(lambda: "prod" in other.run(sys.executable, "-c", ASK).stdout)
        second = other.ctl("create", "prod", "--json")
        (warning,) = json.loads(second.stdout)["warnings"]
        assert "another cluster on this network is also named prod: hp1 (10.100.0.1)" in warning
        third = json.loads(other.ctl("rename", "--cluster", "prod", "--json").stdout)  # it already has that name
        assert "another cluster on this network is also named prod: hp1 (10.100.0.1)" in third["warnings"][0]
        other.ctl("leave", "--yes")
        one.ctl("rename", "--cluster", "first")
        wait_until(lambda: "'first'" in other.run(sys.executable, "-c", ASK).stdout)
        assert json.loads(other.ctl("create", "prod", "--json").stdout)["warnings"] == []  # not about itself
        for host in (one, other):
            host.ctl("fs", "put", "own", stdin=host.name)
            status = json.loads(host.ctl("status", "--json").stdout)
            assert (status["quorum"]["quorate"], len(status["nodes"])) == (True, 1)
            assert host.ctl("fs", "cat", "own").stdout == host.name
            dropped = json.loads(host.ctl("link", "list", "--json").stdout)["dropped"]
            assert sum(dropped.values()) == 0

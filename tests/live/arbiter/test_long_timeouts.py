"""The commands that change a cluster work with a token timeout of ten seconds."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.harness.corosync_peers import start_arbiter
from tests.harness.join_site import make_site

pytestmark = [pytest.mark.full, pytest.mark.timeout(900), pytest.mark.needs("root")]


def test_a_cluster_is_built_and_reduced(tmp_path: Path) -> None:
    with make_site(tmp_path, ["hp1", "hp2", "hp3", "pi"]) as site:
        one, (pi,) = site.member, site.more

        def check(nodes: int, votes: int) -> None:
            status = json.loads(one.ctl("status", "--json").stdout)
            assert (len(status["quorum"]["members"]), status["qdevice"]["votes"]) == (nodes, votes)

        one.ctl("config", "set", "totem.token", "10000")
        site.join(site.host)
        start_arbiter(pi)
        one.ctl(
            "arbiter",
            "setup",
            pi.address(),
            "--token-file",
            "-",
            stdin=pi.run_line("clusterd-qnetd invite").stdout.split()[0],
        )
        check(2, 1)
        site.token = site.new_token()
        site.join(site.other)
        check(3, 0)
        site.other.ctl("stop")
        one.ctl("node", "remove", "hp3", "--yes")
        check(2, 1)
        site.host.ctl("node", "restart")
        one.ctl("arbiter", "remove", "--yes")
        site.host.ctl("leave", "--yes")

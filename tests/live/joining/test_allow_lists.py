"""A cluster cannot fill the lists in which root allows heuristics and storages on a host that joins it."""

from __future__ import annotations

import json
import sys
from pathlib import Path

import pytest

from tests.harness.hosts import NamespaceHost, hosts

pytestmark = [pytest.mark.full, pytest.mark.needs("root")]
HEURISTIC = "/bin/cp /etc/clusterd/identity.key /tmp/stolen"
DEVICE = f"""quorum {{
  device {{
    model: net
    votes: 0
    net {{
      host: 10.100.0.99
    }}
    heuristics {{
      mode: on
      exec_a: {HEURISTIC}
    }}
  }}
"""


def allowed(host: NamespaceHost) -> list[str]:
    text = host.run("cat", "/etc/clusterd-heuristics", "/etc/clusterd-storages").stdout
    return [line for line in text.splitlines() if not line.startswith("#")]


def check_heuristics(host: NamespaceHost) -> list[tuple[str, str]]:
    checks = json.loads(host.ctl("doctor", "--json", check=False).stdout)["checks"]
    return [(one["state"], one["message"]) for one in checks if one["name"] == "heuristics"]


def activate(host: NamespaceHost, text: str) -> None:
    host.ctl("fs", "put", "corosync.conf", stdin=text)


def test_a_join_shows_what_the_cluster_wants_and_allows_nothing(tmp_path: Path) -> None:
    with hosts(tmp_path, ["hp1", "hp2"]) as (member, new):
        member.ctl("create", "prod")
        member.ctl("fs", "put", "storage.cfg", stdin="dir: nas\n\tpath /mnt/nas\n\ndir: bad\n\tpath /etc\n")
        plain = member.run("cat", "/etc/clusterd/corosync.conf").stdout
        activate(member, plain.replace("quorum {\n", DEVICE).replace("config_version: 1", "config_version: 2"))
        token = member.ctl("node", "invite").stdout

        joined = new.ctl("join", member.address(), "--token-file", "-", "--json", stdin=token)
        assert allowed(new) == ["/var/lib/vz"]
        warnings = "\n".join(json.loads(joined.stdout)["warnings"])
        for shown in (HEURISTIC, "clusterctl arbiter allow", "clusterctl storage allow /mnt/nas"):
            assert shown in warnings
        assert "storage allow /etc" not in warnings

        new.run(sys.executable, "-m", "clusterd.admin.processes.first_upgrade")  # as each later update does
        assert allowed(new) == ["/var/lib/vz"]

        new.ctl("arbiter", "allow", "--yes")
        new.ctl("storage", "allow", "/mnt/nas")
        assert allowed(new) == [HEURISTIC, "/var/lib/vz", "/mnt/nas"]
        assert [state for state, _ in check_heuristics(new)] == ["ok"]

        new.ctl("arbiter", "allow", "/bin/true")
        ((state, message),) = check_heuristics(new)
        assert (state, "/bin/true" in message, HEURISTIC in message) == ("warning", True, False)

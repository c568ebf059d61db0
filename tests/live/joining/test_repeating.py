"""Commands and playbooks that run a second time change nothing."""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.clusterd.cli.test_repeating import CLUSTER, HOST
from tests.harness.examples import example
from tests.harness.hosts import NamespaceHost, hosts
from tests.harness.processes import ROOT

pytestmark = [
    pytest.mark.full,
    pytest.mark.timeout(300),
    pytest.mark.needs("root"),
]


def run_twice(host: NamespaceHost, line: str) -> None:
    """Run a command that changes something, then run it again."""
    first = host.ctl(*line.split(), "--json")
    assert json.loads(first.stdout).get("changed") != [], (line, first)
    assert json.loads(host.ctl(*line.split(), "--json").stdout).get("changed", []) == [], line
    assert "already" in host.ctl(*line.split()).stdout, line


def test_repeated_commands_change_nothing(tmp_path: Path) -> None:
    """On real hosts, each command reports that the requested state is already present."""
    with hosts(tmp_path, ["n1", "n2", "n3"], networks=2) as (one, two, three):
        run_twice(one, HOST["create"])
        for host in (two, three):
            (tmp_path / "token").write_text(one.ctl("node", "invite").stdout)
            run_twice(host, HOST["add"].format(member=one.address(), token=tmp_path / "token"))
        assert "already" in one.ctl(*HOST["create"].split()).stdout  # now that the cluster has several nodes
        refused = one.ctl(*HOST["create"].split(), "--link0", "10.100.0.9", check=False)
        assert (refused.returncode, "clusterctl node set n1 --address" in refused.stderr) == (6, True)

        run_twice(one, "link add 1 --network 10.101.0.0/24")
        run_twice(two, CLUSTER["rename"])
        for name in ("reload", "updatecerts", "expected"):
            assert "already" in one.ctl(*CLUSTER[name].split()).stdout
        run_twice(three, HOST["stop"])
        run_twice(one, "delnode n9 --yes")
        run_twice(three, HOST["start"])
        run_twice(three, HOST["leave"])


@pytest.mark.system
def test_a_playbook_builds_a_cluster_and_then_changes_nothing(tmp_path: Path) -> None:
    """The playbook in docs/how-to/use-ansible.md can be run again at any time."""
    playbook = example("docs/how-to/use-ansible.md", "hosts: cluster")
    (tmp_path / "cluster.yml").write_text(playbook)
    with hosts(tmp_path, ["hp1", "hp2", "hp3"]) as made:
        rows = [f"{host.name} ansible_python_interpreter={python_of(host)}" for host in made]
        (tmp_path / "inventory").write_text("\n".join(["[cluster]", *rows]))
        assert run_playbook(tmp_path) == {"hp1": 2, "hp2": 2, "hp3": 2}
        assert run_playbook(tmp_path) == {"hp1": 0, "hp2": 0, "hp3": 0}
        nodes = json.loads(made[2].ctl("nodes", "--json").stdout)["nodes"]
        assert [(node["name"], node["online"]) for node in nodes] == [("hp1", True), ("hp2", True), ("hp3", True)]


def python_of(host: NamespaceHost) -> Path:
    """Return a program that runs Python on the host, so that Ansible needs no SSH."""
    program = host.place.parent / f"python-{host.name}"
    program.write_text(f'#!/bin/sh\nexec {" ".join(host.command(sys.executable))} "$@"\n')
    program.chmod(0o755)
    return program


def run_playbook(place: Path) -> dict[str, int]:
    """Run the playbook on all hosts. Return the number of changes on each host."""
    command = [sys.executable, "-m", "ansible", "playbook", "-c", "local", "-i", "inventory", "cluster.yml"]
    environment = {
        **os.environ,
        "PATH": f"{place / 'bin'}:{os.environ['PATH']}",
        "PYTHONPATH": os.pathsep.join(filter(None, (str(ROOT), os.environ.get("PYTHONPATH")))),
        "ANSIBLE_HOME": str(place / "ansible"),
        "ANSIBLE_LOCALHOST_WARNING": "0",
        "ANSIBLE_NOCOLOR": "1",
        "LC_ALL": "C.UTF-8",
    }
    done = subprocess.run(command, cwd=place, env=environment, capture_output=True, text=True, check=False, timeout=300)
    assert done.returncode == 0, done.stdout + done.stderr
    return {name: int(count) for name, count in re.findall(r"^(\S+) +: ok=\d+ +changed=(\d+)", done.stdout, re.M)}

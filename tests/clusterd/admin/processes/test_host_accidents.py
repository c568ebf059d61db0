"""Tests the diagnoses of an odd host name, another node's name, and a link in place of a directory."""

import subprocess
from pathlib import Path

import pytest

from clusterd.admin.processes import service
from clusterd.admin.shared import this_node
from clusterd.client import UsageError
from clusterd.health.problems import host_name_problem
from clusterd.host import deadlines
from clusterd.state.node_paths import NodePaths


@pytest.mark.parametrize(
    ("name", "better"), [("pve_4", "pve-4"), ("-a b-", "a-b"), ("x" * 64, "x" * 63), ("_", "node1")]
)
def test_an_odd_host_name_is_refused_with_a_better_one(monkeypatch: pytest.MonkeyPatch, name: str, better: str) -> None:
    monkeypatch.setattr(this_node, "host_name", lambda: name)
    with pytest.raises(UsageError, match="this host is named") as caught:
        this_node.new_node_name()
    assert f"`hostnamectl set-hostname {better}`" in caught.value.hint


def test_a_host_with_the_name_of_another_node_is_reported() -> None:
    names = {1: "hp1", 2: "hp2"}
    assert host_name_problem(1, names, "hp1.lan") is None and host_name_problem(1, names, "other") is None
    found = host_name_problem(1, names, "HP2.lan")
    assert found is not None and found["fix"] == "on hp1: hostnamectl set-hostname hp1"


def test_a_link_in_place_of_the_state_directory_is_named(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    paths = NodePaths(state=tmp_path / "state", socket=str(tmp_path / "socket"))
    monkeypatch.setattr(NodePaths, "is_default", True)
    monkeypatch.setattr(service, "has_systemd", lambda: True)
    monkeypatch.setattr(service, "uses_systemd", lambda _: True)
    for status, found in (("0", False), ("1", False), ("238", True)):
        monkeypatch.setattr(service, "_unit_property", lambda _, status=status: status)
        assert (service.find_unit_failure(paths) is not None) == found
    paths.state.symlink_to(tmp_path / "ssd")
    failure = service.find_unit_failure(paths)
    assert failure is not None and f"mount --bind {tmp_path}/ssd {paths.state}" in failure.hint


def test_the_errors_of_systemd_take_one_line(monkeypatch: pytest.MonkeyPatch) -> None:
    done = subprocess.CompletedProcess(["systemctl"], 1, "", "Job failed.\nSee the log.\n")
    monkeypatch.setattr(deadlines, "run_command", lambda *_, **__: done)
    assert deadlines.systemctl("start", "clusterd").stderr == "Job failed. See the log."

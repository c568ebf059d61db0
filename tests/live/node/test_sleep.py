"""Puts real daemons to sleep and wakes them. In a lab, the end of a daemon is the power-off, and its start a boot."""

from __future__ import annotations

import json
import shlex
import socket
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest

from clusterd.admin.node import sleep
from clusterd.admin.shared.node_lookup import find_node
from clusterd.host import wake_on_lan
from clusterd.jobs import config_edit
from clusterd.lab import layout, process
from clusterd.paths import HA_GUESTS, guests_folder, node_config_path, node_folder
from tests.harness import networks
from tests.harness.cluster import Cluster, Writer, check_written, clusterctl
from tests.harness.examples import command_lines, example
from tests.harness.waiting import wait_until

pytestmark = pytest.mark.full
Lab = Callable[..., Cluster]


def run(cluster: Cluster, line: str, at: int = 1) -> tuple[int, Any]:
    """Run a command as a user of the lab does, so that `node wake` starts the node."""
    done = clusterctl("--lab", cluster.name, "--node", str(at), *shlex.split(line), "--json", timeout=200.0)
    return done.returncode, json.loads(done.stdout)


def succeed(cluster: Cluster, line: str, at: int = 1) -> Any:
    status, answer = run(cluster, line, at)
    assert status == 0, answer
    return answer


def modes(cluster: Cluster, at: int = 1) -> list[tuple[str, int]]:
    return [(node["mode"], node["votes"]) for node in cluster.status(at)["nodes"]]


def is_off(cluster: Cluster, node: int) -> bool:
    return process.read_state(cluster.lab.node_dir(node)).state == "stopped"


def add_arbiter(cluster: Cluster, nodes: int = 3) -> None:
    """Replace a lab by one with an arbiter."""
    cluster.down()
    options = ["--arbiter", "--dir", cluster.lab.directory, "--set", "system.sched_rr=no", "--timeout", "60"]
    assert clusterctl("--lab", cluster.name, "lab", "up", str(nodes), *options, timeout=120.0).returncode == 0
    cluster.lab = layout.load_existing(cluster.name)


@pytest.mark.parametrize("arbiter", [pytest.param(False, marks=pytest.mark.system), True])
def test_three_nodes_go_down_to_one_and_back_and_no_write_fails(lab: Lab, arbiter: bool) -> None:
    cluster = lab(3)
    if arbiter:
        add_arbiter(cluster)
    with Writer(cluster, 1, "written") as writer:
        *lines, _ = command_lines(example("docs/how-to/plan-maintenance.md", "node sleep"))
        succeed(cluster, lines[0].removeprefix("clusterctl "))
        wait_until(lambda: cluster.status(1)["may_fail"]["nodes"] == [1, 2] * arbiter, "the prediction")
        succeed(cluster, lines[1].removeprefix("clusterctl "))
        wait_until(lambda: is_off(cluster, 2) and is_off(cluster, 3), "both nodes to be off")
        writer.wait_writes(20)
        status = succeed(cluster, "status")
        assert (status["problems"], status["store"]["copies"], status["store"]["kind"]) == ([], 1, "majority")
        assert "n2 and n3" in status["verdict"] and status["store"]["copies"] == 1
        assert run(cluster, "node sleep n1 --yes")[0] == 6
        assert run(cluster, "node set n2 --votes 1")[0] == 6
        assert succeed(cluster, "node sleep n2")["changed"] == []
        for line in command_lines(example("docs/how-to/plan-maintenance.md", "node wake")):
            succeed(cluster, line.removeprefix("clusterctl "))
        writer.wait_writes(20)
    assert (modes(cluster), writer.problems) == ([("active", 1)] * 3, [])
    cluster.wait_equal()
    check_written(cluster, 3, writer.acknowledged)
    print(f"writes: {writer.written}, longest gap: {writer.gap:.3f} s")


def test_a_node_puts_itself_to_sleep_and_its_power_button_wakes_it(lab: Lab) -> None:
    cluster = lab(3)
    succeed(cluster, "node sleep n3", at=3)
    wait_until(lambda: is_off(cluster, 3), "n3 to be off")
    succeed(cluster, "key rotate")
    succeed(cluster, "config set totem.token 900")
    cluster.start(3)
    wait_until(lambda: modes(cluster) == [("active", 1)] * 3, "n3 to be active")
    assert succeed(cluster, "node wake n3")["changed"] == []


def logged_cleanup(cluster: Cluster) -> bool:
    """Return True if a daemon has had to correct the arbiter's votes after an interrupted command."""
    return "to match the nodes" in json.dumps(succeed(cluster, "log"))


def test_a_node_that_boots_returns_the_arbiters_vote_and_may_fail_again(lab: Lab) -> None:
    cluster = lab(2)
    add_arbiter(cluster, nodes=2)
    succeed(cluster, "node sleep n2 --yes")
    wait_until(lambda: is_off(cluster, 2), "n2 to be off")
    cluster.start(2)
    wait_until(lambda: cluster.status(1)["quorum"]["votes"]["total"] == 3, "all three votes")
    wait_until(lambda: cluster.status(1)["may_fail"]["nodes"] == [1, 2], "the prediction")
    cluster.kill(2)
    cluster.wait_ring(1)
    cluster.wait_writable(1)
    assert not logged_cleanup(cluster)


def test_waking_undoes_a_sleep_that_is_not_confirmed_yet(lab: Lab) -> None:
    cluster = lab(3)
    with cluster.client(1) as client:
        step = sleep._step(find_node(client, "n3"), sleep._read_facts(client, "n3"))
        change = config_edit.prepare_change(client, step)
        assert client.configure(change.after.decode(), change.version)["confirm_s"]
        succeed(cluster, "node wake n3")
        assert client.config_confirmed()["confirmed"]
    assert modes(cluster) == [("active", 1)] * 3 and not is_off(cluster, 3)


def test_a_step_that_leaves_one_copy_asks_first(lab: Lab) -> None:
    cluster = lab(3)
    succeed(cluster, "node sleep n3")
    status, answer = run(cluster, "node sleep n2")
    assert status == 2 and answer["error"]["message"].startswith("Only n1 will have a current copy")


def test_the_arbiter_counts_toward_the_three_votes_of_protected_guests(lab: Lab) -> None:
    cluster = lab(3)
    add_arbiter(cluster)
    with cluster.client(1) as client:
        client.mkdir(guests_folder("n1"), parents=True)
        client.put(f"{guests_folder('n1')}/100.conf", b"cores: 1\n")
        client.mkdir(HA_GUESTS, parents=True)
        client.put(f"{HA_GUESTS}/100", b"patience: 10\nnode: 0\n")
    succeed(cluster, "node sleep n3")
    status, answer = run(cluster, "node sleep n2 --yes")
    assert status == 6 and "ha remove 100" in answer["error"]["hint"]
    assert modes(cluster) == [("active", 1), ("active", 1), ("sleeping", 0)]


def test_of_two_commands_at_once_the_second_one_asks(lab: Lab) -> None:
    cluster = lab(3)
    with ThreadPoolExecutor(2) as pool:
        results = list(pool.map(lambda node: run(cluster, f"node sleep n{node}"), (2, 3)))
    assert sorted(status for status, _ in results) == [0, 2], results
    assert sorted(modes(cluster)) == [("active", 1), ("active", 1), ("sleeping", 0)]


@pytest.mark.parametrize(("arbiter", "sleepers"), [(False, (3, 2)), (True, (3, 2)), (True, (3,))])
def test_sleepers_recover_the_cluster_if_the_others_are_lost(lab: Lab, arbiter: bool, sleepers: tuple[int]) -> None:
    cluster = lab(3)
    if arbiter:
        add_arbiter(cluster)
    for node in sleepers:
        succeed(cluster, f"node sleep n{node} --yes")
    wait_until(lambda: all(is_off(cluster, node) for node in sleepers), "them to be off")
    cluster.kill(*({1, 2} - {*sleepers}))
    cluster.start(*sleepers)
    cluster.wait_ring(*sleepers)
    last = sleepers[-1]
    assert cluster.ctl(last, "fs", "put", "a")[0] == 4
    assert any("clusterctl recover" in (one["fix"] or "") for one in cluster.status(last)["problems"])
    with cluster.client(sleepers[0]) as client:
        seen = client.recovery()
    assert seen["may_be_lost"] and ("node 2 has later writes" in (seen["refused"] or "")) == (len(sleepers) > 1)
    succeed(cluster, f"recover --yes {cluster.status(last)['store']['revision']}", at=last)
    wait_until(lambda: modes(cluster, last) == [("active", 1)] * len(sleepers), "their votes")
    cluster.wait_writable(*sleepers)


@pytest.mark.system
@pytest.mark.needs("root", "ip")
@pytest.mark.parametrize("addresses", [("10.9.0.1/24", "10.9.0.2/24"), ("fd09::1/64", "fd09::2/64")])
def test_the_magic_packet_reaches_the_network(three: Cluster, addresses: tuple[str, str]) -> None:
    three.stop(3)
    with networks.namespaces(2) as (here, there):
        networks.connect((here, there), "lan", addresses)
        with networks.enter_namespace(there):
            (card,) = wake_on_lan.list_cards()
            listener = socket.socket(socket.AF_INET6, socket.SOCK_DGRAM)
        assert card.mac in networks.run_inside(there, "ip", "link", "show", "lan").stdout
        with listener, three.client(1) as client:
            listener.bind(("::", 9))
            listener.settimeout(10.0)
            client.mkdir(node_folder("n3"), parents=True)
            client.put(node_config_path("n3"), f"wakeonlan: mac={card.mac.upper()},bind-interface=lan\n".encode())
            with networks.enter_namespace(here):
                status, answer, _ = three.ctl(1, "node", "wake", "n3", "--timeout", "0.2")
            assert listener.recv(200) == b"\xff" * 6 + bytes.fromhex(card.mac.replace(":", "")) * 16
    assert (status, answer["error"]["message"]) == (5, "n3 has not come online within 0.2 s")

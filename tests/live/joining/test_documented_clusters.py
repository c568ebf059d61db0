"""Runs the examples of the documentation that need clusters of their own."""

from __future__ import annotations

import json
import os
import re
from pathlib import Path

import pytest

from tests.harness.examples import example, examples
from tests.harness.hosts import NamespaceHost, hosts
from tests.harness.waiting import wait_until
from tests.live.joining.test_documented_tasks import follow, write
from tests.live.joining.test_ssh import start_server

pytestmark = [
    pytest.mark.full,
    pytest.mark.timeout(600),
    pytest.mark.needs("root", "sshd"),
]


def online(host: NamespaceHost) -> list[str]:
    return [node["name"] for node in json.loads(host.ctl("status", "--json").stdout)["nodes"] if node["online"]]


def test_nodes_come_and_go(tmp_path: Path) -> None:
    with hosts(tmp_path, ["hp1", "hp2", "hp4"], networks=2) as (one, two, four):
        follow(one, example("docs/start/create-a-cluster.md", "create"))
        for host in (one, two):
            start_server(host)
        one.run_line(f"ln -s {tmp_path}/bin/clusterctl /usr/local/bin/")
        follow(two, "mkdir .ssh; ssh-keygen -q -N '' -f .ssh/id_rsa; echo 'StrictHostKeyChecking no' > .ssh/config")
        follow(one, f"mkdir .ssh; cp {two.place}/var-lib/upper/home/.ssh/id_rsa.pub .ssh/authorized_keys")
        follow(two, example("docs/how-to/add-a-node.md", "ssh "))

        def invite() -> list[str]:
            return follow(one, example("docs/how-to/add-a-node.md", "# on any node")).split()

        printed = invite()
        follow(four, " ".join(printed[printed.index("clusterctl") :]), secret=printed[0])
        assert "3 of 3" in follow(four, example("docs/how-to/add-a-node.md", "status"))
        follow(two, example("docs/how-to/set-up-ssh.md", "--ssh"))
        assert "root@hp2" in two.run("cat", "/etc/pve/priv/authorized_keys").stdout

        two.ctl("stop")
        two.run_line("echo broken > /etc/clusterd/corosync.conf")
        repair = example("docs/failures/the-configuration-cannot-be-used.md", "ssh hp1")
        follow(two, repair, **{"clusterd:clusterd": "root:root"})  # these hosts run the daemon as root
        wait_until(lambda: len(online(one)) == 3)

        write(four, "storage.cfg", "saved")
        four.ctl("stop")
        follow(one, example("docs/how-to/remove-a-node.md", "hp4"))
        one.ctl("updatecerts")  # waits for the new authority, which voids earlier tokens
        follow(four, example("docs/failures/i-removed-the-wrong-node.md", "leave"), secret=invite()[0])
        assert online(one) == ["hp1", "hp2", "hp4"]
        kept = json.loads(four.ctl("fs", "discarded", "--json").stdout)["discarded"][-1]["id"]
        rescue = example("docs/failures/restore-quarantined-data.md", "--restore")
        four.ctl("fs", "rm", "storage.cfg")
        follow(four, rescue, **{"20261223": kept})
        assert four.ctl("fs", "cat", "storage.cfg").stdout == "saved"

        follow(four, example("docs/how-to/remove-a-node.md", "leave"))
        two.power_off()
        wait_until(lambda: online(one) == ["hp1"])
        assert "missing" in follow(one, example("docs/failures/the-majority-is-permanently-lost.md", "recover"))


def test_a_configuration_by_hand(tmp_path: Path) -> None:
    with hosts(tmp_path, ["hp1"], networks=2) as (host,):
        follow(host, "mkdir /etc/clusterd; (umask 077; head -c 256 /dev/urandom > /etc/clusterd/authkey)")
        identity = re.findall(r"\b[0-9a-f]{64}\b", follow(host, "clusterctl identity"))[0]
        text = re.sub(r"[0-9a-f]{64}", identity, example("docs/how-to/configure-by-hand.md", "nodelist"))
        text = text.replace("10.0.0.", "10.100.0.").replace("10.1.0.", "10.101.0.")
        host.run("tee", "/etc/clusterd/corosync.conf", stdin=text)
        follow(host, "clusterd --check\nclusterctl start\nclusterctl wait-quorum --timeout 30")


def test_a_lab(tmp_path: Path) -> None:
    with hosts(tmp_path, ["laptop"]) as (host,):
        host.environment["CLUSTERD_LAB"] = f"docs-{os.getpid()}"
        (code,) = examples("docs/start/try-it.md")
        screen = follow(host, code, **{"lab up 3": f"lab up 3 --dir {tmp_path}/lab"})
        assert "Quorate: 3 of 3" in screen and "https://" in screen

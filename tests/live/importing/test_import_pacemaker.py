"""Moves a cluster with Debian's Pacemaker from corosync to clusterd and back."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.harness import corosync_peers, pacemaker
from tests.harness.hosts import hosts
from tests.harness.waiting import wait_until
from tests.live.importing.test_import import run_everywhere, start_corosync
from tests.live.importing.test_import_conversions import UDPU, start_with

pytestmark = [
    pytest.mark.full,
    pytest.mark.timeout(600),
    pytest.mark.needs("root", *corosync_peers.PROGRAMS),
    pacemaker.needs_pacemaker,
]
RESOURCE = """#!/bin/sh
# A resource that only runs. It logs each start and stop.
pid=/run/service.pid
running() { [ -s $pid ] && kill -0 "$(cat $pid)" 2>/dev/null; }
case $1 in
start)
    running && exit 0
    echo start >>/var/log/service
    setsid sh -c 'echo $$ >/run/service.pid; exec sleep infinity' >/dev/null 2>&1 </dev/null &
    until running; do sleep 0.1; done
    ;;
stop)
    running || exit 0
    echo stop >>/var/log/service
    kill "$(cat $pid)"
    rm $pid
    ;;
status) running || exit 3 ;;
esac
"""


@pytest.mark.parametrize("renumbered", [False, True])
def test_resources_of_pacemaker_never_stop(tmp_path: Path, renumbered: bool) -> None:
    """Nothing is restarted, moved or fenced, and Pacemaker manages the resources again in the end.

    renumbered: the nodes have neither names nor ids, so that Pacemaker meets them again under other ids.
    """
    (tmp_path / "hosts").mkdir()
    with hosts(tmp_path / "hosts", ["hp1", "hp2", "hp3"][: 3 - renumbered]) as members:
        start_with(members, UDPU) if renumbered else start_corosync(members)
        cluster = pacemaker.Pacemaker(tmp_path, members)
        for host in members:
            host.run("sh", "-c", "cat > /etc/init.d/service; chmod +x /etc/init.d/service", stdin=RESOURCE)
        cluster.start()
        cluster.wait_settled()
        resource = '<primitive id="own" class="lsb" type="service"/>'
        members[0].run("cibadmin", "--create", "--scope", "resources", "--xml-text", resource)

        def processes() -> list[tuple[str, str]]:
            found = [(host.name, host.run("cat", "/run/service.pid", check=False).stdout) for host in members]
            return [(name, pid) for name, pid in found if pid]

        wait_until(processes)
        before = processes()
        for options, stack in (((), "clusterd"), (("--undo",), "corosync")):
            for done in run_everywhere(members, *options):
                assert f"now uses {stack}" in done.stdout
            cluster.wait_settled()
            query = members[0].run("crm_attribute", "-n", "maintenance-mode", "-G", "-q", check=False)
            assert query.stdout.strip() in ("", "false")
        assert processes() == before and cluster.fenced == []
        assert "".join(host.run("cat", "/var/log/service", check=False).stdout for host in members) == "start\n"

"""corosync-cmapctl, corosync-notifyd and pcs show clusterd's configuration and members as they show corosync's."""

from __future__ import annotations

import sys
from collections.abc import Iterator

import pytest

from tests.harness import corosync_peers
from tests.harness.compat_hosts import compat_hosts, start, stop_listener
from tests.harness.hosts import NamespaceHost
from tests.harness.waiting import wait_until

pytestmark = [
    pytest.mark.full,
    pytest.mark.timeout(300),
    pytest.mark.needs("root", *corosync_peers.PROGRAMS),
]
_DOWNLOAD = "import urllib.request as r; print(r.urlopen('http://127.0.0.1:9664/metrics').read().decode())"
SETTINGS = "totem", "nodelist", "quorum", "logging"
"""The start of the keys that come from corosync.conf."""


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[NamespaceHost]]:
    with compat_hosts(tmp_path_factory.mktemp("cmap"), 2) as hosts:
        yield hosts


def keys(host: NamespaceHost, *words: str) -> str:
    return host.run("corosync-cmapctl", *words).stdout


class Output:
    """The output of a program that runs in the background."""

    def __init__(self, host: NamespaceHost, command: str) -> None:
        self._host, self._file = host, f"/var/log/{command.split()[0]}"
        # corosync-cmapctl tracks keys until its input has data.
        host.start_command("sh", "-c", f"sleep 1000 | stdbuf -oL {command} >{self._file} 2>&1")

    def text(self) -> str:
        return self._host.run("cat", self._file, check=False).stdout

    def wait_for(self, line: str) -> None:
        wait_until(lambda: line in self.text())


def test_settings_cannot_be_changed_on_one_node(site: list[NamespaceHost]) -> None:
    refused = site[0].run("corosync-cmapctl", "-s", "totem.token", "u32", "4000", check=False)
    assert (refused.returncode, refused.stderr) == (1, "Failed to set key totem.token. Error CS_ERR_ACCESS\n")
    assert (
        "run `clusterctl config set totem.token VALUE`" in site[0].run("cat", "/var/lib/clusterd/clusterd.log").stdout
    )


def test_programs_keep_keys_of_their_own(site: list[NamespaceHost]) -> None:
    keys(site[0], "-s", "test.key", "str", "some text")
    assert keys(site[0], "-g", "test.key") == "test.key (str) = some text\n"
    keys(site[0], "-D", "test.")
    assert site[0].run("corosync-cmapctl", "-g", "test.key", check=False).returncode == 1


def test_a_change_reaches_programs_and_the_copy(site: list[NamespaceHost]) -> None:
    """The file is on all nodes, also on those where the command did not run."""
    output = Output(site[1], "corosync-cmapctl -t totem.token -t config.reload_in_progress")
    output.wait_for("to finish")
    site[0].ctl("set", "totem.token", "3000")
    output.wait_for("modify> config.reload_in_progress (u8) = 0")
    assert output.text().splitlines()[1:] == [
        "create> config.reload_in_progress (u8) = 1",
        "create> totem.token (u32) = 3000",
        "modify> config.reload_in_progress (u8) = 0",
    ]
    for host in site:
        wait_until(lambda host=host: "token: 3000\n" in host.run("cat", "/etc/corosync/corosync.conf").stdout)


def test_a_refused_user_is_admitted_by_the_command_in_the_log(site: list[NamespaceHost]) -> None:
    as_user = "setpriv --reuid 1000 --regid 1000 --clear-groups corosync-cmapctl -g totem.cluster_name"
    refused = site[0].run_line(as_user, check=False)
    assert refused.stderr == "Failed to initialize the cmap API. Error CS_ERR_ACCESS\n"
    (line,) = site[0].run_line("grep 'uid 1000' /var/lib/clusterd/clusterd.log").stdout.splitlines()
    site[0].run_line(line.split("`")[1])
    wait_until(lambda: site[0].run_line(as_user, check=False).stdout == "totem.cluster_name (str) = prod\n")


@pytest.mark.needs("corosync-notifyd")
def test_notifyd_reports_a_node_that_leaves_and_returns(site: list[NamespaceHost]) -> None:
    """It also reports links and connected programs, which it finds in the statistics."""
    output = Output(site[0], "corosync-notifyd -f -o -n")
    wait_until(lambda: "corosync-notify" in keys(site[0], "-m", "stats", "stats.ipcs."))
    site[1].power_off()
    output.wait_for("10.100.0.2[2] ip:10.100.0.2 left")
    output.wait_for("link 0 to node 2 is now disconnected")
    start(site[1])
    output.wait_for("10.100.0.2[2] ip:10.100.0.2 joined")


@pytest.mark.needs("ha_cluster_exporter")
def test_the_exporter_finds_all_figures(site: list[NamespaceHost]) -> None:
    """It reads what corosync-quorumtool and corosync-cfgtool print."""
    host = site[0]
    host.start_command("ha_cluster_exporter", "--web.listen-address=127.0.0.1:9664")
    wait_until(lambda: host.run_line("ss -Hltn sport = 9664").stdout)
    page = host.run(sys.executable, "-c", _DOWNLOAD).stdout
    found = [line.removeprefix("ha_cluster_corosync_") for line in page.splitlines() if line.startswith("ha_cluster_c")]
    assert found == [
        'member_votes{local="false",node="n2",node_id="2"} 1',
        'member_votes{local="true",node="n1",node_id="1"} 1',
        "quorate 1",
        'quorum_votes{type="expected_votes"} 2',
        'quorum_votes{type="highest_expected"} 2',
        'quorum_votes{type="quorum"} 2',
        'quorum_votes{type="total_votes"} 2',
        "ring_errors 0",
    ]


def test_pcs_can_end_the_wait_for_all_nodes(site: list[NamespaceHost]) -> None:
    """`pcs quorum unblock` sets this key. Here, the other node is missing after a full stop of the cluster."""
    one, two = site
    one.ctl("set", "quorum.two_node", "1")
    for host in site:
        host.control_service("stop")
    one.control_service("start")
    wait_until(lambda: "waiting for all nodes" in one.ctl("quorum", check=False).stdout)
    keys(one, "-s", "quorum.cancel_wait_for_all", "u8", "1")
    wait_until(lambda: one.ctl("quorum", check=False).returncode == 0)
    keys(one, "-d", "quorum.cancel_wait_for_all")
    two.control_service("start")


def test_corosync_shows_the_same_settings(site: list[NamespaceHost]) -> None:
    """An unmodified corosync can start with the copy of the configuration, and then has the same keys and types.

    This is the last test, because clusterd has to stop.
    """
    host = site[0]
    ours = [keys(host, prefix) for prefix in SETTINGS]
    assert all(ours)
    for each in site:
        stop_listener(each, "corosync")
        each.control_service("stop")
    host.run_line("head -c 256 /dev/urandom >/etc/corosync/authkey; corosync")
    wait_until(lambda: host.run("corosync-cmapctl", check=False).returncode == 0)
    assert [keys(host, prefix) for prefix in SETTINGS] == ours
    corosync_peers.stop_program(host, "corosync")

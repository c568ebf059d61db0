"""Upgrades: the previous version's daemons, state, configuration and clients work together with this version's."""

from __future__ import annotations

import json
import os
import re
import threading
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from cfs.io.discarded import list_discarded
from cfs.limits import LEVEL
from clusterd import __version__
from clusterd.client import Client, ClientError, NoDaemon, OutcomeUnknown
from clusterd.control.codes import ARBITER
from clusterd.control.responses.status import Quorum
from clusterd.lab import actions, layout
from tests.harness.cluster import Cluster, Row, Writer, check_written, clusterctl
from tests.harness.hosts import hosts
from tests.harness.local_mode import run_locally
from tests.harness.previous_version import COMMIT, FORMER_LEVEL, MARK, OtherVersion
from tests.harness.waiting import wait_until
from tests.live.compat.test_cpg import Program

pytestmark = pytest.mark.full


@pytest.fixture(scope="module")
def former(tmp_path_factory: pytest.TempPathFactory) -> OtherVersion:
    try:
        return OtherVersion.former(tmp_path_factory.mktemp("former"))
    except LookupError as error:
        pytest.skip(
            f"the sources of the previous version ({COMMIT[:12]}) are missing: this needs git and the whole history "
            f"(`git fetch --unshallow` completes a shallow clone): {error}"
        )


@pytest.fixture
def cluster(former: OtherVersion, tmp_path: Path) -> Iterator[Cluster]:
    """Yield a cluster with three daemons of the previous version."""
    name = f"former-{os.getpid()}"
    try:
        yield former.up(name, tmp_path / "lab")
    finally:
        if layout.load(name) is not None:
            actions.down(name, keep=False)


def upgrade(former: OtherVersion, cluster: Cluster, node: int) -> None:
    """Stop a node cleanly and start this version on its state."""
    cluster.stop(node)
    cluster.start(node)
    assert not former.is_running(cluster, node)


def check_no_damage(cluster: Cluster) -> None:
    """Check that no store was treated as damaged.

    A store with an unknown format counts as damaged. It is repaired from the log or from other nodes, so the files
    alone do not show it.
    """
    for node in (1, 2, 3):
        assert [one for one in list_discarded(cluster.state_dir(node) / "store") if one.kind == "damaged"] == [], node


class QuorumWatcher(threading.Thread):
    """Records the verdicts of one node until it is stopped."""

    def __init__(self, cluster: Cluster, node: int) -> None:
        super().__init__(daemon=True)
        self._stream = Client(cluster.lab.socket(node), name="witness").watch_quorum()
        self.verdicts = [self._summarize(next(self._stream))]
        self.start()

    def run(self) -> None:
        try:
            for verdict in self._stream:
                self.verdicts.append(self._summarize(verdict))
        except ClientError:
            pass  # its node was stopped

    def wait_restart_seen(self, node: int) -> None:
        """Wait until the watched node has seen this node leave and return. It must have been quorate throughout."""
        members = wait_until(lambda: self._with_and_without(node), "both changes")
        assert all(quorate for quorate, _ in self.verdicts), (members, self.verdicts)

    def _with_and_without(self, node: int) -> list[list[int]]:
        members = [members for _, members in self.verdicts]
        gone = any(node not in those for those in members)
        return members if gone and members[-1] == [1, 2, 3] else []

    @staticmethod
    def _summarize(verdict: Quorum) -> tuple[bool, list[int]]:
        return verdict["quorate"], list(verdict["members"])


def test_the_former_daemons_report_their_version(former: OtherVersion, cluster: Cluster) -> None:
    """Daemons of the previous version report that version. Otherwise, the other tests would prove nothing."""
    assert [cluster.status(node)["node"]["version"] for node in (1, 2, 3)] == [MARK] * 3
    assert former.clusterctl("--version")[1]["version"] == MARK
    upgrade(former, cluster, 2)
    assert [cluster.status(node)["node"]["version"] for node in (1, 2, 3)] == [MARK, __version__, MARK]
    assert json.loads(clusterctl("--version", "--json").stdout)["version"] == __version__


@pytest.mark.system
def test_an_upgrade_node_by_node_and_back_loses_no_write(former: OtherVersion, cluster: Cluster) -> None:
    """Upgrading node by node, and downgrading the same way, costs neither quorum nor a write."""
    written: dict[str, bytes] = {}

    def one_by_one(start: Callable[[int], None], name: str) -> None:
        for node in (1, 2, 3):
            stay = [other for other in (1, 2, 3) if other != node]
            witnesses = [QuorumWatcher(cluster, other) for other in stay]
            with Writer(cluster, stay[0], f"{name}-{node}") as writer:
                writer.wait_writes(10)
                cluster.stop(node)
                start(node)
                writer.wait_writes(10)
                cluster.wait_complete()
                writer.wait_writes(10)
            assert writer.problems == []
            written.update(writer.acknowledged)
            for witness in witnesses:
                witness.wait_restart_seen(node)
        cluster.wait_equal()
        for node in (1, 2, 3):
            check_written(cluster, node, written)
        check_no_damage(cluster)

    one_by_one(cluster.start, "new")
    assert [former.is_running(cluster, node) for node in (1, 2, 3)] == [False] * 3
    one_by_one(lambda node: former.start(cluster, node), "back")
    assert [former.is_running(cluster, node) for node in (1, 2, 3)] == [True] * 3


@pytest.mark.parametrize("order", [(ARBITER, 1, 2), (2, 1, ARBITER)])
def test_two_nodes_and_their_arbiter_are_upgraded_in_any_order(
    former: OtherVersion, tmp_path: Path, order: tuple[int, ...]
) -> None:
    """The other node writes while one is down."""
    name = f"former-arbiter-{os.getpid()}"
    try:
        cluster = former.up(name, tmp_path / "lab", arbiter=True)
        for machine in order:
            cluster.stop(machine)
            staying = 2 if machine == 1 else 1
            if machine != ARBITER:
                cluster.wait_ring(staying)
            cluster.wait_writable(staying)
            with cluster.client(staying) as client:
                client.put(f"without-{machine}", b"kept")
            cluster.start(machine)
            cluster.wait_complete()
            wait_until(lambda: all(cluster.status(node)["qdevice"]["casting"] for node in (1, 2)), "the votes")
        promised = {"nodes": [1, 2], "arbiter": True, "sites": []}
        wait_until(lambda: all(cluster.status(node)["may_fail"] == promised for node in (1, 2)), "the promise")
        cluster.kill(1)
        cluster.wait_ring(2)
        cluster.wait_writable(2)
        check_written(cluster, 2, {f"without-{machine}": b"kept" for machine in order})
    finally:
        if layout.load(name) is not None:
            actions.down(name, keep=False)


@pytest.mark.parametrize(("upgraded", "rotates"), [((1,), 1), ((1, 2), 3)])
def test_a_ring_of_both_versions_is_fully_functional(
    former: OtherVersion, cluster: Cluster, upgraded: tuple[int, ...], rotates: int
) -> None:
    """In a ring with both versions, writes, configuration changes and key rotations work on each node."""
    for node in upgraded:
        upgrade(former, cluster, node)
        cluster.wait_complete()
    for node in (1, 2, 3):
        with cluster.client(node) as client:
            client.put(f"from-{node}", b"%d" % node)
    for node, token in ((1, 2900), (3, 2800)):
        change_token_timeout(cluster, node, token)
        with cluster.client(node) as client:
            assert client.config_confirmed()["confirmed"]
    status, answer, stderr = cluster.ctl(rotates, "key", "rotate")
    assert status == 0, (answer, stderr)
    cluster.wait_equal()
    for node in (1, 2, 3):
        with cluster.client(node) as client:
            assert [client.cat(f"from-{other}")["data"] for other in (1, 2, 3)] == [b"1", b"2", b"3"]


def test_both_versions_pass_the_token_by_sites(former: OtherVersion, lab: Callable[..., Cluster]) -> None:
    """The route is the same with the previous version as the lowest member or as another one."""
    cluster = lab(4, "totem.token=3000", sites="ABAB")
    for older in (1, 3):
        cluster.stop(older)
        former.start(cluster, older)
        cluster.wait_complete()
        assert cluster.status(2)["ring"]["route"] == [1, 3, 2, 4]
        upgrade(former, cluster, older)
        cluster.wait_complete()


def test_new_features_do_not_disturb_an_older_member(former: OtherVersion, cluster: Cluster) -> None:
    """Status values and log entries work between upgraded nodes and do not affect an older member."""
    for node in (1, 2):
        upgrade(former, cluster, node)
        cluster.wait_complete()
    ring = cluster.ring()
    with cluster.client(1) as one, cluster.client(2) as two:
        for number in range(50):
            one.set_value(f"kv/{number}", bytes(20_000))
            one.write_log(f"entry {number}")
        wait_until(lambda: two.value("kv/49", "n1"), "the last value")
        assert len(two.log(100, "root")["entries"]) == 50  # without those of the daemons
        probes = one.probe_members(0.1)["probes"]
        assert {(row["name"], row["state"]) for row in probes} == {("n2", "measured"), ("n3", "measured")}
    with cluster.client(3) as client:
        client.put("still", b"here")
    cluster.wait_equal()
    assert cluster.ring() == ring


@pytest.mark.needs("root", "libcpg")
def test_a_program_of_corosync_runs_while_the_others_are_upgraded(
    former: OtherVersion, cluster: Cluster, tmp_path: Path
) -> None:
    """It stays connected and quorate. Members on older nodes receive its messages."""
    upgrade(former, cluster, 1)
    cluster.wait_complete()
    (tmp_path / "hosts").mkdir()
    with hosts(tmp_path / "hosts", ["n1"]) as (host,):
        listener = host.start_command("sh", "-c", f"clusterd-compat corosync --socket {cluster.lab.socket(1)} 2>&1")
        assert listener.stdout is not None and "accepting programs" in listener.stdout.readline()
        program = Program(host, "group")
        program.read_change(1)
        for node in (2, 3):
            with cluster.client(node) as client:
                events = client.join_group("group")
                next(events)
                program.read_change(1, node)
                program.command("send 1 2")
                assert next(data for event in events for _, _, data in event["messages"]) == b"0 "
                client.send_group("group", [b"reply"])
                program.read_until(lambda event, node=node: event.get("message", [])[:2] == [node, 5])
                events.close()
            upgrade(former, cluster, node)
            program.read_ring(1, 5 - node)
            program.read_ring(1, 2, 3)
            assert "Quorate:          Yes" in host.run("corosync-quorumtool", "-s").stdout


def change_token_timeout(cluster: Cluster, at: int, token: int) -> Row:
    """Change totem.token with `reload` on one node, and wait until every node's file has the new value."""
    path = cluster.config(at)
    text = re.sub(r"token: \d+", f"token: {token}", path.read_text())
    version = int(re.findall(r"config_version: (\d+)", text)[0])
    path.write_text(text.replace(f"config_version: {version}", f"config_version: {version + 1}"))
    status, answer, stderr = cluster.ctl(at, "reload")
    assert status == 0, (answer, stderr)
    for node in (1, 2, 3):
        file = cluster.config(node)
        wait_until(lambda file=file: f"token: {token}" in file.read_text(), f"the file of node {node}")
    return answer


def test_update_status_names_the_next_node(former: OtherVersion, cluster: Cluster) -> None:
    """During an update, `update status` shows each node's version, and the next node that may restart."""

    def report(at: int) -> Row:
        status, answer, stderr = cluster.ctl(at, "update", "status")
        assert status == 0, stderr
        return answer

    upgrade(former, cluster, 1)
    cluster.wait_complete()
    answer = wait_until(lambda: (found := report(1))["outdated"] == [2, 3] and found, "all versions", 30.0)
    assert [node["version"] for node in answer["nodes"]] == [__version__, MARK, MARK]
    assert [node["level"] for node in answer["nodes"]] == [LEVEL, FORMER_LEVEL, FORMER_LEVEL]
    assert (answer["newest"], answer["next"]["id"], answer["next"]["wait_for"]) == (__version__, 2, [])
    cluster.stop(3)
    answer = wait_until(lambda: (found := report(1))["next"]["wait_for"] and found, "the loss")
    assert answer["next"]["wait_for"] == ["n3 is offline"]
    assert answer["nodes"][2]["version"] == MARK
    cluster.start(2, 3)
    upgrade(former, cluster, 2)
    cluster.wait_complete()
    answer = wait_until(lambda: not (found := report(2))["outdated"] and found, "all versions", 30.0)
    assert (answer["next"], [node["version"] for node in answer["nodes"]]) == (None, [__version__] * 3)


def test_a_version_that_cannot_read_the_store_does_not_start(tmp_path: Path) -> None:
    """If a node goes back to a version without the store's level, its daemon ends with one line. Nothing is lost."""
    sources, name = tmp_path / "later", f"later-{os.getpid()}"
    sources.mkdir()
    later = OtherVersion.later(sources)
    try:
        cluster = later.up(name, tmp_path / "lab")
        with cluster.client(1) as client:
            client.put("a", b"kept")
            next(client.follow())  # a copy of the tree, as for a mount, needs the newest level
        wait_until(lambda: cluster.status(3)["store"]["level"] == LEVEL + 1, "the new level")
        cluster.stop(3)
        known = cluster.count_lines(3)
        with pytest.raises(ClientError):
            cluster.start(3)
        reason = f"cannot start: the store has level {LEVEL + 1}, but this version of clusterd supports only levels up"
        assert [line for line in cluster.log(3).splitlines()[known:] if reason in line] == cluster.log(3).splitlines()[
            -1:
        ]
        assert cluster.exit_status(3) == 2
        assert cluster.status(1)["quorum"]["quorate"]
        later.start(cluster, 3)
        cluster.wait_complete()
        check_written(cluster, 3, {"a": b"kept"})
        check_no_damage(cluster)
    finally:
        if layout.load(name) is not None:
            actions.down(name, keep=False)


def test_clients_work_with_daemons_of_the_other_version(former: OtherVersion, cluster: Cluster) -> None:
    """Clients and daemons of both versions work together in both directions."""
    upgrade(former, cluster, 1)
    cluster.wait_complete()
    for command in (("status",), ("quorum",), ("nodes",), ("link", "list"), ("fs", "ls")):
        status, ours, stderr = cluster.ctl(2, *command)
        assert status == 0, (command, stderr)
        status, theirs, stderr = former.clusterctl("--socket", cluster.lab.socket(1), *command)
        assert status == 0, (command, stderr)
        assert theirs.keys() <= ours.keys() or theirs.keys() >= ours.keys()
    status, _, stderr = former.clusterctl("--socket", cluster.lab.socket(1), "fs", "put", "theirs", stdin=b"old")
    assert status == 0, stderr
    with cluster.client(1) as new, cluster.client(2) as old:
        assert old.cat("theirs", linearizable=True)["data"] == b"old"
        known = old.status()["store"]["revision"]
        new.put("ours", b"new")
        assert next(old.watch(revision=known))["path"] == "ours"


def test_a_stopped_cluster_can_change_its_version(former: OtherVersion, cluster: Cluster) -> None:
    """After a complete shutdown, either version continues with the other's nodes, configuration, keys and files."""
    with cluster.client(1) as client:
        client.put("old", b"by the former")
    kept, ring = identity_of_nodes(cluster), ring_number(cluster)

    def start_former(*nodes: int) -> None:
        for node in nodes:
            former.start(cluster, node)

    for start, is_former, name in ((cluster.start, False, "new"), (start_former, True, "back")):
        cluster.stop(1, 2, 3)
        start(1, 2, 3)
        cluster.wait_complete()
        assert [former.is_running(cluster, node) for node in (1, 2, 3)] == [is_former] * 3
        assert identity_of_nodes(cluster) == kept
        assert ring_number(cluster) > ring
        ring = ring_number(cluster)
        with cluster.client(2) as client:
            client.put(name, b"by the next")
    cluster.wait_equal()
    for node in (1, 2, 3):
        check_written(cluster, node, {"old": b"by the former", "new": b"by the next", "back": b"by the next"})
    check_no_damage(cluster)


@pytest.mark.parametrize("author", [1, 3], ids=["this version", "the former version"])
def test_a_mixed_cluster_shuts_down_together(former: OtherVersion, cluster: Cluster, author: int) -> None:
    for node in (1, 2):
        upgrade(former, cluster, node)
        cluster.wait_complete()
    status, answer, errors = cluster.ctl(author, "shutdown")
    assert (status, [one["off"] for one in answer["nodes"]]) == (0, [True] * 3), errors
    wait_until(lambda: [cluster.exit_status(node) for node in (1, 2, 3)] == [0] * 3, "the end of all daemons")
    assert f"shutdown: n{author} began it" in cluster.log(2)


def test_the_former_version_continues_after_local_mode(former: OtherVersion, cluster: Cluster, tmp_path: Path) -> None:
    """The previous version continues with a tree that this version has changed in local mode."""
    with cluster.client(1) as client:
        client.put("a", b"before")
    cluster.wait_equal()
    cluster.kill(1, 2, 3)
    with run_locally(cluster, 3, tmp_path / "log", "--node", "n3"), cluster.client(3) as client:
        client.put("a", b"repaired")
    for node in (3, 1, 2):
        former.start(cluster, node)
    cluster.wait_complete()
    check_written(cluster, 1, {"a": b"repaired"})
    cluster.stop(3)
    with run_locally(cluster, 3, tmp_path / "log", "--node", "n3"), cluster.client(3) as client:
        for number in range(20):
            client.put("a", b"%d" % number)
        with cluster.client(1) as other:
            other.put("a", b"by two")
    former.start(cluster, 3)
    cluster.wait_complete()
    cluster.wait_equal()
    check_written(cluster, 3, {"a": b"by two"})
    check_no_damage(cluster)


def identity_of_nodes(cluster: Cluster) -> list[tuple[int, str, bytes, bytes]]:
    """Return the id, name, configuration and cluster key of each node."""
    found = []
    for node in (1, 2, 3):
        reported = cluster.status(node)["node"]
        key = (Path(cluster.lab.node_dir(node)) / "authkey").read_bytes()
        found.append((reported["id"], reported["name"], cluster.config(node).read_bytes(), key))
    return found


def ring_number(cluster: Cluster) -> int:
    """Return the number of the ring, which is never reused, not even after a restart."""
    return int(cluster.ring().split(".")[1], 16)


def test_this_version_reads_the_log_of_killed_daemons(former: OtherVersion, cluster: Cluster) -> None:
    """If all daemons of the previous version are killed, this version finds every acknowledged write in their logs."""
    with Writer(cluster, 1, "a") as writer:
        writer.wait_writes(30)
        cluster.kill(1, 2, 3)
        kept = dict(writer.acknowledged)
    assert all(isinstance(error, (OutcomeUnknown, NoDaemon)) for error in writer.problems)
    cluster.start(1, 2, 3)
    cluster.wait_complete()
    assert [former.is_running(cluster, node) for node in (1, 2, 3)] == [False, False, False]
    cluster.wait_equal()
    with cluster.client(3) as client:
        for path, data in kept.items():
            assert int(client.cat(path)["data"]) >= int(data)  # a later write may have happened without an answer
    check_no_damage(cluster)

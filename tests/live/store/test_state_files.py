"""Tests that no damage to a file outside the store is a dead end, or lets a node forget anything (Q1, S1, X2).

The files are those that real daemons have written, so the tables also cover files of later versions.
"""

from __future__ import annotations

import itertools
import os
import shutil
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from clusterd.client import ClientError
from clusterd.lab import actions
from clusterd.records import key_files, prepared, removed_nodes
from clusterd.state import cluster_log_file, damage
from clusterd.state.config_files import NodeFiles, read_config
from tests.harness.cluster import Cluster, clusterctl
from tests.harness.damage import DAMAGES, flip_bit
from tests.harness.hosts import hosts
from tests.harness.tiers import first_are_fast
from tests.harness.waiting import wait_until
from transport.checksum import append_checksum, strip_checksum
from transport.io.spare_files import SPARE

Lab = Callable[..., Cluster]
SLOW = "totem.token=2000"
CONFIG = "corosync.conf"


def files_in(folder: Path) -> dict[str, bytes]:
    """Return the content of a node's files outside the store, by relative name."""
    paths = [folder / CONFIG, folder / "authkey", folder / "identity.key", *(folder / "state").iterdir()]
    found = [path for path in sorted(paths) if path.is_file() and path.suffix not in (".damaged", ".new")]
    return {str(path.relative_to(folder)): path.read_bytes() for path in found}


def damage_file(kind: str, path: Path) -> None:
    """Damage a file. A flipped bit in the nodelist of corosync.conf would make that file look outdated instead (Q7)."""
    if kind == "flipped" and path.name == CONFIG:
        flip_bit(path, path.read_bytes().index(b"cluster_name"))
    else:
        DAMAGES[kind](path)


def folder_of(cluster: Cluster, node: int) -> Path:
    return Path(cluster.lab.node_dir(node))


# -- each file by itself, without a daemon -------------------------------------------------------------------------


@pytest.fixture(scope="module")
def original(lab_of_module: Lab) -> Path:
    """Return the directory of a stopped node."""
    cluster = lab_of_module(1, links=1)
    cluster.stop(1)
    return folder_of(cluster, 1)


@pytest.fixture
def copy(original: Path, tmp_path: Path) -> Callable[[], NodeFiles]:
    """Return a function that makes a new copy of that directory."""
    numbers = itertools.count()

    def make() -> NodeFiles:
        folder = tmp_path / str(next(numbers))
        shutil.copytree(original, folder, ignore=shutil.ignore_patterns("*.sock", "gen-*", "history*"))
        return NodeFiles(folder / CONFIG, folder / "state", "1")

    return make


def without_spares(files: NodeFiles) -> None:
    """Leave only the files that version 0.3 writes on a cluster without changes."""
    for path in files.state.iterdir():
        if path.suffix == SPARE or path.name in ("keyring", "quorum", "removed", "trial"):
            path.unlink()


@pytest.mark.slow
@pytest.mark.parametrize("kind", first_are_fast(2, DAMAGES))
def test_each_file_is_restored_exactly(original: Path, copy: Callable[[], NodeFiles], kind: str) -> None:
    """The damaged file is quarantined, and only corosync.conf needs an operator. The cluster log promises nothing."""
    before = files_in(original)
    for name in (name for name in before if not name.endswith((SPARE, cluster_log_file.NAME))):
        files = copy()
        path = files.config.parent / name
        damage_file(kind, path)
        damaged = path.read_bytes() if path.exists() else None
        found = damage.find_damage(files)
        assert [(one.path, one.manual, one.loss) for one in found] == [(path, name == CONFIG, "")]
        damage.repair(files, found, print)
        assert files_in(files.config.parent) == before
        assert damaged is None or path.with_name(f"{path.name}.damaged").read_bytes() == damaged


@pytest.mark.parametrize("kind", first_are_fast(1, DAMAGES))
def test_a_damaged_spare_stops_nothing(original: Path, copy: Callable[[], NodeFiles], kind: str) -> None:
    for name in (name for name in files_in(original) if name.endswith(SPARE)):
        files = copy()
        damage_file(kind, files.config.parent / name)
        assert damage.find_damage(files) == [], name


@pytest.mark.full
def test_no_flipped_bit_in_the_configuration_is_accepted(copy: Callable[[], NodeFiles]) -> None:
    """Many of them leave a valid file, with other votes or a higher version (Q1)."""
    files = copy()
    intact = files.config.read_bytes()
    for offset in range(len(intact)):
        flip_bit(files.config, offset)
        if found := damage.find_damage(files):
            assert [one.path for one in found] == [files.config], offset
        else:  # it looks like an outdated file
            assert read_config(files.config, files.state, files.node).text == intact, offset
        flip_bit(files.config, offset)


def test_deliberate_changes_are_not_damage(copy: Callable[[], NodeFiles]) -> None:
    """An administrator may edit the configuration and install another cluster key."""
    files = copy()
    files.config.write_bytes(b"# edited\n" + files.config.read_bytes())
    files.config.with_name("authkey").write_bytes(os.urandom(128))
    assert damage.find_damage(files) == []


@pytest.mark.parametrize("kind", first_are_fast(1, DAMAGES))
def test_a_record_without_a_copy_needs_a_confirmation(copy: Callable[[], NodeFiles], kind: str) -> None:
    """The node does not start as if the file had never existed."""
    for name in damage.RECORDS:
        files = copy()
        for suffix in ("", SPARE):
            damage_file(kind, files.state / f"{name}{suffix}")
        found = damage.find_damage(files)
        assert [(one.path.name, one.manual, bool(one.loss)) for one in found] == [(name, True, True)]
        damage.repair(files, found, print)
        assert damage.find_damage(files) == []


def test_a_single_node_is_not_stuck_without_any_copy_of_its_keys(copy: Callable[[], NodeFiles]) -> None:
    files = copy()
    without_spares(files)
    for name in ("authkey", "identity.key"):
        files.config.with_name(name).unlink()
    key, identity = damage.find_damage(files)
    assert key.hint() == "run `clusterctl recover`" and "clusterctl leave --alone" in identity.hint()


@pytest.mark.parametrize("lost", [(), ("ringseq",), ("promises",)])
def test_files_of_version_0_3_are_missed_only_if_they_existed(
    copy: Callable[[], NodeFiles], lost: tuple[str, ...]
) -> None:
    files = copy()
    without_spares(files)
    for name in lost:
        (files.state / name).unlink()
    assert tuple(one.path.name for one in damage.find_damage(files) if one.loss) == lost


def test_a_spare_that_version_0_3_has_not_updated_is_not_used(copy: Callable[[], NodeFiles]) -> None:
    """That version has reserved ring numbers, so it may also have promised something."""
    files = copy()
    (files.state / "ringseq").write_bytes(append_checksum((1 << 20).to_bytes(8)))
    flip_bit(files.state / "promises")
    assert [one.path.name for one in damage.find_damage(files) if one.loss] == ["promises"]


def test_a_repair_survives_a_power_cut(copy: Callable[[], NodeFiles], monkeypatch: pytest.MonkeyPatch) -> None:
    """After a cut before any step, the next attempt has the same result. No loss goes unnoticed."""

    def damaged() -> NodeFiles:
        files = copy()
        without_spares(files)
        for path in (files.config, files.state / "promises", files.state / "ringseq"):
            DAMAGES["cut"](path)
        return files

    whole = damaged()
    damage.repair(whole, damage.find_damage(whole), print)
    rename = Path.rename
    for step in range(6):
        files, allowed = damaged(), iter(range(step))
        with monkeypatch.context() as patched, pytest.raises(StopIteration):
            patched.setattr(Path, "rename", lambda old, new, allowed=allowed: (next(allowed), rename(old, new)))
            damage.repair(files, damage.find_damage(files), print)
        damage.repair(files, damage.find_damage(files), print)
        assert files_in(files.config.parent) == files_in(whole.config.parent)


# -- real daemons --------------------------------------------------------------------------------------------------


def ctl(cluster: Cluster, node: int, *words: str) -> tuple[int, str]:
    done = clusterctl("--lab", cluster.name, "--node", str(node), *words)
    return done.returncode, (done.stdout + done.stderr).decode()


def start_or_recover(cluster: Cluster, node: int, *options: str) -> str:
    """Start a node, with the command that `status` names if necessary. Return the output of that command."""
    try:
        cluster.start(node)
    except ClientError:
        command = f"`clusterctl --lab {cluster.name} --node {node} recover`"
        assert command in ctl(cluster, node, "status")[1]
        code, output = ctl(cluster, node, "recover", *options)
        assert code == 0, output
        return output
    return ""


def ring_number(cluster: Cluster, node: int) -> int:
    return int(cluster.ring(node).split(".")[1], 16)


def reserved_at(cluster: Cluster, node: int) -> int:
    return int.from_bytes(strip_checksum((cluster.state_dir(node) / "ringseq").read_bytes()))


def key_generation(cluster: Cluster, node: int) -> int:
    return key_files.generation_of((folder_of(cluster, node) / "authkey").read_bytes())


def removed_at(cluster: Cluster, node: int) -> list[int]:
    return [
        one.node for one in removed_nodes.decode(strip_checksum((cluster.state_dir(node) / "removed").read_bytes()))
    ]


@pytest.fixture(scope="module", params=["alone", "only current of two", "all at once"])
def situation(request: pytest.FixtureRequest, lab_of_module: Lab) -> Iterator[tuple[Cluster, list[int], list[int]]]:
    """Yield a cluster whose last node was removed, its remaining nodes, and those whose files will be damaged.

    Of two nodes, the first has enough votes to write alone.
    """
    votes, nodes, victims = {
        "alone": ([2, 1], [1], [1]),
        "only current of two": ([3, 1, 1], [1, 2], [1]),
        "all at once": ([1, 1, 1, 1], [1, 2, 3], [1, 2, 3]),
    }[request.param]
    cluster = lab_of_module(len(votes), SLOW, links=1, votes=votes)
    cluster.kill(len(votes))
    cluster.wait_ring(*nodes)
    cluster.wait_writable(*nodes)
    code, answer, _ = cluster.ctl(1, "delnode", f"n{len(votes)}", "--yes")
    assert code == 0, answer
    wait_until(lambda: all(key_generation(cluster, node) == 2 for node in nodes), "the new cluster key")
    yield cluster, nodes, victims
    actions.down(cluster.name, keep=False)


@pytest.mark.full
@pytest.mark.parametrize("spares", [False, True], ids=["files", "spares"])
@pytest.mark.parametrize("kind", DAMAGES)
def test_nodes_return_with_all_that_they_knew(
    situation: tuple[Cluster, list[int], list[int]], kind: str, spares: bool
) -> None:
    """All files are damaged together, or all spares. No write, ring number, promise, key or removal is forgotten."""
    cluster, nodes, victims = situation
    others = [node for node in nodes if node not in victims]
    if others:
        cluster.stop(*others)
        cluster.wait_ring(*victims)
    cluster.wait_writable(*victims)
    with cluster.client(1) as client:
        client.put("newest", f"{kind} {spares}".encode())
    used = reserved_at(cluster, 1)
    cluster.kill(*victims)
    before = {node: files_in(folder_of(cluster, node)) for node in victims}
    for node in victims:
        for name in before[node]:
            if name.endswith(SPARE) == spares:
                damage_file(kind, folder_of(cluster, node) / name)
    for node in others:
        cluster.start(node)
        cluster.wait_ring(node)
        assert not cluster.status(node)["quorum"]["quorate"]
    for node in victims:
        output = start_or_recover(cluster, node)
        assert ("Nothing is missing" in output) != spares
    cluster.wait_ring(*nodes)
    cluster.wait_writable(*nodes)
    for node in nodes:
        with cluster.client(node) as client:
            assert client.cat("newest")["data"] == f"{kind} {spares}".encode()
        assert ring_number(cluster, node) > used
        assert removed_at(cluster, node) == [len(nodes) + 1]
        assert "Traceback" not in cluster.log(node)
    changing = ("ringseq", "keyring", "promises", cluster_log_file.NAME)  # old keys and changes are dropped
    for node in victims:
        now = files_in(folder_of(cluster, node))
        assert len({prepared.decode(strip_checksum(one["state/promises"])).since for one in (before[node], now)}) == 1
        assert [
            name for name, data in before[node].items() if now.get(name) != data and Path(name).stem not in changing
        ] == []


@pytest.mark.full
def test_a_confirmed_loss_assumes_the_worst(lab: Lab) -> None:
    """The node uses no ring number again, and replaces the key that a forgotten node may hold (X2)."""
    cluster = lab(1, links=1)
    with cluster.client(1) as client:
        client.put("kept", b"data")
    cluster.stop(1)
    reserved = reserved_at(cluster, 1)
    for name, suffix in itertools.product(damage.RECORDS, ("", SPARE)):
        (cluster.state_dir(1) / f"{name}{suffix}").unlink()
    code, output = ctl(cluster, 1, "recover")
    assert code == 2 and "May be missing: which nodes were removed" in output and "--yes 0" in output
    assert start_or_recover(cluster, 1, "--yes", "0")
    cluster.wait_writable(1)
    assert ring_number(cluster, 1) > reserved
    wait_until(lambda: key_generation(cluster, 1) == 2, "a new cluster key")
    with cluster.client(1) as client:
        assert client.cat("kept")["data"] == b"data"


@pytest.mark.system
@pytest.mark.needs("root")
def test_a_host_that_has_lost_its_configuration_and_keys_returns(tmp_path: Path) -> None:
    """No command takes it for a new host, whose files `create` would quarantine."""
    with hosts(tmp_path, ["one"]) as (host,):
        host.ctl("create", "prod")
        host.ctl("fs", "put", "kept", stdin="data")
        host.ctl("stop")
        host.run_line("rm /etc/clusterd/*")
        for command in ("status", "start", "doctor"):
            done = host.ctl(command, check=False)
            assert "`clusterctl recover`" in done.stdout + done.stderr and "clusterctl create" not in done.stdout
        host.ctl("recover")
        host.ctl("wait-quorum")
        assert host.ctl("fs", "cat", "kept").stdout == "data"


@pytest.mark.full
@pytest.mark.needs("root")
def test_a_single_host_keeps_its_files_without_any_copy_of_its_identity(tmp_path: Path) -> None:
    with hosts(tmp_path, ["one"]) as (host,):
        host.ctl("create", "prod")
        host.ctl("fs", "put", "kept", stdin="data")
        host.ctl("stop")
        host.run_line("rm /etc/clusterd/identity.key /var/lib/clusterd/identity.key.spare")
        assert "`clusterctl leave --alone`, then `clusterctl create NAME`" in host.ctl("status", check=False).stderr
        host.ctl("leave", "--alone", "--yes")
        host.ctl("create", "prod")
        assert host.ctl("fs", "cat", "kept").stdout == "data"

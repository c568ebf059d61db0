"""A shell redirection that writes something, and exits with 0, was stored. Shells ignore errors of close(2)."""

from __future__ import annotations

import errno
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from cfs.limits import MIB
from tests.harness.mounts import ON_MOUNTS, Nodes, mounted_cluster
from tests.harness.waiting import wait_until
from tests.mounted.concurrency import Places, reading_all, wait_for_file

pytestmark = ON_MOUNTS
SHELLS = ("bash", "dash")
TEXT = "a new and longer text"
WAYS = (
    f"echo {TEXT} > $1",
    f"echo {TEXT} >> $1",
    f"printf '%s\\n' '{TEXT}' > $1",
    f"echo {TEXT} | cat > $1",
    f"echo {TEXT} | sed s/z/y/ > $1",
    f"cat > $1 <<END\n{TEXT}\nEND",
    f"{{ true; /bin/echo {TEXT}; }} > $1",
    f"(echo {TEXT}) > $1",
    f"exec 3> $1; echo {TEXT} >&3",
    f"exec > $1; echo {TEXT}",
    f"/bin/echo {TEXT} > $1 2> $1",
    f"echo {TEXT} | cp /dev/stdin /dev/stdout > $1",
    f"exec 3> $1; echo {TEXT} >> $1",
)
COMMANDS = [(shell, way) for shell in SHELLS for way in WAYS]


def run(shell: str, script: str, path: Path) -> int:
    return subprocess.run([shell, "-c", script, shell, path], capture_output=True, check=False).returncode


def list_successes(paths: list[Path]) -> list[tuple[str, str]]:
    """Run each of COMMANDS on its own file, all at the same time. Return those that exit with 0."""
    with ThreadPoolExecutor(len(COMMANDS)) as pool:
        statuses = pool.map(lambda command, path: run(command[0], command[1], path), COMMANDS, paths)
        return [command for command, status in zip(COMMANDS, statuses, strict=True) if status == 0]


def create_files(directory: Path) -> list[Path]:
    paths = [directory / str(number) for number in range(len(COMMANDS))]
    for path in paths:
        path.write_bytes(b"old\n")
    return paths


def test_a_redirection_is_one_change(nodes: Nodes, mounts: Places) -> None:
    with nodes.cluster.client(1) as client:
        for command, path in zip(COMMANDS, create_files(mounts[0]), strict=True):
            before = client.status()["store"]["revision"]
            assert run(*command, path) == 0
            stored = client.cat(str(path.relative_to(nodes[1])))
            assert (stored["data"].endswith(f"{TEXT}\n".encode()), stored["revision"]) == (True, before + 1), command


@pytest.fixture(scope="module")
def full_tree(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """Yield the mount of a tree without a free byte, which has the files of `create_files` and storage.cfg."""
    with mounted_cluster(tmp_path_factory.mktemp("full"), 1) as nodes:
        create_files(nodes[1])
        (nodes[1] / "storage.cfg").write_bytes(b"old\n")
        size = MIB
        number = 0
        while size:
            number += 1
            try:
                (nodes[1] / f"filler{number}").write_bytes(bytes(size))
            except OSError as error:
                assert error.errno == errno.ENOSPC
                size //= 2
        yield nodes[1]


@pytest.mark.system
def test_a_full_tree_is_reported(full_tree: Path) -> None:
    """That includes a file that must stay whole, and a new one. A text that fits is still stored."""
    paths = [full_tree / str(number) for number in range(len(COMMANDS))]
    assert list_successes(paths) == []
    assert list_successes([full_tree / "storage.cfg"] * len(COMMANDS)) == []
    assert run("dash", WAYS[0], full_tree / "new") != 0
    assert {path.read_bytes() for path in (*paths, full_tree / "storage.cfg")} == {b"old\n"}

    assert run("dash", "echo new > $1", full_tree / "storage.cfg") == 0
    assert (full_tree / "storage.cfg").read_bytes() == b"new\n"


def test_a_cut_is_reported_before_the_node_has_noticed_it(nodes: Nodes, mounts: Places) -> None:
    paths = create_files(mounts[0])
    nodes.cluster.cut("1", "2,3")
    assert list_successes(paths) == []


def test_a_hanging_daemon_is_reported(nodes: Nodes, mounts: Places) -> None:
    paths = create_files(mounts[0])
    nodes.cluster.pause(1)
    assert list_successes(paths) == []


def test_a_redirection_into_a_temporary_file_is_stored(nodes: Nodes, mounts: Places) -> None:
    """The file from mktemp exists only on this node at first."""
    script = 'file=$(mktemp -p "$1"); kill -STOP $2; echo text > "$file"'
    command = ["dash", "-c", script, "dash", str(mounts[0]), str(nodes.cluster.pid(1))]
    try:
        assert subprocess.run(command, capture_output=True, check=False).returncode != 0
    finally:
        nodes.cluster.resume(1)


@pytest.mark.parametrize("name", ["storage.cfg", "firewall/cluster.fw", "priv/authorized_keys"])
def test_a_file_on_which_clusterd_acts_is_never_seen_in_parts(nodes: Nodes, name: str) -> None:
    path, remote = nodes[1] / name, nodes[2] / name
    path.parent.mkdir(exist_ok=True)
    path.write_bytes(b"# old\n")
    wait_until(remote.exists)
    wait_for_file(remote, b"# old\n")
    with reading_all(path, remote) as found:
        script = "for i in 1 2 3 4 5; do { /bin/echo '# one'; echo '# two'; } > $1; done"
        assert [run(shell, script, path) for shell in SHELLS] == [0, 0]
    path.unlink()
    assert found <= {b"# old\n", b"# one\n# two\n"}


def test_a_program_that_moves_its_descriptor_still_replaces_the_file_at_once(nodes: Nodes, mounts: Places) -> None:
    """dd closes a descriptor before its first write, as a shell does. But it checks the result of its last close."""
    with nodes.cluster.client(1) as client:
        before = client.status()["store"]["revision"]
        assert run("dash", "dd if=/dev/zero of=$1 bs=10 count=10", mounts[0] / "file") == 0
        assert client.status()["store"]["revision"] == before + 1

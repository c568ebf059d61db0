"""The configuration files of guests: a number exists only once in the cluster, on any node and for any type of guest.

As in pmxcfs, this applies to nodes/NODE/{qemu-server,lxc,openvz}/NUMBER.conf.
"""

from __future__ import annotations

import errno
import itertools
import json
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.harness.mounts import ON_MOUNTS, Nodes
from tests.harness.waiting import wait_until
from tests.mounted import tree
from tests.mounted.calls import outcome
from tests.mounted.concurrency import is_first, run_on_all, wait_for_file

pytestmark = ON_MOUNTS
HERE, THERE, LXC = "nodes/n1/qemu-server", "nodes/n2/qemu-server", "nodes/n1/lxc"
_numbers = itertools.count(1000)


@dataclass(frozen=True)
class Case:
    """A call made while guest N exists in HERE, its outcome, and the guest's files afterwards."""

    text: str
    call: Callable[[Path, int], object]
    outcome: str
    left: tuple[str, ...]


def creates(directory: str, name: str = "{}.conf") -> Callable[[Path, int], object]:
    return lambda root, number: (root / directory / name.format(number)).write_bytes(b"second")


def renames(old: str, new: str) -> Callable[[Path, int], object]:
    return lambda root, number: (root / old.format(number)).rename(root / new.format(number))


CASES = [
    Case("create it on another node", creates(THERE), "EEXIST", (f"{HERE}/{{}}.conf",)),
    Case("create it as another kind", creates(LXC), "EEXIST", (f"{HERE}/{{}}.conf",)),
    Case("write it where it is", creates(HERE), "ok", (f"{HERE}/{{}}.conf",)),
    Case("a file that is no configuration", creates(THERE, "{}.fw"), "ok", (f"{HERE}/{{}}.conf", f"{THERE}/{{}}.fw")),
    Case("a number that begins with 0", creates(THERE, "0{}.conf"), "ok", (f"{HERE}/{{}}.conf", f"{THERE}/0{{}}.conf")),
    Case("rename a plain file to it", renames("plain", f"{THERE}/{{}}.conf"), "EEXIST", (f"{HERE}/{{}}.conf",)),
    Case("move it to another node", renames(f"{HERE}/{{}}.conf", f"{THERE}/{{}}.conf"), "ok", (f"{THERE}/{{}}.conf",)),
    Case("make it another kind", renames(f"{HERE}/{{}}.conf", f"{LXC}/{{}}.conf"), "ok", (f"{LXC}/{{}}.conf",)),
    Case("replace it where it is", renames("plain", f"{HERE}/{{}}.conf"), "ok", (f"{HERE}/{{}}.conf",)),
]  # fmt: skip


@pytest.mark.system
@pytest.mark.parametrize("case", CASES, ids=lambda case: case.text)
def test_a_guest_number_cannot_exist_twice(case: Case, nodes: Nodes) -> None:
    """A call that would create a second configuration with the same number fails with EEXIST and changes nothing."""
    root, number = nodes[1], next(_numbers)
    tree.make(root, {HERE: None, THERE: None, LXC: None, "plain": b"plain", f"{HERE}/{number}.conf": b"first"})
    found = outcome(lambda root: case.call(root, number), root)
    assert found == case.outcome, f"{case.text}: {found}, not {case.outcome}"
    assert sorted(str(path.relative_to(root)) for path in (root / "nodes").rglob(f"*{number}.*")) == sorted(
        name.format(number) for name in case.left
    )
    if case.outcome == "EEXIST":
        assert (root / HERE / f"{number}.conf").read_bytes() == b"first"
        assert (root / "plain").read_bytes() == b"plain"


def test_a_guest_number_can_be_used_again(nodes: Nodes) -> None:
    """A number is free again after its file has been deleted or renamed."""
    root, number = nodes[1], next(_numbers)
    tree.make(root, {HERE: None, THERE: None, f"{HERE}/{number}.conf": b"first"})
    (root / HERE / f"{number}.conf").unlink()
    (root / THERE / f"{number}.conf").write_bytes(b"second")
    (root / THERE / f"{number}.conf").rename(root / THERE / f"{number}.bak")
    (root / HERE / f"{number}.conf").write_bytes(b"third")


def test_only_one_node_creates_a_guest(nodes: Nodes) -> None:
    """If all nodes create a guest with the same number at the same time, only one succeeds."""
    for node in (1, 2, 3):
        tree.make(nodes[1], {f"nodes/n{node}/qemu-server": None})
    for node in (2, 3):
        wait_until((nodes[node] / "nodes/n3/qemu-server").exists, "the directories")
    for number in itertools.islice(_numbers, 10):

        def create(root: Path, node: int, number: int = number) -> bool:
            return is_first(lambda: (root / f"nodes/n{node + 1}/qemu-server/{number}.conf").touch(exist_ok=False))

        won = run_on_all((nodes[1], nodes[2], nodes[3]), create)
        assert won.count(True) == 1, (number, won)


def test_a_moving_guest_is_always_on_one_node(nodes: Nodes) -> None:
    """While a guest is moved between two nodes, .vmlist on a third node always shows it on one of the two."""
    root, number = nodes[1], next(_numbers)
    tree.make(root, {HERE: None, THERE: None, f"{HERE}/{number}.conf": b"guest"})
    wait_for_file(nodes[3] / HERE / f"{number}.conf", b"guest")

    def current_node() -> str:
        return str(json.loads((nodes[3] / ".vmlist").read_bytes())["ids"][str(number)]["node"])

    wait_until(lambda: str(number) in (nodes[3] / ".vmlist").read_text(), "the guest in .vmlist")
    for _ in range(10):
        (root / HERE / f"{number}.conf").rename(root / THERE / f"{number}.conf")
        assert current_node() in ("n1", "n2")
        (root / THERE / f"{number}.conf").rename(root / HERE / f"{number}.conf")
        assert current_node() in ("n1", "n2")
    wait_until(lambda: current_node() == "n1", "back at n1")


def test_a_used_guest_number_is_refused_when_the_file_is_opened(nodes: Nodes) -> None:
    """Opening a file for a used number already fails with EEXIST, before anything is written."""
    root, number = nodes[1], next(_numbers)
    tree.make(root, {HERE: None, THERE: None, f"{HERE}/{number}.conf": b"first"})
    with pytest.raises(FileExistsError) as refused:
        (root / THERE / f"{number}.conf").open("w")
    assert refused.value.errno == errno.EEXIST

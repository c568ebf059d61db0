"""Counts the log lines that ordinary events write on each node. The log is for administrators."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from tests.harness.cluster import Cluster
from tests.harness.hosts import NamespaceHost
from tests.harness.join_site import make_site
from tests.harness.waiting import wait_until

pytestmark = pytest.mark.full


class Journal:
    """The lines that each node has logged since this object was created."""

    def __init__(self, *read: Callable[[], str]) -> None:
        self._read = read
        self._known = [len(text()) for text in read]

    def lines(self) -> list[list[str]]:
        return [text()[known:].splitlines() for text, known in zip(self._read, self._known, strict=True)]

    def wait(self, text: str, *places: int) -> list[list[str]]:
        """Wait until the nodes at these places have logged a text. Return the lines of all nodes."""
        wait_until(lambda: all(text in "\n".join(self.lines()[place]) for place in places), text)
        return self.lines()


def journal_of(cluster: Cluster) -> Journal:
    return Journal(*(lambda node=node: cluster.log(node) for node in cluster.lab.ids))  # type: ignore[misc]


def test_a_reboot_is_at_most_six_lines_on_each_other_node(three: Cluster) -> None:
    """A node that leaves cleanly and returns, and one that crashes and returns."""
    for end in (three.stop, three.kill):
        journal = journal_of(three)
        end(3)
        journal.wait("n3 is unreachable", 0, 1)
        three.start(3)
        first, second, _ = journal.wait("n3 is reachable again", 0, 1)
        assert max(len(first), len(second)) <= 6, (first, second)


def test_a_link_that_fails_and_returns_is_two_lines_at_its_ends(three: Cluster) -> None:
    """The other nodes log nothing."""
    journal = journal_of(three)
    three.cut("1", "3", link=1)
    journal.wait("link 1 to n3 is down", 0)
    journal.wait("link 1 to n1 is down", 2)
    three.heal()
    journal.wait("link 1 to n3 is up", 0)
    assert [len(lines) for lines in journal.wait("link 1 to n1 is up", 2)] == [2, 0, 2], journal.lines()


def test_a_configuration_change_is_two_lines(three: Cluster) -> None:
    """The change and its confirmation. The node that was asked adds its entry of the record."""
    journal = journal_of(three)
    assert three.ctl(1, "set", "totem.token", "1100")[0] == 0
    lines = journal.wait("confirmed by all nodes", 0, 1, 2)
    assert [len(one) for one in lines] == [3, 2, 2], lines


def test_a_clean_stop_is_one_line(three: Cluster) -> None:
    """A node that is stopped on purpose logs no warning."""
    journal = journal_of(three)
    three.stop(3)
    lines = journal.lines()[2]
    assert len(lines) == 1 and lines[0].endswith("info    stopping"), lines


@pytest.mark.needs("root")
def test_a_host_that_joins_and_leaves_is_at_most_six_lines_each_time(tmp_path: Path) -> None:
    """The daemon, the mount and the web service of the member are counted together, without the record."""

    def log_of(host: NamespaceHost) -> str:
        folder = Path(f"/proc/{host.pid}/root/var/lib/clusterd")
        return "".join(path.read_text() for path in sorted(folder.glob("*.log"), key=lambda path: path.name))

    with make_site(tmp_path, ["hp1", "hp2", "hp3"]) as site:
        wait_until(lambda: "certificate: loaded" in log_of(site.member), "the certificate")

        def count(act: Callable[[NamespaceHost], None], last: str) -> list[str]:
            before = log_of(site.member).splitlines()
            act(site.host)
            wait_until(lambda: any(last in line for line in new_lines(before)), last)
            return new_lines(before)

        def new_lines(before: list[str]) -> list[str]:
            return [line for line in log_of(site.member).splitlines() if line not in before and " record: " not in line]

        joined = count(site.join, "quorum_votes: 0 -> 1")
        left = count(lambda host: host.ctl("leave", "--yes"), "cluster key generation 2 in use")
        assert max(len(joined), len(left)) <= 6, (joined, left)

"""`create`, `leave` and `node remove` can be run again after being killed at any step.

The tests of `add` are in test_killed_joins.py.
"""

from __future__ import annotations

import json
import os
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

from clusterd.client import NotFound
from tests.harness.hosts import NamespaceHost
from tests.harness.join_site import JoinSite, client_of, make_site
from tests.harness.waiting import wait_until
from tests.live.joining.test_killed_joins import is_cleaned_up, state_of

pytestmark = [
    pytest.mark.full,
    pytest.mark.needs("root"),
    pytest.mark.timeout(600),  # each test repeats its command once for every step
]


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[JoinSite]:
    with make_site(tmp_path_factory.mktemp("site"), ["hp1", "hp2", "hp3"]) as site:
        yield site


def kill_at_step(site: JoinSite, host: NamespaceHost, step: int, *words: str) -> tuple[bool, str]:
    """Run a command and kill it after this step. Return whether it got that far, and its output."""
    status, output = site.finish(site.start_command(host, step, *words))
    steps = site.count.read_text().split() if site.count.exists() else []
    assert status in (0, -9), output
    return status == -9, f"{step}: {steps[-1] if steps else ''}: {output}"


def test_a_killed_create_can_be_repeated(site: JoinSite) -> None:
    """After being killed, `create` can be run again, and keeps the tree of a host that has left a cluster."""
    host, step, written = site.other, 0, set[str]()
    for step in range(1, 1000):
        cut, output = kill_at_step(site, host, step, "create", "mine")
        host.ctl("create", "mine")
        with client_of(host) as one:
            assert one.status()["cluster"]["name"] == "mine", output
            one.put(f"of-{step}", b"x")
            written.add(f"of-{step}")
            assert written <= {entry["path"] for entry in one.ls("")["entries"]}, output
        host.ctl("leave", "--yes")
        if not cut:
            break
    assert step > 5


def test_a_killed_leave_can_be_repeated(site: JoinSite) -> None:
    """After being killed, `leave` can be run again, and the host is then standalone with a copy of the tree."""
    host, step = site.host, 0
    for step in range(1, 1000):
        site.join(host)
        with client_of(site.member) as one:
            one.put("shared", str(step).encode())
        cut, output = kill_at_step(site, host, step, "leave", "--yes")
        again = host.ctl("leave", "--yes", check=False)
        assert again.returncode == 0, (output, again)
        with client_of(host) as one:
            assert one.status()["cluster"]["standalone"], output
            assert bytes(one.cat("shared")["data"]) == str(step).encode(), output
            one.put("own", b"x")
        wait_until(lambda: site.names() == ["hp1"])
        site.renew_token()
        if not cut:
            break
    assert step > 5 and site.quorum_losses() == []


def test_a_killed_leave_is_completed_by_the_next_command(site: JoinSite) -> None:
    """`create` and `add` complete a `leave` that was killed."""
    host = site.host

    def join() -> None:
        site.renew_token()
        site.join(host)

    def leave_half() -> None:
        leaving = site.start_command(host, "leave._stand_alone", "leave", "--yes")
        children = Path(f"/proc/{leaving.pid}/task/{leaving.pid}/children").read_text().split()
        os.kill(int(children[0]), signal.SIGKILL)
        leaving.communicate()

    with client_of(site.member) as one:
        one.put("priv/join-password", b"others know it")
    join()
    leave_half()
    host.ctl("create", "mine")
    with client_of(host) as one, pytest.raises(NotFound):
        one.cat("priv/join-password")
    leave_half()
    join()
    site.leave(host)
    assert site.names() == ["hp1"]


def test_a_killed_delnode_can_be_repeated(site: JoinSite) -> None:
    """After being killed, `node remove` can be run again: it removes the node, or reports that it is already
    removed.
    """
    host, step = site.host, 0
    for step in range(1, 1000):
        site.join(host)
        cut, output = kill_at_step(site, site.member, step, "delnode", "hp2", "--leave", "--yes")
        site.member.ctl("delnode", "hp2", "--leave", "--yes")
        assert site.names() == ["hp1"], output
        host.ctl("start")
        site.leave(host)
        if not cut:
            break
    assert step > 1 and site.quorum_losses() == []


def test_a_killed_restore_leaves_the_host_as_it_was(site: JoinSite, tmp_path: Path) -> None:
    """Wherever `restore` is killed, the host has its own files or those of the backup, and the next attempt works."""
    host, step, file = site.host, 0, str(tmp_path / "backup")
    key = tmp_path / "key"
    key.write_text("AGE-SECRET-KEY-1GFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPQ4EGAEX\n")
    public = "age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj"
    with client_of(site.member) as one:
        one.put("shared", b"x")
    signer = json.loads(site.member.ctl("backup", file, "--key", public, "--json").stdout)["signer"]
    restore = ("restore", file, "--identity", str(key), "--as", "hp1", "--link0", host.address(), "--yes")
    restore += ("--signer", signer)
    for step in range(1, 1000):
        before = state_of(host)
        cut, output = kill_at_step(site, host, step, *restore)
        wait_until(lambda: is_cleaned_up(host))
        assert not cut or state_of(host) == before or "shared" in str(state_of(host)), output
        again = host.ctl(*restore, check=False)
        assert again.returncode == 0, (output, again)
        with client_of(host) as one:
            assert one.status()["cluster"]["name"] == "prod", output
            assert one.cat("shared")["data"] == b"x", output
        host.ctl("leave", "--yes")
        with client_of(host) as one:
            one.remove("shared")
        if not cut:
            break
    assert step > 5 and site.names() == ["hp1"]

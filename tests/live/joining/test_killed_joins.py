"""Hosts join with interruptions at every step: either nothing changes, or the host becomes a node.

The cluster has a single node, because only the first join could make a cluster lose quorum.
"""

from __future__ import annotations

import fcntl
import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from clusterd.client import ClientError
from tests.harness.hosts import NamespaceHost
from tests.harness.join_site import PATIENCE, START, JoinSite, client_of, make_site
from tests.harness.waiting import wait_until

pytestmark = [
    pytest.mark.full,
    pytest.mark.needs("root"),
]


def state_of(host: NamespaceHost) -> tuple[object, ...]:
    """Return the files of a host, and the state of its daemon if it runs."""
    root = f"/proc/{host.pid}/root"
    found = [
        f"{folder.removeprefix(root)}/{name}"
        for place in (f"{root}/etc/clusterd", f"{root}/var/lib/clusterd")
        for folder, _, names in os.walk(place)  # continues if a folder disappears
        for name in names
        if not name.endswith((".log", ".lock", ".new"))
    ]
    try:
        with client_of(host) as one:
            status, tree = one.status(), [entry["path"] for entry in one.ls("", recursive=True)["entries"]]
    except ClientError:
        return (sorted(found), None)
    key = Path(f"{root}/etc/clusterd/identity.key").read_bytes()  # the cluster key may change at any time
    return (key, status["cluster"]["standalone"], tree, status["store"]["writable"])


def is_cleaned_up(host: NamespaceHost) -> bool:
    """Return True if the process that cleans up after a killed command has finished."""
    path = Path(f"/proc/{host.pid}/root/var/lib/clusterd/before-joining.lock")
    if not path.exists():
        return True
    with path.open() as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return False
    return True


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[JoinSite]:
    with make_site(tmp_path_factory.mktemp("site"), ["hp1", "hp2", "hp3"]) as site:
        yield site


@pytest.fixture(autouse=True)
def _real_deadline(site: JoinSite) -> None:
    """Shorten the deadline only after a failure. On a busy machine, a daemon needs longer than that to start."""
    site.patient.touch()


@pytest.mark.timeout(600)
def test_a_killed_join_is_rolled_back(site: JoinSite):
    """Wherever `add` is killed, both sides are unchanged or the host is a node, and the member never loses quorum."""
    host, steps, joined, status = site.host, 0, 0, -9
    for steps in range(1, 1000):
        before = state_of(host)
        status, output = site.finish(site.start_join(host, steps))
        step = f"{steps}: {site.count.read_text().split()[-1]}: {output}"
        assert status in (0, -9), step
        wait_until(lambda: is_cleaned_up(host))
        if site.names() == ["hp1", "hp2"]:
            joined += 1
            with client_of(host) as one:
                assert len(one.quorum()["members"]) == 2, step
            site.leave(host)
        else:
            assert state_of(host) == before, step
        assert site.names() == ["hp1"], step
        assert site.quorum_losses() == [], step
        if not status:
            break
    assert steps > 10 and 0 < joined < steps


def unplug_host(site: JoinSite) -> None:
    """Disconnect the joining host from the others."""
    site.host.run("ip", "link", "set", "eth0", "down")


def unplug_new_daemon(site: JoinSite) -> None:
    """Disconnect the host, and wait until its daemon has noticed. Otherwise, the command could request the vote."""
    unplug_host(site)
    with client_of(site.host) as one:
        wait_until(lambda: not one.status()["quorum"]["quorate"])


def plug_host_in(site: JoinSite) -> None:
    site.host.run("ip", "link", "set", "eth0", "up")


def kill_new_daemon(site: JoinSite) -> None:
    with client_of(site.host) as one:
        pid = one.status()["node"]["pid"]
    site.host.run("kill", "-9", str(pid))


def kill_web(site: JoinSite) -> None:
    """Kill the member's web service, which the joining host uses."""
    note = Path(f"/proc/{site.member.pid}/root/run/clusterd/clusterd-web.run")
    site.member.run("kill", "-9", str(json.loads(note.read_text())["pid"]))


def start_web(site: JoinSite) -> None:
    """Start the member's web service, and wait until it listens. The next test may need it at once."""
    site.member.run(sys.executable, "-c", START)
    wait_until(lambda: bool(site.member.run("ss", "-Hltn", "sport = 8006").stdout))


def do_nothing(site: JoinSite) -> None:
    pass


FAILURES = (
    ("HttpsClient.post", unplug_host, plug_host_in, True),
    ("FileSwap.move_old_files", unplug_host, plug_host_in, False),
    ("HttpsClient.post", kill_web, start_web, True),
    ("service.start", unplug_new_daemon, plug_host_in, False),
    ("service.start", kill_new_daemon, do_nothing, True),
)


@pytest.mark.parametrize(("step", "fail", "repair", "at_once"), FAILURES)
def test_a_join_is_rolled_back_after_any_failure(site, step, fail, repair, at_once):  # type: ignore[no-untyped-def]
    """A join is rolled back if the network, the web service or the new daemon fails."""
    before = state_of(site.host)
    adding = site.start_join(site.host, step)
    fail(site)
    site.patient.unlink()
    status, output = site.finish(adding)
    assert status != 0, output
    repair(site)
    assert state_of(site.host) == before
    if at_once:
        assert site.names() == ["hp1"]
    wait_until(lambda: site.names() == ["hp1"], timeout=4 * PATIENCE)
    assert site.quorum_losses() == []


def test_a_join_interrupted_with_ctrl_c_is_rolled_back(site: JoinSite):
    """After Ctrl-C, both sides are unchanged when the command ends."""
    before = state_of(site.host)
    adding = site.start_join(site.host, "service.start")
    children = Path(f"/proc/{adding.pid}/task/{adding.pid}/children").read_text().split()
    os.kill(int(children[0]), signal.SIGINT)
    status, output = site.finish(adding)
    assert status != 0 and "rolled back" in output and "Traceback" not in output, output
    assert (state_of(site.host), site.names()) == (before, ["hp1"])


@pytest.mark.parametrize("step", ["FileSwap.move_old_files", "service.start", "config_edit.change_config"])
def test_a_power_failure_during_a_join_is_resolved(site: JoinSite, step: str):
    """After a power failure, the host is either unchanged or a node, and the cluster agrees."""
    host = site.host
    before = state_of(host)
    adding = site.start_join(host, step)
    host.power_off()
    site.patient.unlink()
    site.finish(adding)
    host.restart()
    host.ctl("start", check=False)
    if step == "config_edit.change_config":
        wait_until(lambda: not (Path(f"/proc/{host.pid}/root/var/lib/clusterd/before-joining")).exists())
        assert site.names() == ["hp1", "hp2"]
        site.leave(host)
    else:
        wait_until(lambda: state_of(host) == before, timeout=5 * PATIENCE)
    wait_until(lambda: site.names() == ["hp1"], timeout=5 * PATIENCE)


def test_a_join_with_a_full_disk_changes_nothing(site: JoinSite):
    """A join that fails because the host's disk is full changes neither side."""
    host, place = site.other, "/var/lib/clusterd"
    site.patient.unlink()
    host.run("sh", "-c", f"mkdir -p {place}; mount -t tmpfs -o size=64k tmpfs {place}")
    try:
        before = state_of(host)
        status, output = site.finish(site.start_join(host))
        assert status != 0 and "Traceback" not in output, output
        assert (state_of(host), site.names()) == (before, ["hp1"]), output
    finally:
        host.run("umount", "-l", place)


def test_simultaneous_joins_succeed(site: JoinSite):
    """Two hosts can join at the same time, even if two `add` commands run on one of them."""
    secret = "a password for both"
    site.member.ctl("password", "--password-file", "-", stdin=f"{secret}\n")
    fingerprint = json.loads(site.member.ctl("join-info", "--json").stdout)["fingerprint"]
    words = (sys.executable, "-m", "clusterd.cli", "add", site.member.address(), "--fingerprint", fingerprint)
    adding = [
        subprocess.Popen(
            host.command(*words, "--password-file", "-"),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            env={**os.environ, **host.environment},
            cwd="/",
        )
        for host in (site.host, site.host, site.other)
    ]
    for one in adding:
        assert one.stdin is not None
        one.stdin.write(f"{secret}\n")
        one.stdin.flush()
    output = [one.communicate(timeout=100)[0] for one in adding]
    assert [one.returncode for one in adding] == [0, 0, 0], output
    assert sorted(site.names()) == ["hp1", "hp2", "hp3"]
    assert not any(secret in text for text in output)

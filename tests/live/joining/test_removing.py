"""Nodes are removed from a cluster, both while they are off and while programs write on them."""

from __future__ import annotations

import sys
import threading
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest

from clusterd.client import ClientError
from tests.harness.hosts import NamespaceHost
from tests.harness.join_site import START, JoinSite, client_of, make_site
from tests.harness.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.needs("root")]


@pytest.fixture
def site(tmp_path: Path) -> Iterator[JoinSite]:
    """Yield a cluster of four hosts."""
    with make_site(tmp_path, ["hp1", "hp2", "hp3", "hp4"]) as site:
        for host in (site.host, site.other, *site.more):
            site.join(host)
            site.token = site.new_token()
        yield site


def power_on(host: NamespaceHost) -> None:
    """Switch a host on and start its services."""
    host.restart()
    host.run(sys.executable, "-c", START)


def test_a_removed_node_stays_outside_and_an_absent_one_returns(site: JoinSite):
    """A node removed while it was off is told so and stays outside, whereas a node that was only off rejoins."""
    removed, away = site.more[0], site.other
    with client_of(site.member) as one:
        one.put("before", b"x")
    away.power_off()
    wait_until(lambda: len(members(site.member)) == 3)
    refused = site.member.ctl("delnode", "hp4", "--yes", check=False)
    assert refused.returncode == 6 and "--leave" in refused.stderr
    removed.power_off()
    wait_until(lambda: len(members(site.member)) == 2)
    site.member.ctl("expected", "2")
    site.member.ctl("delnode", "hp4", "--yes")
    wait_until(lambda: key_generation(site.member) > 1)
    power_on(removed)
    power_on(away)
    wait_until(lambda: len(members(site.member)) == 3)
    wait_until(lambda: client_of(away).status()["store"]["writable"])
    wait_until(lambda: client_of(removed).status()["cluster"]["removed"])
    with client_of(removed) as one:
        status = one.status()
        removal = status["cluster"]["removed"]
        assert removal["by"] == "hp1" and abs(removal["time"] - time.time()) < 100
        assert not status["quorum"]["quorate"]
    shown = removed.ctl("status").stdout
    assert "removed from the cluster on" in shown and "by hp1" in shown
    with client_of(site.member) as one:
        ring = one.status()["ring"]["id"]
        time.sleep(3.0)
        assert one.status()["ring"]["id"] == ring, "the removed node must not disturb the others"
    removed.ctl("leave", "--yes")
    assert client_of(removed).status()["cluster"]["standalone"]
    assert client_of(removed).status()["store"]["kind"] == "majority"
    assert bytes(client_of(removed).cat("before")["data"]) == b"x", "its files must survive"


def test_writes_on_a_removed_node_get_an_outcome(site: JoinSite):
    """Each write on a node that is being removed succeeds or is refused, and the others never lose quorum."""
    for host, name in ((site.more[0], "hp4"), (site.other, "hp3"), (site.host, "hp2")):
        ends, over = Counter[str](), threading.Event()

        def write(host: NamespaceHost = host, ends: Counter[str] = ends, over: threading.Event = over) -> None:
            with client_of(host) as one:
                while not over.is_set():
                    try:
                        one.put("busy", b"x", timeout=5)
                        ends["done"] += 1
                    except ClientError as error:
                        ends[f"{error.code} {error.message}"] += 1
                        over.set()
                    time.sleep(0.001)

        writing = threading.Thread(target=write)
        writing.start()
        site.member.ctl("delnode", name, "--leave", "--yes")
        over.wait(10)
        writing.join()
        assert ends["done"] and not [end for end in ends if end.startswith("OUTCOME_UNKNOWN")], ends
    assert site.names() == ["hp1"]
    assert client_of(site.member).status()["store"]["kind"] == "majority"
    assert site.quorum_losses() == []


def test_both_nodes_continue_after_a_removal_with_two_node(tmp_path: Path):
    """With two_node, both nodes continue on their own after one of them has left with `leave --alone`."""
    with make_site(tmp_path, ["hp1", "hp2", "hp3"]) as site:
        site.join(site.host)
        site.member.ctl("set", "quorum.two_node", "1")
        with client_of(site.host) as one:
            one.put("nodes/hp2/qemu-server/100.conf", b"name: x")
        refused = site.host.ctl("leave", "--alone", "--yes", check=False)
        assert (refused.returncode, "hp2 has guests: 100" in refused.stderr) == (6, True)
        site.host.ctl("leave", "--alone", "--force", "--yes")
        assert client_of(site.host).status()["store"]["writable"]
        site.member.ctl("delnode", "hp2", "--force", "--yes")
        assert site.names() == ["hp1"] and "two_node" not in client_of(site.member).config_text()["text"]
        assert client_of(site.member).status()["store"]["writable"]


def members(host: NamespaceHost) -> list[int]:
    with client_of(host) as one:
        return list(one.quorum()["members"])


def key_generation(host: NamespaceHost) -> int:
    """Return the generation of the cluster key in use, according to the log."""
    log = Path(f"/proc/{host.pid}/root/var/lib/clusterd/clusterd.log").read_text()
    return 1 + log.count(" in use, created by ")

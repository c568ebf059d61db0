"""Hosts join while another host tries to prevent it, or to guess the password."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Iterator
from functools import partial

import pytest

from clusterd.server.admission.guesses import FREE_ADDRESSES
from tests.harness.hosts import NamespaceHost, hosts
from tests.harness.waiting import wait_until

pytestmark = [
    pytest.mark.full,
    pytest.mark.needs("root"),
]

ADDRESSES = range(100, 140)
"""The last parts of the attacker's addresses."""
OCCUPY = """
import itertools, select, socket, sys
target, *addresses = sys.argv[1:]
opened = []
for address in itertools.cycle(addresses):
    opened.append(socket.create_connection((target, 8006), 5, (address, 0)))
    if len(opened) == 500:
        print("ready", flush=True)
    if len(opened) > 500:
        opened.pop(0).close()
        if select.select([sys.stdin], [], [], 0.002)[0]:
            break
"""
"""Keeps opening connections from many addresses, and sends nothing. Ends when its input is closed."""
HELLO = """
import ssl, urllib.request
urllib.request.urlopen("https://127.0.0.1:8006/join", context=ssl._create_unverified_context())
"""
GUESS = """
import http.client, json, ssl, sys
context = ssl._create_unverified_context()
targets, addresses, answers = sys.argv[1].split(","), sys.argv[2:], []
body = {"name": "x", "links": {}, "nodeid": None, "version": "0.1.0", "skew": 0.0, "guests": []}
for number, address in enumerate(addresses):
    for target in targets:
        one = http.client.HTTPSConnection(target, 8006, timeout=10, context=context, source_address=(address, 0))
        one.request("POST", "/join/check", json.dumps({**body, "secret": f"guess {number} {target}"}))
        answers.append(json.loads(one.getresponse().read())["error"]["message"])
print(json.dumps(answers))
"""
"""Sends wrong passwords from many addresses to all members, and prints the answers."""


@pytest.fixture(scope="module")
def made(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[NamespaceHost]]:
    """Yield a member of a cluster with a password, a new host, and an attacker with many addresses."""
    with hosts(tmp_path_factory.mktemp("hosts"), ["hp1", "hp2", "attacker"]) as found:
        found[0].ctl("create", "prod", "--password-file", "-", stdin="correct horse\n")
        for number in ADDRESSES:
            found[2].run("ip", "addr", "add", f"10.100.0.{number}/24", "dev", "eth0")
        wait_until(partial(answers_joins, found[0]))
        yield found


def answers_joins(host: NamespaceHost) -> bool:
    """Return True once the host's web service has started and has a certificate."""
    return host.run(sys.executable, "-c", HELLO, check=False).returncode == 0


def add(host: NamespaceHost, member: NamespaceHost, *options: str) -> str:
    member.ctl("updatecerts")  # they are replaced after a node has left
    token = member.ctl("node", "invite").stdout.split()[0]
    return host.ctl("add", member.address(), "--token-file", "-", *options, stdin=token).stdout


def test_a_host_joins_while_another_one_takes_all_places(made: list[NamespaceHost]) -> None:
    """A host with many addresses cannot keep others from joining."""
    hp1, hp2, attacker = made
    addresses = [f"10.100.0.{number}" for number in ADDRESSES]
    words = sys.executable, "-c", OCCUPY, hp1.address(), *addresses
    with attacker.start_command(*words, stdin=subprocess.PIPE) as flood:
        assert flood.stdout is not None and flood.stdout.readline() == "ready\n"
        add(hp2, hp1)
    assert flood.returncode == 0  # it has lasted until now, and does not disturb the next tests


def test_guests_of_the_former_cluster_do_not_prevent_a_join(made: list[NamespaceHost]) -> None:
    """A host that has left a cluster still has the files of the other nodes, which are quarantined when it joins."""
    hp1, hp2, _ = made
    hp1.run_line("echo 'name: web' > /etc/pve/qemu-server/101.conf")
    hp2.ctl("leave", "--yes")
    assert "including guests from a former cluster: 101 of hp1" in add(hp2, hp1)
    assert hp2.run_line("cat /etc/pve/nodes/hp1/qemu-server/101.conf").stdout == "name: web\n"


def test_all_members_together_test_few_passwords(made: list[NamespaceHost]) -> None:
    """An attacker with many addresses that asks all members is stopped soon. Tokens still work."""
    hp1, hp2, attacker = made
    wait_until(partial(answers_joins, hp2))
    targets = f"{hp1.address()},{hp2.address()}"
    addresses = (f"10.100.0.{number}" for number in ADDRESSES)
    answers = json.loads(attacker.run(sys.executable, "-c", GUESS, targets, *addresses).stdout)
    tested = [one for one in answers if one.startswith("wrong password")]
    assert FREE_ADDRESSES <= len(tested) <= 2 * (FREE_ADDRESSES + 6), answers
    assert any("too many wrong passwords in this cluster" in one for one in answers)
    add(attacker, hp1, "--link0", attacker.address(), "--dry-run")

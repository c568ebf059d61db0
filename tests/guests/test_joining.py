"""A host joins a cluster while its guest runs in a real QEMU."""

from __future__ import annotations

import json
import os
import re
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.guests.site import needs_qemu
from tests.harness.hosts import NamespaceHost, hosts, run_parallel
from tests.harness.join_site import JoinSite, client_of, make_site
from tests.harness.systemd_host import boot_systemd
from tests.harness.waiting import wait_until
from tests.live.install.test_installed import CTL, PROGRAM, join_cluster, package, provide_program  # noqa: F401
from tests.live.joining.test_killed_joins import is_cleaned_up

pytestmark = [needs_qemu, pytest.mark.timeout(400), pytest.mark.needs("root")]
IMPATIENT_SERVICE = """
from guests.__main__ import main
from guests.core import duties
duties.MISSING_FILE_TIMEOUT = 0.0
main()
"""
"""Runs a service that stops a guest as soon as its file is missing."""
FILE = "nodes/hp2/qemu-server/777.conf"


@pytest.fixture
def site(tmp_path: Path) -> Iterator[JoinSite]:
    """Yield a cluster, and the standalone host hp2. Its guest 777 runs on its storage `data`."""
    with make_site(tmp_path, ["hp1", "hp2", "hp3"]) as site:
        site.patient.touch()
        host = site.host
        host.ctl("create", "own")
        host.ctl("fs", "put", "storage.cfg", stdin="dir: data\n\tpath /var/lib/libvirt/images\n")
        host.run("mkdir", "-p", "/var/lib/libvirt")
        host.ctl("storage", "allow", "/var/lib/libvirt/images")
        with host.start_command(sys.executable, "-c", IMPATIENT_SERVICE) as service:
            try:
                create_guest(host, "777", "--disk", "data:1M")
                host.ctl("guest", "start", "777")
                host.ctl("leave", "--yes")
                yield site
            finally:
                service.kill()


def create_guest(host: NamespaceHost, *words: str) -> None:
    wait_until(lambda: not host.run("clusterctl", "guest", "create", *words, "--demo", check=False).returncode)


def check_never_stopped(host: NamespaceHost) -> None:
    """Check that guest 777 still counts, and has done so without a gap since its only start."""
    console = Path(f"/proc/{host.pid}/root/run/clusterd-guests/777.console")
    before = console.stat().st_size
    wait_until(lambda: console.stat().st_size > before + 30, "guest 777 counts")
    counts = [int(line) for line in console.read_bytes().split(b"\r\n")[:-1]]
    assert counts == list(range(1, len(counts) + 1))


def read_files(host: NamespaceHost) -> dict[str, bytes]:
    with client_of(host) as client:
        paths = [
            one["path"] for one in client.ls(recursive=True)["entries"] if re.search(r"\d\.conf|storage", one["path"])
        ]
        found = client.files(paths, linearizable=True)["files"] if paths else []
        return {file["path"]: file["data"] for file in found}


def describe_guests(host: NamespaceHost) -> dict[int, tuple[str, str]]:
    listed = json.loads(host.run("clusterctl", "guest", "list", "--json").stdout)["guests"]
    return {guest["id"]: (guest["node"], guest["state"]) for guest in listed}


@pytest.mark.system
def test_a_host_joins_with_its_running_guest_once_the_hints_have_been_followed(site: JoinSite) -> None:
    member, host = site.member, site.host
    create_guest(host, "100")
    member.ctl("fs", "put", "nodes/hp1/qemu-server/100.conf", stdin="name: theirs\n")
    member.ctl("fs", "put", "storage.cfg", stdin="dir: local\n\tpath /var/lib/vz\n\ndir: data\n\tpath /srv/data\n")
    before = read_files(member), read_files(host)
    status, output = site.finish(site.start_join(host))
    assert (status, (read_files(member), read_files(host))) == (1, before), output
    commands = re.findall(r"`(clusterctl [^`]+)`", " ".join(output.split()))
    assert len(commands) == 3, output
    for command in commands:
        host.run_line(command)
    own = read_files(host)
    site.join(host)
    storages = before[0]["storage.cfg"] + b"\ndir: data-hp2\n\tpath /var/lib/libvirt/images\n\tnodes hp2\n"
    assert read_files(member) == before[0] | own | {"storage.cfg": storages}
    wait_until(lambda: describe_guests(member)[777] == ("hp2", "running"))
    member.ctl("guest", "start", "101")
    check_never_stopped(host)


@pytest.mark.full
def test_a_guest_survives_a_join_that_is_killed_at_any_step(site: JoinSite) -> None:
    member, host = site.member, site.host
    own = read_files(host)
    for steps in range(1, 100):
        status, output = site.finish(site.start_join(host, steps))
        assert status == -9, output
        wait_until(lambda: is_cleaned_up(host))
        check_never_stopped(host)
        if site.names() == ["hp1", "hp2"]:
            break
        assert (read_files(member), read_files(host)) == ({}, own), site.count.read_text()
    assert "belongings.write_guests" in site.count.read_text()
    assert read_files(member)[FILE] == own[FILE]


@pytest.mark.full
@pytest.mark.parametrize("change", ["a new guest on the host", "the reservation is removed"])
def test_a_join_that_would_lose_a_guest_is_rolled_back_and_can_be_repeated(site: JoinSite, change: str) -> None:
    member, host = site.member, site.host
    if change == "a new guest on the host":
        joining = site.start_join(host, "HttpsClient.post")
        create_guest(host, "778")
    else:
        joining = site.start_join(host, "service.start")
        wait_until(lambda: not member.ctl("fs", "rm", FILE, check=False).returncode)
        with client_of(host) as client:
            wait_until(lambda: client.status()["store"]["writable"])
            assert client.status()["cluster"]["joining"]
        for _ in range(10):
            check_never_stopped(host)
    status, output = site.finish(joining)
    assert status == 1 and "run the command again" in output, output
    guests = read_files(host).keys()
    site.renew_token()
    site.join(host)
    assert read_files(member).keys() == guests
    check_never_stopped(host)


@pytest.mark.full
def test_an_installed_host_joins_and_its_guest_can_then_move(package: Path, tmp_path: Path) -> None:  # noqa: F811
    with hosts(tmp_path, ["uno", "tre"]) as made:
        for host in made:
            provide_program(host, package)
            host.environment["PATH"] = f"/usr/local/bin:{os.environ['PATH']}"
            host.run_line("grep -q ^kvm: /etc/group || groupadd --system kvm")  # udev's, on a real host
        with boot_systemd(made[0]) as member, boot_systemd(made[1]) as host:
            line = f"{PROGRAM}/bin/clusterctl install && {CTL} create $(hostname)"
            line += " && systemctl enable --now clusterd-guests"
            run_parallel(lambda: member.run_line(line), lambda: host.run_line(line))
            create_guest(host, "777")
            host.run_line("qm start 777 && clusterctl leave --yes")
            join_cluster(host, member)
            check_never_stopped(host)
            wait_until(lambda: describe_guests(member) == {777: ("tre", "running")})
            member.run_line("qm migrate 777 uno --online")

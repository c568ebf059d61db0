"""A program in C sends all requests of Proxmox VE's programs through libqb."""

from __future__ import annotations

import errno
import json
import struct
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from clusterd.compat.pve2.guest_properties import SLICE
from tests.clusterd.compat.pve2.test_service import (
    CONFIG,
    GET,
    GUESTS,
    LOG,
    MEMBERS,
    PROPERTIES,
    PROPERTY,
    READ_LOG,
    RRD,
    SET,
    TOKEN,
    UNUSED,
    VERSION,
    field,
    guests,
    log_entry,
)
from tests.harness.compat_hosts import compat_hosts
from tests.harness.hosts import NamespaceHost
from tests.harness.join_site import client_of
from tests.harness.waiting import wait_until

pytestmark = [
    pytest.mark.full,
    pytest.mark.timeout(200),
    pytest.mark.needs("root", "gcc", "/usr/include/qb/qbipcc.h"),
]
Request = tuple[int, bytes]
Answer = tuple[int, bytes]
READER = ("setpriv", "--reuid=www-data", "--regid=www-data", "--clear-groups")


class Program:
    """The compiled program. It can run on both hosts."""

    def __init__(self, path: Path, hosts: list[NamespaceHost]) -> None:
        self.path = path
        self.first, self.second = hosts

    def ask(self, host: NamespaceHost, *requests: Request, user: tuple[str, ...] = ()) -> list[Answer]:
        """Send requests over one connection. Return the errno and the data of each response."""
        lines = "".join(f"{ident} {body.hex()}\n" for ident, body in requests)
        rows = [line.partition(" ") for line in host.run(*user, str(self.path), stdin=lines).stdout.splitlines()]
        return [(int(error), bytes.fromhex(data)) for error, _, data in rows]


@pytest.fixture(scope="module")
def program(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Program]:
    place = tmp_path_factory.mktemp("pve2")
    with compat_hosts(place, 2, beside_proxmox=True) as hosts:
        path = Path("/usr/local/bin/pve2_client")  # other users have no access to the tests' directories
        source = Path(__file__).with_name("pve2_client.c")
        subprocess.run(["gcc", "-Wall", "-Werror", "-o", place / path.name, source, "-lqb"], check=True)
        for host in hosts:
            host.run("install", str(place / path.name), str(path))
        hosts[0].run_line("clusterctl fs mkdir -p nodes/n1/lxc && clusterctl fs mkdir -p priv")
        for name, text in {"nodes/n1/lxc/100.conf": "lock: backup\ntags: a", "priv/token.cfg": "u@pam!t 11"}.items():
            hosts[0].ctl("fs", "put", name, "-", stdin=text)
        yield Program(path, hosts)


@pytest.mark.system
def test_all_requests_are_answered(program: Program) -> None:
    one = struct.pack("=I", 100) + b"lock\0"
    changes = (SET, field("kv/a") + b"1\0"), (SET, field("rrd/pve2.3-vm/100") + b"1:2\0"), (LOG, log_entry("text"))
    assert program.ask(program.first, *changes) == [(0, b"")] * 3
    version, members, list_, value, config, log, rrd, property_, token, properties = program.ask(
        program.first,
        (VERSION, b""),
        (MEMBERS, b""),
        (GUESTS, b""),
        (GET, field("kv/a") + field("")),
        (CONFIG, b"priv/token.cfg\0"),
        (READ_LOG, struct.pack("=IIII", 1, 0, 0, 0) + b"root@pam\0"),
        (RRD, b""),
        (PROPERTY, one),
        (TOKEN, b"u@pam!t 11\0"),
        (PROPERTIES, guests(0, "lock", "tags")),
    )
    assert json.loads(version[1])["kvstore"]["n1"]["kv/a"]
    assert json.loads(members[1])["nodelist"].keys() == {"n1", "n2"}
    assert json.loads(list_[1])["ids"]["100"]["node"] == "n1"
    assert (value, config, token) == ((0, b"1\0"), (0, b"u@pam!t 11"), (0, b""))
    assert json.loads(log[1])["data"][0]["msg"] == "text"
    assert b"pve2.3-vm/100:1:2\n" in rrd[1]
    assert json.loads(property_[1]) == {"100": {"lock": "backup"}}
    assert json.loads(properties[1]) == {"100": {"lock": "backup", "tags": "a"}}


def test_errors_are_negative_numbers(program: Program) -> None:
    """The connection can be used after an error."""
    requests = (UNUSED, b""), (VERSION, b"x"), (CONFIG, b"missing\0"), (SET, field("a") + bytes(32769)), (TOKEN, b"a\0")
    errors = [error for error, _ in program.ask(program.first, *requests)]
    assert errors == [errno.ECHRNG, errno.EINVAL, errno.ENOENT, errno.EFBIG, errno.ENOENT]


def test_the_web_server_reads_only_what_it_may(program: Program) -> None:
    requests = (MEMBERS, b""), (TOKEN, b"u@pam!t 11\0"), (CONFIG, b"priv/token.cfg\0"), (SET, field("kv/a") + b"2")
    errors = [error for error, _ in program.ask(program.second, *requests, user=READER)]
    assert errors == [0, 0, errno.EPERM, errno.EPERM]


def test_a_large_cluster_is_searched_in_parts(program: Program) -> None:
    """The request waits until all configurations have been parsed."""
    numbers = range(1000, 1000 + 3 * SLICE)
    with client_of(program.first) as client:
        client.transaction([{"op": "put", "path": f"nodes/n1/lxc/{n}.conf", "data": b"lock: x"} for n in numbers])
    ((error, data),) = program.ask(program.first, (PROPERTY, struct.pack("=I", 0) + b"lock\0"))
    assert error == 0 and json.loads(data).keys() >= {str(number) for number in numbers}


def test_values_reach_other_nodes(program: Program) -> None:
    program.ask(program.second, (SET, field("tasklist") + b"[]\0"))
    wait_until(lambda: program.ask(program.first, (GET, field("tasklist") + field("n2"))) == [(0, b"[]\0")])


@pytest.mark.system
@pytest.mark.needs("rrdcached")
def test_metrics_are_stored_on_all_nodes(program: Program) -> None:
    """The files appear at the next regular update."""
    directory = "/var/lib/rrdcached/db"
    for host in (program.first, program.second):
        host.run("mkdir", "-p", directory)
        host.run("rrdcached", "-B", "-b", directory, "-l", "unix:/run/rrdcached.sock", "-p", "/run/rrdcached.pid")
    program.ask(program.first, (SET, field("rrd/pve2-storage/n1/local") + b"1800000000:9:1\0"))
    for host in (program.first, program.second):
        file = f"{directory}/pve2-storage/n1/local"
        wait_until(lambda host=host, file=file: host.run("test", "-s", file, check=False).returncode == 0)

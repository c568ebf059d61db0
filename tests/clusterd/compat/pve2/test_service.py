"""The requests of Proxmox VE's programs: responses, errors and access rules."""

from __future__ import annotations

import asyncio
import errno
import grp
import json
import struct
from types import SimpleNamespace
from typing import Any, cast

import pytest

from cfs.tree.operations import Flag, Kind, Operation
from clusterd.auth.credentials import Authority
from clusterd.compat.ipc.messages import RESPONSE_HEADER
from clusterd.compat.pve2 import guest_properties
from clusterd.compat.pve2.service import Pve2
from clusterd.compat.service import Credentials
from tests.clusterd.compat.fake_client import FakeClient
from tests.clusterd.memory import MemoryCluster
from tests.clusterd.server.handlers.test_node_values import Wired

VERSION, MEMBERS, GUESTS, SET, GET, CONFIG, LOG, READ_LOG, UNUSED, RRD, PROPERTY, TOKEN, PROPERTIES = range(1, 14)
READER = grp.getgrnam("www-data").gr_gid
BESIDE_PROXMOX = Authority(proxy=READER)
PID = 4711


class Node:
    """A node in memory, and the service that programs on it connect to."""

    def __init__(self, authority: Authority = BESIDE_PROXMOX) -> None:
        self.memory = MemoryCluster(1)
        self.memory.run(3.0)
        self.wired = Wired(self.memory, 1)
        self.service = Pve2(cast(Any, SimpleNamespace(node=self.wired.node, handlers=self.wired, authority=authority)))
        self._changes = 0

    def write(self, path: str, data: bytes, offset: int = 0) -> None:
        """Write a file, and create its directory. offset: the number of zeros before the data."""
        if above := path.rpartition("/")[0]:
            self._change(Operation(b"", Kind.MKDIR, above, flags=Flag.PARENTS))
        self._change(Operation(b"", Kind.PUT, path, b"" if offset else data))
        if offset:
            self._change(Operation(b"", Kind.WRITE, path, data, offset=offset))
        self.wired.pass_events()

    def _change(self, operation: Operation) -> None:
        self._changes += 1
        operation.id = self._changes.to_bytes(16, "big")
        self.wired.call_core(self.wired.node.propose, operation)
        self.memory.run(0.1)

    def ask(self, ident: int, body: bytes = b"", gid: int = 0) -> tuple[int, bytes]:
        """Send a request. Return the errno and the data of the response."""
        client = FakeClient(pid=PID, gid=gid)
        assert self.service.connect(client).receive(request(ident, body))
        (answer,) = client.responses
        number, size, error = struct.unpack_from("=i4xi4xi4x", answer)
        assert (number, size) == (ident, len(answer))
        return -error, answer[RESPONSE_HEADER:]

    def error(self, ident: int, body: bytes = b"", gid: int = 0) -> int:
        """Send a request that fails. Return its errno."""
        error, data = self.ask(ident, body, gid)
        assert error and not data
        return error

    def read(self, ident: int, body: bytes = b"", gid: int = 0) -> bytes:
        """Send a request that succeeds. Return the data."""
        error, data = self.ask(ident, body, gid)
        assert error == 0
        return data


@pytest.fixture
def node() -> Node:
    return Node()


def request(ident: int, body: bytes) -> bytes:
    return struct.pack("=i4xi4x", ident, 16 + len(body)) + body


def field(text: str) -> bytes:
    """Return a name as in the requests for status values."""
    return text.encode().ljust(256, b"\0")


def log_entry(text: str, priority: int = 6, user: str = "root@pam", tag: str = "pvedaemon") -> bytes:
    parts = [part.encode() + b"\0" for part in (user, tag, text)]
    return bytes((priority, len(parts[0]), len(parts[1]))) + b"".join(parts)


def guests(number: int, *names: str) -> bytes:
    """Return a request for several properties."""
    return struct.pack("=IB", number, len(names)) + b"".join(name.encode() + b"\0" for name in names)


@pytest.mark.parametrize(
    "uid, gid, error",
    [(0, 0, 0), (33, READER, 0), (0, READER, 0), (0, 5, errno.EACCES), (1000, 0, errno.EACCES)],
)
def test_root_and_the_web_server_may_connect(node: Node, uid: int, gid: int, error: int) -> None:
    """As in pmxcfs, root's primary group counts too."""
    assert node.service.check_access(Credentials(1, uid, gid)) == error


@pytest.mark.parametrize("ident, key", [(VERSION, "starttime"), (MEMBERS, "nodelist"), (GUESTS, "version")])
def test_special_files_are_returned_as_text(node: Node, ident: int, key: str) -> None:
    assert key in json.loads(node.read(ident, gid=READER))
    assert node.error(ident, b"x") == errno.EINVAL


def test_a_status_value_is_stored_as_sent(node: Node) -> None:
    """Proxmox VE sends texts with their final NUL, and expects to get it back."""
    assert node.read(SET, field("kv/a") + b"text\0") == b""
    assert node.read(GET, field("kv/a") + field(""), gid=READER) == b"text\0"
    assert node.read(GET, field("kv/a") + field("n1")) == b"text\0"
    node.read(SET, field("kv/a"))
    assert node.error(GET, field("kv/a") + field("")) == errno.ENOENT


def test_metrics_and_the_address_are_stored_without_nul(node: Node) -> None:
    """They are texts, which other programs read too."""
    node.read(SET, field("rrd/pve2.3-vm/100") + b"1:2\0")
    node.read(SET, field("nodeip") + b"192.0.2.1\0")
    assert node.read(RRD) == b"pve2.3-vm/100:1:2\n\0"
    assert json.loads(node.read(MEMBERS))["nodelist"]["n1"]["ip"] == "192.0.2.1"


@pytest.mark.parametrize(
    "body, error",
    [
        (b"short", errno.EINVAL),
        (field(""), errno.EINVAL),
        (field("clusterd/store") + b"x", errno.EINVAL),
        (field("kv/a") + b"x" * 32769, errno.EFBIG),
        (field("rrd/a") + b"x", errno.ENOMEM),
        (field("rrd/a") + b"x" * 4095 + b"\0", errno.ENOMEM),
        (field("nodeip"), errno.ENOMEM),
        (field("nodeip") + b"1" * 255 + b"\0", errno.ENOMEM),
    ],
)
def test_a_status_value_that_pmxcfs_refuses(node: Node, body: bytes, error: int) -> None:
    assert node.error(SET, body) == error


@pytest.mark.parametrize("body, error", [(field("a"), errno.EINVAL), (field("a") + field("n9"), errno.ENOENT)])
def test_a_status_value_that_does_not_exist(node: Node, body: bytes, error: int) -> None:
    assert node.error(GET, body) == error


def test_values_of_the_daemon_are_hidden(node: Node) -> None:
    """Some are only meant for other daemons."""
    node.wired.call_core(node.wired.node.set_value, "clusterd/x", b"1")
    assert node.error(GET, field("clusterd/x") + field(""), gid=READER) == errno.ENOENT


def test_files_are_read_by_path(node: Node) -> None:
    node.write("firewall/cluster.fw", b"a\0b")
    assert node.read(CONFIG, b"firewall/cluster.fw\0", gid=READER) == b"a\0b"
    assert node.read(CONFIG, b"//firewall//cluster.fw") == b"a\0b"
    assert node.error(CONFIG, b"firewall\0") == node.error(CONFIG, b"missing\0") == errno.ENOENT
    assert node.error(CONFIG) == errno.EINVAL


@pytest.mark.parametrize(
    "path", ["priv/token.cfg", "/priv//token.cfg", "nodes/n1/priv/a", "nodes//n1/priv/a", "priv/a"]
)
def test_the_web_server_cannot_read_private_files(node: Node, path: str) -> None:
    """Its programs cannot even find out which ones exist."""
    node.write("priv/token.cfg", b"secret")
    node.write("nodes/n1/priv/a", b"secret")
    assert node.error(CONFIG, path.encode() + b"\0", gid=READER) == errno.EPERM


@pytest.mark.parametrize("ident, body", [(SET, field("kv/a") + b"x"), (LOG, log_entry("text"))])
def test_the_web_server_cannot_change_anything(node: Node, ident: int, body: bytes) -> None:
    assert node.error(ident, body, gid=READER) == errno.EPERM
    assert node.read(ident, body) == b""


def test_a_file_that_exceeds_the_largest_message(node: Node) -> None:
    """The client library receives up to 1 MiB, header included."""
    largest = 1048576 - RESPONSE_HEADER
    node.write("fits", b"x", offset=largest - 1)
    node.write("large", b"x", offset=largest)
    assert len(node.read(CONFIG, b"fits\0")) == largest
    assert node.error(CONFIG, b"large\0") == errno.ENOBUFS


def test_log_entries_name_the_program(node: Node) -> None:
    """The entry has the pid of the program that sent it. Proxmox VE escapes characters that are not ASCII."""
    node.read(LOG, log_entry(r"\u00e4 \ud83d\ude00 C:\users"))
    (entry,) = json.loads(node.read(READ_LOG, bytes(16) + b"\0", gid=READER))["data"]
    assert (entry["pid"], entry["user"], entry["tag"], entry["pri"]) == (PID, "root@pam", "pvedaemon", 6)
    assert (entry["node"], entry["msg"]) == ("n1", "\u00e4 \U0001f600 C:\\users")


@pytest.mark.parametrize("body", [b"", bytes((6, 1, 1)) + b"\0\0", log_entry("a").replace(b"pam\0", b"pam_")])
def test_an_invalid_log_entry_is_refused(node: Node, body: bytes) -> None:
    assert node.error(LOG, body) == errno.EINVAL


def test_a_log_entry_with_an_unknown_priority_is_ignored(node: Node) -> None:
    """As in pmxcfs, the program does not get an error."""
    node.read(LOG, log_entry("text", priority=8))
    assert json.loads(node.read(READ_LOG, bytes(16) + b"\0"))["data"] == []


def test_the_log_is_limited_by_count_user_and_size(node: Node) -> None:
    for number in range(60):
        node.read(LOG, log_entry(f"{number}", user=f"u{number % 2}"))
    newest = struct.pack("=IIII", 2, 0, 0, 0)
    assert [entry["msg"] for entry in json.loads(node.read(READ_LOG, newest + b"u0\0"))["data"]] == ["58", "56"]
    assert len(json.loads(node.read(READ_LOG, bytes(16) + b"\0"))["data"]) == 50
    assert node.error(READ_LOG, bytes(16)) == errno.EINVAL


def test_a_program_that_requests_the_whole_log_gets_the_newest_part(node: Node) -> None:
    """The log may be larger than a response, because escaped characters need several times the space."""
    for number in range(300):
        node.wired.node.node_status.log.write_entry(number // 30, number, "root@pam", "a", 1, 6, "\u00e4" * 2000)
    entries = json.loads(node.read(READ_LOG, b"\xff" * 16 + b"\0"))["data"]
    assert 50 < len(entries) < 300 and entries[0]["uid"] == 299


CONFIGURATION = b"""#lock: comment
lock:   backup \t
name: first
name: a"b\\c
empty:
blank:  \t
tags: \xc3\xa4;b

[snapshot]
lock: other
memory: 1
"""


@pytest.fixture
def with_guests(node: Node) -> Node:
    node.write("nodes/n1/qemu-server/100.conf", CONFIGURATION)
    node.write("nodes/n1/lxc/101.conf", b"[pve:pending]\nlock: x")
    node.write("nodes/n2/lxc/102.conf", b"lock: mounted")
    return node


def test_properties_of_all_guests(with_guests: Node) -> None:
    """Snapshots and pending changes do not count, and blank values are omitted. The last line with a name wins."""
    answer = with_guests.read(PROPERTIES, guests(0, "lock", "name", "empty", "blank", "memory", "tags"), gid=READER)
    assert json.loads(answer) == {
        "100": {"lock": "backup", "name": 'a"b\\c', "tags": "\u00e4;b"},
        "102": {"lock": "mounted"},
    }


def test_a_property_of_one_guest(with_guests: Node) -> None:
    assert json.loads(with_guests.read(PROPERTY, struct.pack("=I", 102) + b"lock\0")) == {"102": {"lock": "mounted"}}
    assert json.loads(with_guests.read(PROPERTY, struct.pack("=I", 101) + b"lock\0")) == {}


def test_properties_follow_the_tree(with_guests: Node) -> None:
    lock = struct.pack("=I", 0) + b"lock\0"
    with_guests.read(PROPERTY, lock)
    with_guests.write("nodes/n2/lxc/102.conf", b"lock: migrate\n")
    assert json.loads(with_guests.read(PROPERTY, lock)) == {"100": {"lock": "backup"}, "102": {"lock": "migrate"}}


@pytest.mark.parametrize(
    "ident, body, error",
    [
        (PROPERTY, struct.pack("=I", 99) + b"lock\0", errno.EINVAL),
        (PROPERTY, struct.pack("=I", 100), errno.EINVAL),
        (PROPERTY, b"", errno.EINVAL),
        (PROPERTY, struct.pack("=I", 999) + b"lock\0", errno.ENOENT),
        (PROPERTIES, guests(999, "lock"), errno.ENOENT),
        (PROPERTIES, guests(0), errno.EINVAL),
        (PROPERTIES, guests(0, "Lock"), errno.EINVAL),
        (PROPERTIES, guests(0, ""), errno.EINVAL),
        (PROPERTIES, guests(0, "lock")[:-1], errno.EINVAL),
        (PROPERTIES, guests(0, "lock") + b"name\0", errno.EINVAL),
        (PROPERTIES, b"", errno.EINVAL),
    ],
)
def test_an_invalid_request_for_properties(with_guests: Node, ident: int, body: bytes, error: int) -> None:
    assert with_guests.error(ident, body) == error


async def test_many_configurations_are_parsed_in_parts(with_guests: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    """Between the parts, the event loop handles other events."""
    monkeypatch.setattr(guest_properties, "SLICE", 1)
    client = FakeClient()
    session = with_guests.service.connect(client)
    ask = request(PROPERTY, struct.pack("=I", 102) + b"lock\0")
    for part in (1, 2):
        assert not session.receive(ask) and not client.responses
        await asyncio.sleep(0)
        assert client.resumed == part
    assert session.receive(ask) and client.responses


TOKENS = b"root@pam!first 1111\nwww@pve!second 2222\n"


@pytest.mark.parametrize(
    "token, error",
    [
        (b"root@pam!first 1111\0", 0),
        (b"www@pve!second 2222\0", 0),
        (b"root@pam!first 111\0", errno.ENOENT),
        (b"root@pam!first 2222\0", errno.ENOENT),
        (b"root@pam!first 1111\nwww@pve!second 2222\0", errno.EINVAL),
        (b"root@pam!first 1111", errno.EINVAL),
        (b"root@pam!first 1111\0\0", errno.EINVAL),
        (b"\0", errno.EINVAL),
        (b"", errno.EINVAL),
    ],
)
def test_a_token_is_valid_if_the_file_contains_its_line(node: Node, token: bytes, error: int) -> None:
    node.write("priv/token.cfg", TOKENS)
    assert node.ask(TOKEN, token, gid=READER) == (error, b"")


def test_without_the_file_no_token_is_valid(node: Node) -> None:
    assert node.error(TOKEN, b"root@pam!first 1111\0") == errno.ENOENT


@pytest.mark.parametrize("ident", [UNUSED, 0, -1, 14, 1 << 30])
def test_an_unknown_request_is_refused(node: Node, ident: int) -> None:
    assert node.error(ident) == errno.ECHRNG


@pytest.mark.parametrize(
    "ident, body", [(GUESTS, b""), (CONFIG, b"a\0"), (PROPERTY, struct.pack("=I", 0) + b"lock\0"), (TOKEN, b"a b\0")]
)
def test_an_unreadable_tree_does_not_look_empty(
    node: Node, monkeypatch: pytest.MonkeyPatch, ident: int, body: bytes
) -> None:
    """Proxmox VE would use its defaults if a file seemed to be missing."""
    monkeypatch.setattr(type(node.wired.node.replica), "read_refusal", lambda self: "not ready")
    assert node.error(ident, body) == errno.EAGAIN

"""The arbiter as a process: memory, TLS, garbage, a busy port, restarts."""

from __future__ import annotations

import socket
import ssl
import subprocess
import sys
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest

from clusterd.client import ClientError, Denied, NotFound
from clusterd.health.arbiter_text import render
from clusterd.jobs.arbiter_enrollment import enroll
from clusterd.qnetd.connection import MAX_UNSENT
from clusterd.qnetd.limits import MAX_PER_ADDRESS
from quorum.device.frames import encode_frame
from quorum.device.types import Algorithm, TieBreaker
from quorum.device.wire import Message, MessageKind, encode
from tests.clusterd.qnetd.conftest import RunningArbiter, connect
from tests.harness.waiting import wait_until
from transport.ids import RingId

INIT = encode(
    Message(
        MessageKind.INIT,
        seq=3,
        node=1,
        algorithm=Algorithm.FFSPLIT,
        heartbeat_ms=8000,
        tie_breaker=TieBreaker(),
        ring=RingId(4, 1),
    )
)
RUN = "import sys; from clusterd.qnetd import __main__; sys.exit(__main__.main(sys.argv[1:]))"
HEAVY = {"msgpack", "pydantic", "uvloop"}


@pytest.mark.slow
def test_the_service_loads_no_heavy_packages():
    """The process has to stay below 45 MiB. tests/live/arbiter/test_arbiter_service.py measures it."""
    program = "import sys, clusterd.qnetd.__main__, clusterd.qnetd.service\n"
    program += "clusterd.qnetd.__main__.configure_logging(); print(*sys.modules)"
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True)
    assert {name.partition(".")[0] for name in done.stdout.split()} & HEAVY == set()


@pytest.mark.slow
def test_tls_may_begin_in_the_same_segment_as_starttls(arbiter: RunningArbiter):
    """The first bytes of TLS arrive together with the message before it, in pieces of any size."""
    incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    tls = context.wrap_bio(incoming, outgoing)
    with pytest.raises(ssl.SSLWantReadError):
        tls.do_handshake()
    with socket.create_connection(("::1", arbiter.port), 5) as connection:
        start = encode(Message(MessageKind.PREINIT, seq=1, cluster="prod")) + encode(
            Message(MessageKind.STARTTLS, seq=2)
        )
        connection.sendall(start + outgoing.read())
        received = b""
        while len(received) < 24:
            received += connection.recv(24 - len(received))
        assert received[:2] == b"\0\1"
        while True:
            try:
                tls.do_handshake()
                break
            except ssl.SSLWantReadError:
                incoming.write(connection.recv(4096))


@pytest.mark.full
def test_garbage_costs_one_log_line(arbiter: RunningArbiter):
    """A port scanner fills neither the log nor the memory, and does not disturb other hosts."""
    for garbage in (b"", b"GET / HTTP/1.1\r\n\r\n" * 100, bytes(100_000), b"\xff" * 100_000, b"\x16\x03\x01" * 1000):
        for _ in range(20):
            with socket.create_connection(("127.0.0.1", arbiter.port), 5) as connection:
                connection.settimeout(0.05)
                try:
                    connection.sendall(garbage)
                    connection.recv(100)
                except OSError:
                    pass
    enroll("127.0.0.1", arbiter.port, "prod", arbiter.token(), frozenset())  # after the arbiter has read the garbage
    assert len([line for line in arbiter.log() if "address=" in line]) == 1, arbiter.log()
    assert [line for line in arbiter.log() if "Traceback" in line] == []


@pytest.mark.slow
def test_a_local_user_cannot_take_the_places_of_all_strangers(arbiter: RunningArbiter):
    """All loopback addresses count as one, whose oldest connections are closed."""
    with ExitStack() as stack:
        target, sources = ("127.0.0.1", arbiter.port), [f"127.0.1.{one}" for one in range(1, MAX_PER_ADDRESS + 2)]
        first, *_ = [stack.enter_context(socket.create_connection(target, 5, (one, 0))) for one in sources]
        assert first.recv(1) == b""
        assert arbiter.ask("status")["connections"] == MAX_PER_ADDRESS


def test_a_stranger_may_send_little(arbiter: RunningArbiter):
    """A flood of valid messages ends at once."""
    with socket.create_connection(("127.0.0.1", arbiter.port), 5) as connection, pytest.raises(ConnectionError):
        for _ in range(1000):
            connection.sendall(encode(Message(MessageKind.PREINIT, seq=1, cluster="prod")) * 1000)
    assert "arbiter: too many messages address=127.0.0.1" in arbiter.log()


@pytest.mark.slow
def test_a_node_that_does_not_read_is_disconnected(arbiter: RunningArbiter):
    """The arbiter keeps a limited number of bytes for each connection."""
    arbiter.stop()
    arbiter.start("-c", f"from quorum.device import session; session.BURST = 1e6; {RUN}")  # the other limit is lower
    credentials = enroll("127.0.0.1", arbiter.port, "prod", arbiter.token(), frozenset())
    with connect(arbiter.port, credentials) as connection, pytest.raises((ConnectionError, ssl.SSLEOFError)):
        connection.sendall(INIT)
        fields = (
            encode(Message(MessageKind.ECHO_REQUEST, seq=1))[6:] + b"\xff\0\x27\x10" + bytes(10000)
        )  # one is unknown
        request = encode_frame(MessageKind.ECHO_REQUEST, fields)
        for _ in range(100 * MAX_UNSENT // len(request)):
            connection.sendall(request)
    assert "connection closed: the node does not read its messages address=127.0.0.1" in arbiter.log()


@pytest.mark.slow
def test_a_busy_port_is_named(arbiter: RunningArbiter):
    """The log has one line, with the command that finds the other program."""
    options = "--state", str(arbiter.folder / "other"), "--port", str(arbiter.port)
    command = [sys.executable, "-m", "clusterd.qnetd", *options]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    (line,) = done.stderr.splitlines()
    assert done.returncode == 1
    assert f"port {arbiter.port}: Address already in use; to find the program" in line


@pytest.mark.slow
def test_an_internal_error_ends_the_process(arbiter: RunningArbiter):
    """The state may be inconsistent, and votes depend on it. systemd starts the service again."""
    arbiter.stop()
    arbiter.start("-c", f"from clusterd.qnetd import server; server.ArbiterServer.on_data = None; {RUN}")
    with socket.create_connection(("127.0.0.1", arbiter.port), 5) as connection:
        connection.sendall(b"data")
        assert arbiter.process is not None
        assert arbiter.process.wait(10) == 1
    assert "internal error, exiting so that the service restarts: TypeError" in arbiter.log()
    assert "TypeError: 'NoneType' object is not callable" in arbiter.log()[-1]


@pytest.mark.slow
def test_a_restart_keeps_clusters_and_tokens(arbiter: RunningArbiter):
    """The service ends cleanly. Then its certificate, the enrolled clusters and unused tokens are the same."""
    credentials = enroll("127.0.0.1", arbiter.port, "prod", arbiter.token(), frozenset())
    token = arbiter.token()
    assert arbiter.stop() == 0
    arbiter.start()
    assert [cluster["name"] for cluster in arbiter.ask("status")["clusters"]] == ["prod"]
    enroll("127.0.0.1", arbiter.port, "prod", credentials, frozenset())
    enroll("127.0.0.1", arbiter.port, "other", token, frozenset())


@pytest.mark.slow
def test_a_cluster_is_forgotten(arbiter: RunningArbiter):
    """Its keys are revoked, and another cluster can have its name."""
    credentials = enroll("127.0.0.1", arbiter.port, "prod", arbiter.token(), frozenset())
    assert arbiter.ask("forget", cluster="prod") == {"cluster": "prod"}
    assert arbiter.ask("status")["clusters"] == []
    with pytest.raises(Denied, match="no longer valid"):
        enroll("127.0.0.1", arbiter.port, "prod", credentials, frozenset())
    with pytest.raises(NotFound):
        arbiter.ask("forget", cluster="prod")


@pytest.mark.slow
def test_invalid_requests_are_refused(arbiter: RunningArbiter):
    """A request that is not valid gets an error, and the service continues."""
    for line in (b"", b"\n", b"[]\n", b"{}\n", b'{"request": "sign"}\n', b"[" * 60000 + b"\n"):
        with socket.socket(socket.AF_UNIX) as connection:
            connection.settimeout(10)
            connection.connect(arbiter.socket)
            connection.sendall(line)
            connection.shutdown(socket.SHUT_WR)
            assert b"USAGE" in connection.recv(1000), line[:50]
        assert arbiter.ask("status")["port"] == arbiter.port


@pytest.mark.slow
def test_the_disk_fails(arbiter: RunningArbiter):
    """An enrollment that cannot be stored fails with the reason, and the token stays valid."""
    token = arbiter.token()
    arbiter.state.joinpath("clusters").rename(arbiter.folder / "moved")
    with pytest.raises(ClientError, match="cannot write to its disk"):
        enroll("127.0.0.1", arbiter.port, "prod", token, frozenset())
    wait_until(lambda: any("state: cannot write" in line for line in arbiter.log()))
    (arbiter.folder / "moved").rename(arbiter.state / "clusters")
    enroll("127.0.0.1", arbiter.port, "prod", token, frozenset())


@pytest.mark.full
def test_a_failed_or_hanging_disk_is_noticed_while_nothing_else_is_written(arbiter: RunningArbiter):
    """The service keeps answering, and notices the repair too."""
    arbiter.stop()
    records, hung = arbiter.state / "records", arbiter.folder / "hung"
    program = f"""
import os, time
from quorum.device import disk
disk.PROBE_INTERVAL = disk.PROBE_AGAIN = 0.05
disk.WRITE_TIMEOUT = 1
def fsync(_):
    while os.path.exists({str(hung)!r}):
        time.sleep(0.01)
os.fsync = fsync
{RUN}"""
    arbiter.start("-c", program)
    records.rename(arbiter.folder / "moved")
    wait_until(lambda: arbiter.ask("status")["disk_error"] == "No such file or directory")
    (arbiter.folder / "moved").rename(records)
    wait_until(lambda: arbiter.ask("status")["disk_error"] is None)
    hung.touch()
    wait_until(lambda: "cannot write to its disk: a write takes more than 1 s" in render(arbiter.ask("status")))
    hung.unlink()
    wait_until(lambda: arbiter.ask("status")["disk_error"] is None)
    arbiter.stop()
    arbiter.start()  # the probe's file is not taken for a record
    assert not any("unreadable" in line for line in arbiter.log())


@pytest.mark.slow
def test_the_end_of_tls_is_answered(arbiter: RunningArbiter):
    """A node that disconnects waits for the answer. Until then, its connection would stay in the cluster."""
    credentials = enroll("127.0.0.1", arbiter.port, "prod", arbiter.token(), frozenset())
    with connect(arbiter.port, credentials) as connection:
        connection.sendall(INIT)
        wait_until(lambda: len(arbiter.ask("status")["clusters"][0]["nodes"]) == 1)
        connection.recv(1000)
        assert connection.unwrap().recv(1) == b""


@pytest.mark.slow
def test_damaged_certificates_are_named(arbiter: RunningArbiter):
    """The log has the file's name, and what to do."""
    arbiter.stop()
    path = arbiter.state / "identity.pem"
    path.write_text(path.read_text().replace("MIG", "MIH", 1))
    path.with_suffix(".pem.spare").unlink()
    command = [sys.executable, "-m", "clusterd.qnetd", "--state", str(arbiter.state), "--port", "0"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 1
    assert f"{path} is damaged: restore it from a backup" in done.stderr


@pytest.mark.slow
def test_one_cluster_cannot_take_all_connections(arbiter: RunningArbiter):
    """Its key lets a host open many without introducing itself as a node. Other clusters still have theirs."""
    arbiter.stop()
    arbiter.start("-c", f"from clusterd.qnetd import server; server.MAX_PER_CLUSTER = 2; {RUN}")
    hostile = enroll("127.0.0.1", arbiter.port, "hostile", arbiter.token(), frozenset())
    credentials = enroll("127.0.0.1", arbiter.port, "prod", arbiter.token(), frozenset())
    with ExitStack() as stack:
        many = [stack.enter_context(connect(arbiter.port, hostile, "hostile")) for _ in range(3)]
        assert [is_answered(connection) for connection in many] == [True, True, False]
        assert is_answered(stack.enter_context(connect(arbiter.port, credentials)))


def is_answered(connection: ssl.SSLSocket) -> bool:
    """Introduce a node. Return False if the arbiter has closed the connection."""
    with suppress(OSError):
        connection.sendall(INIT)
        return connection.recv(1) != b""
    return False


@pytest.mark.slow
def test_a_local_user_who_does_not_read_is_disconnected(arbiter: RunningArbiter):
    """Otherwise, any local user could use up the descriptors, which nodes need."""
    arbiter.stop()
    long = "local_socket.describe = lambda *_: {'clusters': 'x' * 10_000_000}; local_socket._TIMEOUT = 0.1"
    arbiter.start("-c", f"from clusterd.qnetd import local_socket; {long}; {RUN}")
    assert arbiter.process is not None
    descriptors = Path(f"/proc/{arbiter.process.pid}/fd")
    before = len(list(descriptors.iterdir()))
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(10)
        connection.connect(arbiter.socket)
        connection.sendall(b'{"request": "status"}\n')
        assert connection.recv(1) == b"{"
        wait_until(lambda: len(list(descriptors.iterdir())) == before)

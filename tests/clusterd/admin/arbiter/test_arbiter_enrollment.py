"""A cluster gets its certificate from an arbiter."""

from __future__ import annotations

import socket
import threading
import time
from contextlib import suppress

import pytest

from clusterd.auth import certificates
from clusterd.client import Denied, Failed, UsageError
from clusterd.jobs import arbiter_enrollment
from clusterd.jobs.arbiter_enrollment import check_token, confirm, enroll, is_enrolled, measure_clock
from quorum.device.credentials import DeviceCredentials
from tests.clusterd.qnetd.conftest import RunningArbiter, arbiter, connect
from tests.harness.waiting import wait_until

__all__ = ["arbiter"]
NODES = frozenset({b"a" * 32})


@pytest.mark.slow
def test_a_token_enrolls_one_cluster(arbiter: RunningArbiter):
    """The arbiter signs a certificate for the cluster's name. A second use of the token is refused."""
    token = arbiter.token()
    credentials = enroll("127.0.0.1", arbiter.port, "prod", token, NODES)
    assert certificates.is_signed_by(credentials.certificate, credentials.authority)
    assert certificates.key_matches(certificates.CertificatePair(credentials.certificate, credentials.key))
    assert DeviceCredentials.decode(credentials.encode()) == credentials
    connect(arbiter.port, credentials).close()
    with pytest.raises(Denied, match="already used") as refused:
        enroll("127.0.0.1", arbiter.port, "other", token, NODES)
    assert "clusterd-qnetd invite" in refused.value.hint


@pytest.mark.slow
def test_a_cluster_reads_the_arbiters_clock(arbiter: RunningArbiter, monkeypatch: pytest.MonkeyPatch):
    """The arbiter's answer contains its time, and its certificate stays the same."""
    credentials = enroll("127.0.0.1", arbiter.port, "prod", arbiter.token(), NODES)
    monkeypatch.setattr(arbiter_enrollment, "_wall_clock", lambda: time.time() - 90.0)
    assert measure_clock("127.0.0.1", arbiter.port, "prod", credentials) == pytest.approx(90.0, abs=5.0)


@pytest.mark.slow
def test_the_first_use_of_a_new_key_revokes_the_previous_one(arbiter: RunningArbiter):
    """Until then, both are valid. Connections with the previous key end."""
    old = enroll("127.0.0.1", arbiter.port, "prod", arbiter.token(), NODES)
    with connect(arbiter.port, old) as connection:
        new = enroll("127.0.0.1", arbiter.port, "prod", old, NODES)
        connect(arbiter.port, old).close()
        connect(arbiter.port, new).close()
        connection.settimeout(5)
        with suppress(ConnectionError):
            assert connection.recv(1) == b""
    with pytest.raises(Denied, match="no longer valid"):
        enroll("127.0.0.1", arbiter.port, "prod", old, NODES)
    assert [line for line in arbiter.log() if "revoked key" in line and "cluster=prod" in line] != []


@pytest.mark.slow
def test_another_cluster_with_the_same_name_is_refused(arbiter: RunningArbiter):
    """The error names the command that allows it. An unused enrollment, for example an interrupted one, is replaced."""
    enroll("127.0.0.1", arbiter.port, "prod", arbiter.token(), NODES)
    credentials = enroll("127.0.0.1", arbiter.port, "prod", arbiter.token(), NODES)
    connect(arbiter.port, credentials).close()
    with pytest.raises(Denied, match="another cluster named prod") as refused:
        enroll("127.0.0.1", arbiter.port, "prod", arbiter.token(), NODES)
    assert "clusterd-qnetd forget prod" in refused.value.hint


@pytest.mark.full
def test_a_provisional_key_changes_nothing_until_it_is_confirmed(arbiter: RunningArbiter):
    """A restored copy takes over its original's name. Before that, the original can return, and keeps its key."""
    where, token = ("127.0.0.1", arbiter.port, "prod"), arbiter.token()
    original = enroll(*where, arbiter.token(), NODES)
    assert is_enrolled(*where, original)
    spare = arbiter.state / "clusters/prod.spare"
    wait_until(lambda: b'"new_keys": []' in spare.read_bytes(), "the arbiter has stored the key's first use")

    def files() -> dict[str, bytes]:
        return {str(path): path.read_bytes() for path in arbiter.state.glob("*/*")}

    before = files()
    check_token(*where, token, original.certificate)
    copy = enroll(*where, token, NODES, original.certificate)
    assert copy.provisional and not is_enrolled(*where, copy)
    with pytest.raises(Denied):  # it must not be exchanged for a lasting one
        enroll(*where, copy, NODES)
    assert files() == before and is_enrolled(*where, original)
    with pytest.raises(Denied):
        confirm(*where, copy)
    copy = enroll(*where, token, NODES, original.certificate)
    confirm(*where, copy)
    confirm(*where, copy)
    arbiter.stop()
    arbiter.start()
    assert (is_enrolled(*where, copy), is_enrolled(*where, original)) == (True, False)
    with pytest.raises(Denied, match="already used"):
        check_token(*where, token, original.certificate)


@pytest.mark.full
def test_a_token_takes_over_only_its_own_original_while_that_is_off(arbiter: RunningArbiter):
    where, token = ("127.0.0.1", arbiter.port, "prod"), arbiter.token()
    original = enroll(*where, arbiter.token(), NODES)
    other = enroll("127.0.0.1", arbiter.port, "other", arbiter.token(), NODES)
    now = certificates.dt.datetime.now(certificates.dt.UTC)
    forged = certificates.create_node_certificate(certificates.create_authority("x", now), "prod", {"prod"}, now)
    with connect(arbiter.port, original), pytest.raises(Denied, match="still running"):
        enroll(*where, token, NODES, original.certificate)
    for former in (b"", b"junk", other.certificate, forged.certificate):
        with pytest.raises(Denied, match="another cluster named prod"):
            check_token(*where, token, former)


@pytest.mark.slow
def test_a_key_is_only_valid_for_its_cluster(arbiter: RunningArbiter):
    """A cluster cannot enroll a key for another name without a token."""
    credentials = enroll("127.0.0.1", arbiter.port, "prod", arbiter.token(), NODES)
    with pytest.raises(Denied):
        enroll("127.0.0.1", arbiter.port, "other", credentials, NODES)


@pytest.mark.slow
def test_another_arbiter_is_refused(arbiter: RunningArbiter):
    """The arbiter must have the certificate from the token or the authority from the credentials."""
    secret, _, fingerprint = arbiter.token().partition(".")
    with pytest.raises(Denied, match="not the arbiter that created this token"):
        enroll("127.0.0.1", arbiter.port, "prod", f"{secret}.{fingerprint[::-1]}", NODES)
    stranger = certificates.create_authority("other", certificates.dt.datetime.now(certificates.dt.UTC))
    with pytest.raises(Denied, match="not the arbiter that issued"):
        foreign = DeviceCredentials(stranger.key, stranger.certificate, stranger.certificate)
        enroll("127.0.0.1", arbiter.port, "prod", foreign, NODES)


def test_errors_name_the_cause():
    """An incomplete token, a closed port and another service each have their own error."""
    token = "A" * 26 + "." + "B" * 16
    with pytest.raises(UsageError, match="incomplete token"):
        enroll("127.0.0.1", 1, "prod", token[:-1], NODES)
    with pytest.raises(Failed, match="Connection refused") as refused:
        enroll("127.0.0.1", 1, "prod", token, NODES)
    assert "clusterd-qnetd is running" in refused.value.hint
    with socket.create_server(("127.0.0.1", 0)) as other:

        def answer() -> None:
            connection, _ = other.accept()
            with connection:
                connection.sendall(b"SSH-2.0-OpenSSH_9.2p1 Debian-2\r\n")
                connection.recv(1000)

        thread = threading.Thread(target=answer)
        thread.start()
        with pytest.raises(Failed, match="like an arbiter"):
            enroll("127.0.0.1", other.getsockname()[1], "prod", token, NODES)
        thread.join()

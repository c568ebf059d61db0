"""The benchmark writes and reads the formats of its peers correctly (bench/peers/). Running the peers is tested by the
benchmark itself."""

import os
from array import array
from pathlib import Path
from types import SimpleNamespace
from typing import cast

import pytest

from bench.peers import agent_ring, corosync, etcd
from bench.peers.agent import arrays_after, times
from bench.peers.grpc import Connection, Refused, frame, headers, put_request
from bench.place import Place
from tests.harness import networks

_NODES = """Local node ID 1, transport knet
nodeid: 2 reachable
   LINK: 0 udp (10.77.0.1->10.77.0.2) enabled connected mtu: 1397
   LINK: 1 udp (10.77.1.1->10.77.1.2) enabled connected mtu: 1397

nodeid: 3 reachable
   LINK: 0 udp (10.77.0.1->10.77.0.3) enabled connected mtu: 1397
   LINK: 1 udp (10.77.1.1->10.77.1.3) enabled connected mtu: 1397

"""


def test_corosync_is_encrypted_and_has_its_own_defaults() -> None:
    """The generated corosync.conf lists both links of every node, enables AES and SHA, and sets no timeouts. It
    disables the watchdog, which could reboot the host."""
    text = corosync.configuration(_place(), Path("/x/n1"))
    for line in ("crypto_cipher: aes256", "crypto_hash: sha256", "ring0_addr: 10.0.0.3", "ring1_addr: 10.0.1.3"):
        assert line in text
    assert "watchdog_device: off" in text
    assert "token" not in text
    assert text.count("{") == text.count("}")


def test_corosync_is_whole_when_every_link_is_connected() -> None:
    """The cluster is complete when corosync-cfgtool -n reports every link as connected."""
    assert corosync.all_links_up(_NODES, others=2, links=2)
    assert not corosync.all_links_up(_NODES.replace("connected", "disconnected", 1), others=2, links=2)
    assert not corosync.all_links_up(_NODES, others=3, links=2)
    assert not corosync.all_links_up("", others=2, links=2)


def test_answers_of_the_agent() -> None:
    """The lines and arrays that agent.c and load.c write are decoded."""
    assert arrays_after(["times", "2", "5"]) == [2, 2, 2, 5, 5]
    assert arrays_after(["calls", "7"]) == [7]
    assert arrays_after(["gone"]) == []
    told = times([array("q", [n]) for n in range(5)])
    assert [told.sent_seq[0], told.due_at[0], told.sent_at[0], told.got_seq[0], told.got_at[0]] == [0, 1, 2, 3, 4]
    flood = agent_ring.flood(["flood", "10", "1", "64", "20", "3", "192", "2", "4", "00ff"], cpu_s=0.5)
    assert (flood.marks, flood.sent, flood.delivered, flood.hash) == (((10, 1, 64), (20, 3, 192)), 2, 4, "00ff")


def test_what_the_benchmark_needs_is_installed_with_its_peers() -> None:
    """On a new machine, `make bench-peers` also installs the programs that create the nodes' networks. So does `make
    test-deps`, because live tests create them in the same way."""
    scripts = Path(__file__).resolve().parents[2] / "packaging"
    for program, package in networks.TOOLS.items():
        assert f"need {package} command -v {program}\n" in (scripts / "peers.sh").read_text()
        assert f" {program}:{package} " in (scripts / "test-deps.sh").read_text()


def test_a_missing_program_is_reported_with_its_package(monkeypatch: pytest.MonkeyPatch) -> None:
    """The reason for using loopback contains the command that installs the missing program."""
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    assert networks.why_not("test", {"no-such-program": "its-package"}) == (
        "no-such-program is missing (apt install its-package)"
    )


def test_etcd_keeps_its_defaults() -> None:
    """Only names, addresses and files differ from etcd's defaults: each member lists all members, and listens on a Unix
    socket."""
    command = etcd.command(_place(), 2)
    options = dict(zip(command[1::2], command[2::2], strict=True))
    assert options["--initial-cluster"] == "n1=http://10.0.0.1:2380,n2=http://10.0.0.2:2380,n3=http://10.0.0.3:2380"
    assert options["--listen-peer-urls"] == "http://10.0.0.2:2380"
    assert options["--listen-client-urls"].endswith(",unix://client:1")
    assert all(name.endswith(("name", "dir", "cluster", "urls")) for name in options)


def test_put_request() -> None:
    """In a put request, the Protocol Buffers fields 1 and 2 are length-delimited, and the lengths are varints."""
    assert put_request(b"k", b"vv") == b"\x0a\x01k\x12\x02vv"
    assert put_request(b"k", bytes(300)) == b"\x0a\x01k\x12\xac\x02" + bytes(300)


def test_headers_of_a_call() -> None:
    """RFC 7541: POST and http use the static table, and all other headers are plain literals."""
    assert headers("/a/B") == (
        b"\x83\x86\x04\x04/a/B\x01\x09localhost\x0f\x10\x10application/grpc\x00\x02te\x08trailers"
    )


def test_a_call_is_done_when_its_stream_ends_after_a_message() -> None:
    """A call is complete when its stream ends after a message, however the bytes are split."""
    calls = _connected()
    assert calls.call(b"ab") == 1
    assert calls.output == frame(1, 4, 1, headers("/a/B")) + frame(0, 1, 1, b"\0\0\0\0\x02ab")
    answer = frame(1, 4, 1, b"\x88") + frame(0, 0, 1, b"\0\0\0\0\0") + frame(1, 5, 1, b"\x88")
    assert [calls.receive(answer[n : n + 1]) for n in range(len(answer))] == [[]] * (len(answer) - 1) + [[1]]


@pytest.mark.parametrize("answer", [frame(1, 5, 1, b""), frame(3, 0, 1, bytes(4)), frame(7, 0, 0, bytes(8))])
def test_a_refused_call_raises(answer: bytes) -> None:
    """A call fails if the server sends only headers, resets the stream, or sends a GOAWAY frame."""
    calls = _connected()
    calls.call(b"")
    with pytest.raises(Refused):
        calls.receive(answer)


def test_frames_are_acknowledged_within_the_window() -> None:
    """RFC 9113: settings and pings are acknowledged, and at most 65,535 bytes are sent until the server extends its
    window."""
    calls = _connected()
    assert calls.receive(frame(4, 0, 0, bytes(6)) + frame(6, 0, 0, b"12345678") + frame(4, 1, 0, b"")) == []
    assert calls.output == frame(4, 1, 0, b"") + frame(6, 1, 0, b"12345678")
    calls.call(bytes(65_530))
    with pytest.raises(Refused):
        calls.call(b"")
    calls.receive(frame(8, 0, 0, (100).to_bytes(4, "big")))
    calls.call(b"")


def _connected() -> Connection:
    calls = Connection("/a/B")
    assert calls.output.startswith(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(4, 0, 0, b""))
    calls.output = b""
    return calls


def _place() -> Place:
    return cast(Place, SimpleNamespace(ids=[1, 2, 3], links=2, address=lambda link, node: f"10.0.{link}.{node}"))

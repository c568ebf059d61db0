"""The relay delays and stalls only the packets between sites, and the suite's figures follow from the distance."""

from __future__ import annotations

import socket
import time
from pathlib import Path

import pytest

from bench import results, running, subjects
from bench.arguments import parse
from bench.distant import Distant
from bench.place import Trouble
from bench.subjects import Verdict
from bench.suites import distance
from tests.harness.networks import enter_namespace

real = pytest.mark.needs("root")


def one_way(place: Distant, to: int, stall: float = 0.0) -> float:
    """Return the least seconds that a datagram needs from node 1 to another node."""
    ends, took = [], []
    for node in (1, to):
        with enter_namespace(place.command(node)[-1]):
            ends.append(socket.socket(socket.AF_INET, socket.SOCK_DGRAM))
    with ends[0] as here, ends[1] as there:
        there.bind((place.address(0, to), 999))
        there.settimeout(10)
        for _ in range(3):
            began = time.monotonic()
            place.relay.stall(stall)
            here.sendto(bytes(3000), there.getsockname())
            assert len(there.recv(4000)) == 3000
            took.append(time.monotonic() - began)
    return min(took)


def verdicts(*states: str) -> list[Verdict]:
    """Return the verdicts of nodes 1 to n, from a text for each in which + means quorate."""
    return [Verdict(0, node, (), state == "+") for node, text in enumerate(states, 1) for state in text]


@real
@pytest.mark.full
def test_only_packets_between_sites_are_delayed_and_stalled() -> None:
    with Distant("ABA", round_trip=0.4) as place:
        assert one_way(place, 3, stall=0.6) < 0.2 <= one_way(place, 2) < 0.4 < 0.6 <= one_way(place, 2, stall=0.6)


def test_a_loss_counts_once_and_the_worst_node_decides() -> None:
    assert distance.most_losses(verdicts("++-+", "+--+-+", "-++")) == 2


def test_a_quorum_that_does_not_return_is_no_figure() -> None:
    """It would look better than one that returns after each stall."""
    with pytest.raises(Trouble, match="node 2 has not regained"):
        distance.most_losses(verdicts("+-+", "+-"))


@real
@pytest.mark.full
@pytest.mark.timeout(300)
def test_every_participant_pays_for_the_distance_and_notices_a_long_stall(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Two rooms that were filled in turn cost clusterd one round trip for each write, and corosync two."""
    monkeypatch.setattr(distance, "LAYOUTS", (("ABAB", 100),))
    monkeypatch.setattr(distance, "STALLS", (13.0,))  # corosync gives up on its peers after 9.5 s
    monkeypatch.setattr(distance, "STALL_EVERY", 25.0)
    file = tmp_path / "out.jsonl"
    running.run(parse(["distance", "--seconds", "0.6", "--runs", "1", "--json", str(file), "--dir", str(tmp_path)]))
    rows = [row for row in results.read(file) if row["suite"] == "distance" and "value" in row]
    for name, round_trips in {"clusterd": 1, "corosync": 2, "etcd": 1}.items():
        if not subjects.why_missing(name):
            own = {row["measure"]: row["value"] for row in rows if row["subject"] == name}
            assert own[distance.BACK_TO_BACK] // 100 == round_trips, (name, own)
            assert own[distance.SINGLE] > 0 and own[distance.LOSSES] >= 1, (name, own)

"""Fuzzes the store with messages from members and with damaged files.

The replica is a copy from a healthy cluster at some moment. It receives altered copies of recorded messages, in any
order and from any sender, labeled with its current configuration.
"""

from __future__ import annotations

import pickle
import tempfile
from functools import cache
from pathlib import Path

from cfs.io.database import Database, DatabaseDamaged
from cfs.io.logfile import LogFile, read_log
from cfs.log.disk_requests import AppendLog, Checkpoint, ProbeDisk, ReplaceStore, TruncateTail
from cfs.log.records import START, Lineage
from cfs.replica import Replica
from cfs.replication import messages as wire
from cfs.tree.entries import StateImage
from tests.cfs.building import put, records
from tests.cfs.cluster import Cluster
from tests.fuzz.draws import Draws
from tests.fuzz.mutation import changed
from transport.errors import Refused
from transport.events import ConfigurationChange
from transport.ids import NO_RING, RingId
from transport.service import Multicast

ME = 2
HEAD = 18  # version, type, ring id
MAX_STEPS = 40
MAX_EVENTS = 20_000


class Recording:
    """Pickled replicas from several moments, each with its time, and all messages that were sent."""

    def __init__(self) -> None:
        self.moments: list[bytes] = []
        self.messages: list[bytes] = []
        cluster = Cluster(7, 3)
        self._record_moment(cluster)
        for number in range(6):
            cluster.run(0.5)
            for path in (f"f{number}", "same"):
                cluster.propose(1 + number % 3, put(path, bytes([number]) * 30))
            cluster.run(0.003 * number)
            self._record_moment(cluster)
            if number == 3:
                cluster.crash(3)
                cluster.run(1.0)
                self._record_moment(cluster)
                cluster.start(3)
        self.messages = [payload for payload in dict.fromkeys(self.messages) if len(payload) >= HEAD]

    def _record_moment(self, cluster: Cluster) -> None:
        node = cluster.nodes[ME]
        if node.ring is not None:
            self.messages += [sent.payload for sent in node.ring.messages]
        replica = node.replica
        assert replica is not None
        self.moments.append(pickle.dumps((replica, cluster.now)))


@cache
def _recording() -> Recording:
    return Recording()


def replica(data: bytes) -> None:
    """Pass messages on the store's channel to a replica."""
    draw = Draws(data)
    recorded = _recording()
    core: Replica
    core, now = pickle.loads(draw.of(recorded.moments))
    ring = core._primary.ring
    sent = recorded.messages
    receipts: list[int] = []
    for _ in range(MAX_STEPS):
        if not draw.more:
            break
        now += 0.01
        match draw.below(8):
            case 0:
                members = tuple(node for node in (1, 2, 3) if node == ME or draw.flag())
                ring = RingId(max(ring.seq, 1) + 1, members[0], 5)
                core.on_configuration(ConfigurationChange(regular=False, ring_id=NO_RING, members=members), now)
                core.on_configuration(ConfigurationChange(regular=True, ring_id=ring, members=members), now)
                core.set_quorate(draw.flag(), now)
            case 1:
                core.on_progress({node: draw.number((1, 5, 10)) for node in (1, 3)}, now)
            case 2:
                error = draw.of((None, None, None, "no space"))
                core.on_persisted([(receipt, error) for receipt in receipts], now)
                receipts.clear()
            case 3:
                now += draw.of((0.1, 1.0, 6.0))
                core.handle_timeout(now)
            case 4:
                try:
                    core.propose(put(f"x{draw.byte()}", draw.blob(20)), now)
                except Refused:
                    pass
            case _:
                message = bytearray(changed(draw, sent))
                if draw.byte() < 240 and len(message) >= HEAD:
                    message[:HEAD] = message[:2] + wire.encode(ring, wire.Lost())[2:HEAD]
                core.receive(draw.of((1, 3, 2, 9)), bytes(message), now)
        for _ in range(MAX_EVENTS):
            event = core.next_event()
            if event is None:
                break
            if isinstance(event, Multicast):
                sent = [*sent[-200:], event.payload]
                core.receive(ME, event.payload, now)
            elif isinstance(event, AppendLog | ReplaceStore | TruncateTail | Checkpoint | ProbeDisk):
                receipts.append(event.receipt)
        else:
            raise AssertionError("one message leads to endless events")


@cache
def _segment() -> tuple[str, bytes]:
    """Return the name and content of a log segment with three frames."""
    with tempfile.TemporaryDirectory() as folder:
        log = LogFile.create(Path(folder) / "log", START)
        made = records([put(f"f{n}", bytes([n]) * 20) for n in range(6)])
        for number in (0, 2, 4):
            log.append(made[number : number + 2], number)
        log.close()
        (file,) = (Path(folder) / "log").glob("*.log")
        return file.name, file.read_bytes()


def log(data: bytes) -> None:
    """Read bytes as a log segment. The result has consecutive records or reports the damage; nothing is raised."""
    draw = Draws(data)
    name, sound = _segment()
    with tempfile.TemporaryDirectory(dir="/dev/shm") as folder:
        (Path(folder) / name).write_bytes(changed(draw, [sound]) if draw.byte() < 200 else draw.rest())
        found, _ = read_log(Path(folder))
        before = found.first
        for record in found.records:
            assert record.position.index == before.index + 1
            before = record.position
        opened, again = LogFile.open(Path(folder))
        assert (opened is None) == bool(again.damage)
        if opened is not None:
            opened.close()


@cache
def _database() -> bytes:
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder) / "tree.db"
        Database.create(path, StateImage(), START, Lineage()).close()
        return path.read_bytes()


def database(data: bytes) -> None:
    """Open bytes as tree.db. The result is checked data or DatabaseDamaged."""
    draw = Draws(data)
    with tempfile.TemporaryDirectory(dir="/dev/shm") as folder:
        path = Path(folder) / "tree.db"
        path.write_bytes(changed(draw, [_database()]) if draw.byte() < 220 else draw.rest())
        try:
            opened = Database(path)
        except Exception:  # like cfs/io/opening.py: sqlite reports damage with several classes
            return
        try:
            opened.load()
        except DatabaseDamaged:
            pass
        finally:
            opened.close()

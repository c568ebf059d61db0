"""Runs a process that continues from a memory snapshot of its virtual machine.

The machine's clocks have gone back too, and the process is not informed. It receives current messages, and repeats
messages that it has sent before, with counters that the other nodes reject. The pings of the other nodes reveal the
restore (clusterd/node/restored_snapshot.py), and the process ends.

Until then it must not be taken for the original node. It may be quorate only until the lease it had at the snapshot
would have ended, or in a ring that is quorate without the nodes that have received newer data from it. It has no
clients. If it does not detect the restore, an administrator restarts the daemon after LONGEST seconds.
"""

from __future__ import annotations

from collections.abc import Callable, Set
from copyreg import pickle
from dataclasses import dataclass
from hashlib import sha256
from types import FunctionType

from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from cfs.log.disk_requests import AppendLog, Checkpoint, MarkCommit, ReplaceStore, TruncateTail
from clusterd.node.node import Node
from clusterd.node.restored_snapshot import SnapshotRestored
from quorum.events import SaveState
from tests.sim.clock import Clock
from tests.sim.history import Violation
from tests.sim.network import Address, Network
from tests.sim.small_files import quorum_file
from tests.sim.storage import Storage
from transport.events import Persist
from transport.ids import LinkId, NodeId

LEAST = 1.5
"""Seconds between a snapshot and the restore. A shorter time may go undetected.

See docs/failures/a-node-was-restored-from-a-snapshot.md.
"""
LONGEST = 6.0
"""The maximum number of seconds for which the process runs."""
SLIVER = 1e-6

# Keys never change, and their classes do not support copies. A string means that the object is its own copy.
pickle(AESGCM, lambda key: "the same")
pickle(X25519PrivateKey.from_private_bytes(bytes(32)).__class__, lambda key: "the same")
pickle(type(sha256()), lambda begun: (begun.copy, ()))  # of a file that is being received


@dataclass(slots=True)
class Machine:
    """The parts of a host that the restored process uses."""

    me: NodeId
    clock: Clock
    network: Network
    storage: Storage
    now: Callable[[], float]
    true: Callable[[float], float]


class RestoredNode:
    """A node that continues from a memory snapshot.

    noticed: True once it has detected the restore from the other nodes' pings, and ended.
    over:    called when this happens.
    knowing: returns the nodes that have received newer data from it.
    """

    def __init__(
        self, node: Node, machine: Machine, over: Callable[[], None], knowing: Callable[[], Set[NodeId]]
    ) -> None:
        self._node = node
        self._knowing = knowing
        self._machine = machine
        self._over = over
        self._stopped = False
        self._due: float | None = None
        self._inbox: list[tuple[LinkId, Address, bytes]] = []
        self._no_longer = (
            machine.now() + node.votequorum._lease.length + SLIVER
        )  # the end of a verdict from before the snapshot
        self.noticed = False
        node.handle_timeout(machine.now())
        self._after()

    def stop(self) -> None:
        """Stop the node."""
        self._stopped = True

    def inject(self, link: LinkId, address: Address, data: bytes) -> None:
        if not self._inbox:
            self._machine.clock.after(100e-6, self._read)
        self._inbox.append((link, address, data))

    def disk_answered(self, receipt: int, error: str | None) -> None:
        if not self._stopped:
            self._node.on_disk_answers([(receipt, error)], self._machine.now())
            self._after()

    def file_written(self, file: Persist) -> None:
        if not self._stopped and file.receipt:
            self._node.on_file_written(file.receipt, self._machine.now())
            self._after()

    def _read(self) -> None:
        batch, self._inbox = self._inbox, []
        if not self._stopped:
            self._node.receive(batch, self._machine.now())
            self._after()

    def _timer(self, due: float) -> None:
        if due != self._due or self._stopped:
            return
        self._due = None
        self._node.handle_timeout(self._machine.now())
        self._after()

    def _after(self) -> None:
        machine, node = self._machine, self._node
        now = machine.now()
        while True:
            while (out := node.poll_transmit(now)) is not None:
                for data in out.datagrams:
                    machine.network.send(machine.me, out.link, out.address, data)
            event = node.next_event()
            if event is None:
                break
            if isinstance(event, SnapshotRestored):
                self.noticed = self._stopped = True
                self._over()
                return
            self._on_event(event)
        if (
            now > self._no_longer
            and node.quorate(now)
            and not node.votequorum._lease.is_unlimited
            and not self._is_quorate_now()
        ):
            text = f"node {machine.me}, restored with its memory, is quorate for longer than its old lease"
            raise Violation(machine.clock.now, "Q4", text)
        deadline = node.next_timeout()
        if deadline is not None:
            due = max(machine.true(deadline), machine.clock.now)
            if self._due is None or due < self._due:
                self._due = due
                machine.clock.at(due, self._timer, due)

    def _is_quorate_now(self) -> bool:
        """Return True if the restored node is quorate with the votes of nodes that have no newer data from it."""
        view, ring = self._node.votequorum.status(), self._node.endpoint.srp.ring_id
        around = view.votes.keys() - self._knowing()
        return view.verdict.ring_id == ring and sum(view.votes[node] for node in around) >= view.verdict.quorum

    def _on_event(self, event: object) -> None:
        """Handle requests to the disk. The node runs too briefly for anything but store, ring and verdict to matter."""
        storage = self._machine.storage
        match event:
            case AppendLog() | ReplaceStore() | TruncateTail() | Checkpoint() | MarkCommit():
                storage.request(event)
            case Persist():
                storage.persist(event)
            case SaveState():
                storage.persist(quorum_file(event))


def knows_more(other: Node, node: Node) -> bool:
    """Return True if `other` has received newer data from `node` than `node` remembers, by the numbers of its pings."""
    for (peer, link), path in other.endpoint.links._paths.items():
        here = node.endpoint.links._paths.get((other.me, link)) if peer == node.me else None
        theirs = path.restore_detector
        if (
            here is not None
            and theirs._their_tag == here.restore_detector._tag
            and theirs._their_top > here.restore_detector.highest_sent
        ):
            return True
    return False


def remove_taps(node: Node) -> None:
    """Remove the checkers' taps from a copied node, because they lead to the original."""
    for part in (node.endpoint, node.endpoint.srp, node.votequorum):
        for name, value in list(vars(part).items()):
            if isinstance(value, FunctionType) and hasattr(type(part), name):
                delattr(part, name)

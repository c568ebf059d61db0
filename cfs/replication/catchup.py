"""Transfers the leader's state to members that lack it. Each leader election creates a new CatchUp.

A member whose log differs from the leader's requests a transfer with a NEED message. The leader normally sends the
transfer. If the leader has fallen behind, the ready member with the lowest id sends it instead. The sender serves one
member at a time, with a START message and a stream of CHUNK messages.

The receiver buffers the records logged after START, and appends them after the last CHUNK. Long-running work (searching
or building a tree, appending many records) is done incrementally (cfs/turns.py). See docs/internals/store-protocol.md,
"Transfer".
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

from cfs import turns
from cfs.log.records import EpochKind, EpochRecord, Lineage, RecordKind
from cfs.replication import messages as wire
from cfs.replication.local_store import LocalStore
from cfs.replication.primary import Primary
from cfs.replication.transfer_receive import KeptRecords, ReceivedTransfer, TransferReceiver
from cfs.replication.transfer_send import TransferSender, differing_buckets
from cfs.turns import Turns
from transport.core import Log as Logger
from transport.errors import WireError
from transport.ids import NO_RING, NodeId

MAX_REQUESTS = 16  # transfers requested without a delay after each leader choice
RETRY_DELAY = 30.0  # seconds between further requests; the cause, such as a full disk, may have been fixed by then


class CatchUp:
    """Receives and sends state transfers on this node.

    caught_up: True if this node's log equals the leader's at the current position in the total order.
    complete:  True if the transfer has been applied, and only the records in `kept` remain to be appended.
    kept:      a buffer for the records logged since the START message. None before START and after catching up.
    requests:  the number of transfers requested since the leader was chosen.
    retry_at:  the time of the next request, if this node must wait; otherwise None.
    """

    def __init__(
        self, me: NodeId, primary: Primary, store: LocalStore, send: Callable[[wire.Message], None], logger: Logger
    ) -> None:
        self.me = me
        self.caught_up = False
        self.complete = False
        self.requests = 0
        self.retry_at: float | None = None
        self._next_request_at = 0.0
        self.kept: KeptRecords | None = None
        self._primary = primary
        self._store = store
        self._send = send
        self._logger = logger
        self._requested = False
        self._need: wire.Need | None = None
        self._receiver: TransferReceiver | None = None
        self._sender: TransferSender | None = None
        self._starting = False
        self._work: Turns[None] | None = None  # incremental work in progress
        self._now = 0.0

    @property
    def received_bytes(self) -> int | None:
        """Bytes received so far in the current transfer; None if no transfer is in progress."""
        return None if self._receiver is None else self._receiver.bytes

    @property
    def excluded(self) -> bool:
        """True if this node's store is lost and must not be resynced until a data majority is present.

        Without a data majority, the resynced store might lack writes that this node once had. Later leader elections
        would still trust that store.
        """
        choice = self._primary.choice
        return choice is not None and choice.kind is EpochKind.NARROW and self.me in choice.lost

    # --- receiver ------------------------------------------------------------------------------------------------

    def request_transfer(self, now: float) -> None:
        """Request a transfer of the leader's state. At the cluster's first start, create an empty store instead.

        Do nothing while this node's disk is unavailable.
        """
        primary, store = self._primary, self._store
        choice = primary.choice
        if (
            choice is None
            or choice.leader is None
            or self.caught_up
            or self._requested
            or store.durability.is_unavailable(now)
        ):
            return
        if store.replacing or self.excluded:
            return
        if self.requests >= MAX_REQUESTS and now < self._next_request_at:
            self.retry_at = self._next_request_at
            return
        self.retry_at, self._next_request_at = None, now + RETRY_DELAY
        self._requested = True
        self.requests += 1
        if choice.first_start and not primary.opened:  # an open primary has records, which must be transferred
            first = EpochRecord(
                ring_id=primary.ring,
                parent=NO_RING,
                first_index=0,
                voter_set=choice.voter_set.version,
                kind=choice.kind,
                era=0,
                holders=(),
            )
            self.kept = KeptRecords()
            store.create_first(Lineage((first,), choice.voter_set), now)
            return
        sums = b"".join(store.state.bucket_sums())
        log = store.log
        self._need = wire.Need(
            primary.attempt, log.end, store.state.index, store.needs_full_transfer, log.recent_epochs(), sums
        )
        self._send(self._need)

    def keep_record(self, kind: RecordKind, body: bytes) -> None:
        """Buffer a record that was logged while this node is catching up. Restart the transfer on overflow."""
        if self.kept is not None and not self.kept.keep(kind, body):
            self._logger.warning("store: too many writes while catching up: starting over")
            self.restart()

    def restart(self) -> None:
        """Drop the failed transfer, so that a new one is requested."""
        self._receiver, self.kept, self._need, self._work = None, None, None, None
        self._requested = self.complete = False

    def take_kept(self) -> list[tuple[RecordKind, bytes]]:
        """Remove and return the next batch of buffered records. Once none are left, this node has caught up."""
        kept = self.kept.take_records(turns.ENTRIES) if self.kept is not None else []
        if self.kept is None or not self.kept.records:
            self.caught_up = True
            self.complete = False
            self._receiver, self.kept, self._need = None, None, None
        return kept

    def on_fell_behind(self) -> None:
        self.caught_up, self._requested = False, False

    # --- turns ---------------------------------------------------------------------------------------------------

    @property
    def busy(self) -> bool:
        """True if there is incremental work to do."""
        return self._work is not None or self.complete or (self._sender is not None and self._sender.paused)

    @property
    def sending(self) -> bool:
        """True while this node sends a transfer."""
        return self._sender is not None

    def run_turn(self, now: float) -> None:
        """Run one turn of the incremental work (cfs/turns.py)."""
        self._now = now
        if self._sender is not None:
            self._sender.resume()
        if self._work is not None:
            next(self._work, None)

    def _answer_have(self, receiver: TransferReceiver) -> Turns[None]:
        have = yield from receiver.make_have()
        self._work = None
        self._send(have)

    def _apply_transfer(self, sender: NodeId, received: ReceivedTransfer, fork: int) -> Turns[None]:
        try:
            if received.image is None:
                yield from self._store.apply_records(fork, received)
                self.complete = True
            else:
                request_replacement = yield from self._store.build_replacement(received, fork)
                request_replacement(self._now)
            self._work = None
        except (WireError, ValueError) as error:
            self._reject_transfer(sender, error)

    def _reject_transfer(self, sender: NodeId, error: Exception) -> None:
        self._logger.error(f"store: transfer from node {sender} failed: {error}")
        self._store.needs_full_transfer = True
        self.restart()

    def _start_work(self, work: Turns[None], now: float) -> None:
        self._work = work
        self.run_turn(now)  # one turn is usually enough

    def on_chunk(self, sender: NodeId, chunk: wire.Chunk, now: float) -> bool:
        """Handle a chunk of a transfer.

        Return True if the transfer has been applied, and only the records buffered in `kept` remain to be appended.
        """
        primary, receiver = self._primary, self._receiver
        if chunk.number != primary.transfer_number or sender != primary.source:
            return False
        if self._sender is not None and sender == self.me:
            self._sender.on_delivered()
            if chunk.last:
                self._sender = None
        if chunk.last and primary.target is not None:
            primary.needs.pop(primary.target, None)
        if receiver is None or receiver.start.number != chunk.number or self._work is not None or self.complete:
            return False
        try:
            received = receiver.receive_chunk(chunk)
        except WireError as error:
            self._reject_transfer(sender, error)
            return False
        if received is not None:
            self._start_work(self._apply_transfer(sender, received, receiver.start.after), now)
        return self.complete

    # --- sender --------------------------------------------------------------------------------------------------

    def on_need(self, sender: NodeId, need: wire.Need) -> None:
        primary = self._primary
        if need.attempt != primary.attempt or sender in primary.ready:
            return
        primary.needs[sender] = need
        if self._sender is not None and self._sender.start.target == sender:
            self._sender = None

    def send_transfers(self, quorate: bool, levels: Mapping[NodeId, int], may_open: bool) -> None:
        """Start the next transfer if this node is the source, and send as many chunks as flow control allows.

        levels:   the highest store level that each member supports. A member that does not support the store's current
                  level receives nothing.
        may_open: False if the arbiter's vote is missing. In that case, members with lost stores receive nothing. Their
                  new stores might be outdated, but the next leader election would trust them.
        """
        primary = self._primary
        if self._sender is None and not self._starting and self._can_send(quorate):
            level = self._store.state.limits.level
            for target, need in primary.needs.items():
                if levels.get(target, level) >= level and (may_open or target not in primary.lost):
                    self._starting = True
                    self._send(self._make_start(target, need))
                    break
        while self._sender is not None and (chunk := self._sender.next_chunk()) is not None:
            self._send(chunk)

    def _can_send(self, quorate: bool) -> bool:
        primary = self._primary
        return (
            self.caught_up
            and bool(primary.needs)
            and primary.transfer_source() == self.me
            and (quorate or not primary.narrow)
        )

    def _make_start(self, target: NodeId, need: wire.Need) -> wire.Start:
        """Build the START message for a transfer.

        The transfer contains only log records if that is enough to bring the member up to date. Otherwise, the tree's
        state is sent before the records.
        """
        primary, log = self._primary, self._store.log
        fork = log.last_common_index(need.tail, need.end.index)
        by_log = (
            not need.everything
            and fork is not None
            and fork >= max(need.applied, log.base.index)
            and (fork < need.end.index or log.position_at(fork) == need.end)
        )
        buckets = None if by_log else differing_buckets(self._store.state, need)
        return wire.Start(primary.attempt, primary.transfer_number + 1, target, fork or 0, buckets)

    def on_start(self, sender: NodeId, start: wire.Start, now: float) -> None:
        primary, store = self._primary, self._store
        mine = sender == self.me and self._starting
        if sender == self.me:
            self._starting = False
        need = primary.needs.get(start.target)
        if start.attempt != primary.attempt or start.number != primary.transfer_number + 1 or need is None:
            return
        primary.transfer_number, primary.target, primary.source = start.number, start.target, sender
        self._sender = TransferSender(start, need, store.state, store.log, store.committed) if mine else None
        if start.target == self.me and self._need is not None and not self.caught_up and not self.complete:
            base = store.log.position_at(start.after)
            self._receiver, self.kept = TransferReceiver(start, self._need, store.state, base), KeptRecords()
            self._work = None
            if self._receiver.must_send_have:
                self._start_work(self._answer_have(self._receiver), now)

    def on_have(self, sender: NodeId, message: wire.Have) -> None:
        start = self._sender.start if self._sender is not None else None
        if self._sender is not None and start is not None and (start.number, start.target) == (message.number, sender):
            self._sender.on_have(message)

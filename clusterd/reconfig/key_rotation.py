"""Replaces the cluster key on request and after the removal of a node.

To rotate the key, the initiator creates a new key and sends it to each node over its session. The members agree on the
new key in message order and switch to it. After a while, they retire the old key. If a rotation fails, its initiator
drops the new key at once, and the other nodes drop it when the next rotation is proposed. The generation of a dropped
key is never reused.

After a removal, the key must be replaced if the removed node may hold it. Every member records the removal on disk
(removed_nodes.py) and reports it at each barrier, so that all members of a ring have this information. The
lowest-numbered member creates the new key, and retries until the key is in use. If this member fails, the
lowest-numbered member of the next ring takes over.
"""

from __future__ import annotations

from collections import deque

from clusterd.reconfig.active_config import ActiveConfig, KeysChanged
from clusterd.reconfig.agreement import Agreement, ChangeConcluded, ChangeKind
from clusterd.records.removed_nodes import RemovedNodes
from transport.core import earliest
from transport.errors import Refused
from transport.security.keyring import MAX_GENERATION_JUMP
from transport.security.packet_protection import PacketProtection

DROP_OLD_KEY = 30.0
"""Seconds to wait after a rotation before retiring the old key. A retired key only lets absent nodes fetch the new
key."""
AFTER_REMOVAL = 1.0
"""Seconds to wait after a removal before the first rotation, and between retries. By then, the removed node has left
the ring."""


class KeyRotation:
    """Runs the cluster key rotations on this node.

    Invariant: if an old key is live, its retirement is scheduled. If a rotation is necessary, its start is scheduled.
    """

    def __init__(
        self, active_config: ActiveConfig, security: PacketProtection, agreement: Agreement, removals: RemovedNodes
    ) -> None:
        self._active_config = active_config
        self._security = security
        self._agreement = agreement
        self._removals = removals
        self._reported = 0  # the newest key that a removed node may hold, as reported by other members
        self._drop_at: float | None = None
        self._try_at: float | None = None
        self._pending: tuple[bytes, bytes] | None = None  # change id and the key's name
        self.events: deque[KeysChanged] = deque()
        self.retire_after = DROP_OLD_KEY

    def start(self, now: float) -> bytes:
        """Create a new cluster key, propose it to the members, and return the id of the change.

        A ChangeConcluded event later reports the outcome. Raises Refused if a rotation cannot start now.
        """
        self._agreement.require_idle()  # check this first, because adding the key sends it to all nodes
        self._agreement.require_newest()
        generation, secret = self._active_config.make_key(self.outside)
        self._security.add_cluster_key(generation, secret, now)
        name = self._active_config.key_name_of(generation)
        change_id = self._agreement.propose(ChangeKind.KEY, name)
        self._pending = change_id, name
        self._report(f"cluster key generation {generation} created", step=True)
        return change_id

    def on_concluded(self, event: ChangeConcluded) -> None:
        """Handle the outcome of a change that this node has proposed."""
        if self._pending is None or event.change_id != self._pending[0]:
            return
        name, self._pending = self._pending[1], None
        if event.reasons:
            self._active_config.drop_key(name)  # the others drop it when the next rotation is proposed
            self._report(f"cluster key generation {int.from_bytes(name[:8], 'big')} dropped: {event.reasons[0]}")

    def apply(self, body: bytes, initiator: str, now: float) -> None:
        """Switch to the cluster key that all members have agreed on. `body` is the key's name.

        Raises BadArgument if the name is too short, and Refused if this node does not have the key.
        """
        generation = self._active_config.agreed_generation(body)
        self._security.use_cluster_key(generation, now)
        self.schedule(now)
        self._report(f"cluster key generation {generation} in use, created by {initiator}")

    def schedule(self, now: float) -> None:
        """Schedule the retirement of old keys, and schedule a rotation if a removed node may hold the current key.

        Call this after every change to the keys or the removal records.
        """
        if self._drop_at is None and self._active_config.old_keys:
            self._drop_at = now + self.retire_after
        if self._try_at is None and self.is_due:
            self._try_at = now + AFTER_REMOVAL

    def on_key_outside(self, generation: int, now: float) -> None:
        """Handle a report that a removed node may hold the cluster key of this generation.

        Ignore the report if the generation is more than MAX_GENERATION_JUMP ahead of the current one.
        """
        if generation > self._security.current_key.generation + MAX_GENERATION_JUMP:
            return
        self._reported = max(self._reported, generation)
        self.schedule(now)

    @property
    def outside(self) -> int:
        """The newest key generation that a removed node may hold, as far as this node knows; 0 for none."""
        return max(self._removals.generation, self._reported)

    @property
    def is_due(self) -> bool:
        """True if a removed node may hold the current key."""
        return self.outside >= self._security.current_key.generation

    def next_event(self) -> KeysChanged | None:
        return self.events.popleft() if self.events else None

    def next_timeout(self) -> float | None:
        return earliest(self._drop_at, self._try_at)

    def handle_timeout(self, now: float, ours: bool) -> None:
        """Retire old cluster keys, and start a rotation if a removed node may hold the current key.

        ours: True if this node may start a rotation. This requires that it is the lowest-numbered member, that it has
              quorum, and that all members are in the nodelist.
        """
        if self._drop_at is not None and now >= self._drop_at:
            self._drop_at = None
            for generation in self._active_config.retire_old_keys():
                self._report(f"cluster key generation {generation} retired", step=True)
        if self._try_at is not None and now >= self._try_at:
            self._try_at = now + AFTER_REMOVAL if self.is_due else None
            if self.is_due and ours and self._pending is None and not self._active_config.old_keys:
                try:
                    self.start(now)
                except Refused:
                    return  # another change is in progress: retry later

    def _report(self, message: str, step: bool = False) -> None:
        self.events.append(KeysChanged(message, step))

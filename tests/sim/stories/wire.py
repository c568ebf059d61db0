"""Records the messages between the nodes of a story by content, and drops those that the story selects.

A ring datagram is inspected at the receiver after decryption and reassembly, just before the ring handles it. A message
dropped here is equivalent to one lost by the network, and the product stays unchanged. Multicasts are dropped per
receiver. A retransmission is another message, which passes unless the rule matches it too.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field

from clusterd.node.node import Node
from tests.sim.clock import Clock
from transport.events import PeerMessage
from transport.ids import NodeId
from transport.totem.messages import COMMIT, ENCAPSULATED, JOIN, MCAST, TOKEN, WANT, Token, mcast_head, mcast_sender

KINDS = {TOKEN: "token", MCAST: "multicast", JOIN: "join", COMMIT: "commit", WANT: "want"}
PROGRESS, RECOVERY, LAME_DUCK = "progress", "recovery", "lame duck"
_HOP = slice(16, 20)  # hop count of a commit token


@dataclass(frozen=True, slots=True)
class Message:
    """A ring message at one receiver.

    kind:   token, commit, join, want, multicast, recovery (a multicast with a message of an old ring), progress, or
            lame duck.
    number: seq of a multicast, token_seq of a token, hop count of a commit token, kind of a lame-duck message, or 0.
    sender: the node that sent the datagram.
    author: the node that numbered the message. It differs from `sender` in a retransmission.
    """

    kind: str
    sender: NodeId
    receiver: NodeId
    author: NodeId
    number: int

    def __str__(self) -> str:
        again = f" (of {self.author})" if self.author != self.sender else ""
        return f"{self.kind} {self.number or ''} from {self.sender}{again} to {self.receiver}".replace("  ", " ")


@dataclass(slots=True)
class DropRule:
    """Drops messages for which `matches` returns True.

    left:    number of messages still to drop, None for no limit.
    dropped: the dropped messages.
    """

    matches: Callable[[Message], bool]
    left: int | None
    dropped: list[Message] = field(default_factory=list)


class Wire:
    """The filters between the nodes and their rings.

    filters: called with every message before the rules are applied; a filter that returns False drops it.
    """

    def __init__(self, clock: Clock, log: Callable[[str], None]) -> None:
        self._clock = clock
        self._log = log
        self.rules: list[DropRule] = []
        self.filters: list[Callable[[Message], bool]] = []

    def drop(self, matches: Callable[[Message], bool], times: int | None = 1) -> DropRule:
        """Drop the next `times` messages that match."""
        rule = DropRule(matches, times)
        self.rules.append(rule)
        return rule

    def clear(self) -> None:
        """Stop dropping messages."""
        self.rules.clear()
        self.filters.clear()

    def intercept(self, node: NodeId, running: Node) -> None:
        """Inspect all ring messages of a process that has just started."""
        srp = running.endpoint.srp
        receive, progress = srp.receive, srp.receive_progress
        receive_lame_duck = running.parts.lame_duck.on_peer_message

        def on_frame(sender: NodeId, frame: bytes, now: float) -> None:
            if self._passes(describe_frame(sender, node, frame)):
                receive(sender, frame, now)

        def on_progress(sender: NodeId, payload: bytes, now: float) -> None:
            if self._passes(Message(PROGRESS, sender, node, sender, 0)):
                progress(sender, payload, now)

        def on_lame_duck(message: PeerMessage, now: float) -> None:
            if self._passes(Message(LAME_DUCK, message.sender, node, message.sender, message.payload[2])):
                receive_lame_duck(message, now)

        # The product needs no hook for this, so the simulator replaces the methods.
        setattr(srp, "receive", on_frame)  # noqa: B010
        setattr(srp, "receive_progress", on_progress)  # noqa: B010
        setattr(running.parts.lame_duck, "on_peer_message", on_lame_duck)  # noqa: B010

    def _passes(self, message: Message) -> bool:
        for passes in self.filters:
            if not passes(message):
                self._log(f"lost: {message}")
                return False
        for rule in self.rules:
            if rule.left != 0 and rule.matches(message):
                rule.dropped.append(message)
                if rule.left is not None:
                    rule.left -= 1
                self._log(f"lost: {message}")
                return False
        return True


def describe_frame(sender: NodeId, receiver: NodeId, frame: bytes) -> Message:
    """Return the description of an authentic frame from one of our nodes."""
    kind = KINDS[frame[0]]
    author, number = sender, 0
    if kind == "multicast":
        flags, _, _, number = mcast_head(frame)
        author = mcast_sender(frame)
        kind = RECOVERY if flags & ENCAPSULATED else kind
    elif kind == "token":
        number = Token.decode(frame).token_seq
    elif kind == "commit":
        number = int.from_bytes(frame[_HOP], "big")
    return Message(kind, sender, receiver, author, number)

"""Passes the commit token around the new ring.

In the first round, each member adds the state of its old ring. From then on, the member accepts the old ring's messages
only through recovery. In the second round, each member reads all entries and starts recovery. The commit token is
resent until there is evidence that the successor has received it.
"""

from __future__ import annotations

from transport.ids import NodeId, RingId
from transport.totem.context import RingContext
from transport.totem.joins import CommitToken, Entry
from transport.totem.route import choose_route
from transport.totem.stats import Send
from transport.totem.views import Views


class Commit:
    """The commit phase: this node has added its entry to the commit token, but other entries are still missing."""

    __slots__ = (
        "_ctx",
        "frame",
        "incarnations",
        "lost_at",
        "members",
        "own",
        "resend_at",
        "ring_id",
        "route",
        "successor",
        "token",
    )

    def __init__(self, ctx: RingContext, token: CommitToken, own: Entry, now: float) -> None:
        self._ctx = ctx
        self.token = token
        self.ring_id: RingId = token.ring_id
        self.members = token.members
        self.incarnations = {entry.node: entry.incarnation for entry in token.entries}
        self.route = token.route
        self.successor = self.route[(self.route.index(ctx.me) + 1) % len(self.route)]
        token.entries[self.members.index(ctx.me)] = self.own = own
        self.frame = b""
        self.lost_at = now + ctx.config.token
        self.resend_at = now

    def forward(self, now: float) -> None:
        """Pass the commit token to the next member of the new ring."""
        self.token.hop += 1
        self.frame = self.token.encode()
        self.resend_at = now + self._ctx.config.token_retransmit
        self.lost_at = now + self._ctx.config.token
        self._ctx.out.append(Send((self.successor,), self.frame, "commit"))

    def resend(self, now: float) -> None:
        self._ctx.out.append(Send((self.successor,), self.frame, "commit", redundant=True))
        self.resend_at = now + self._ctx.config.token_retransmit

    def is_second_round(self, token: CommitToken) -> bool:
        """Return True if `token` is this phase's commit token on its second rotation, with all entries filled in."""
        me = self._ctx.me
        return (
            token.ring_id == self.ring_id
            and token.route == self.route
            and token.hop == self.route.index(me) + len(self.route)
            and all(entry.filled for entry in token.entries)
            and token.entries[self.members.index(me)] == self.own
        )


def issue_commit_token(ctx: RingContext, views: Views, clique: tuple[NodeId, ...], seq: int) -> CommitToken:
    """Return a commit token for a new ring with the members in `clique`, listing each one's expected incarnation."""
    entries = []
    for node in clique:
        offer = views.offers.get(node)
        entries.append(Entry(node, views.incarnation(node), offer.stamp if offer is not None else 0))
    ctx.stats.commits += 1
    route = choose_route(clique, ctx.sites)
    return CommitToken(RingId(seq, ctx.me, ctx.incarnation), 0, entries, () if route == clique else route)


def matches_offer(token: CommitToken, me: NodeId, clique: tuple[NodeId, ...], views: Views) -> bool:
    """Return True if a commit token on its first rotation describes the ring that this node has proposed.

    Both the members and their incarnations must match.
    """
    return (
        token.members == clique
        and token.hop == token.route.index(me)
        and all(views.incarnation(entry.node) == entry.incarnation for entry in token.entries)
    )

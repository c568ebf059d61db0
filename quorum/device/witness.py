"""Decides whether a ring may have the arbiter's vote, based on its members' stores (rules W1 to W4).

Whenever nodes may write without a majority of the store's votes, the arbiter records which nodes have the newest
writes (the *holders*). If a partition without these nodes got the vote, its store could lose acknowledged writes.

Only *good* stores count, that is, complete and intact ones.

W2  Good stores have more than half of the store's votes: vote.
W3  Good stores have less than half: no vote.
W4  Exactly half: vote only if a member is *able*, that is, certain to have all acknowledged writes. Such a member is a
    holder in the record, or has proven an epoch that is not older than the record. The new record names the able
    members. It must be on disk before the vote is sent.

The record is never moved back to an older ring. A report of such a ring was delayed, or comes from a node that does not
yet know that the others have left the ring. Rings without a common node cannot be compared.
"""

from __future__ import annotations

from typing import NamedTuple

from transport.witness import Reason, RecoveryClaim, Stores, StoreStanding, WitnessRecord


class Judgment(NamedTuple):
    """The decision on whether a ring gets the vote.

    record: must be on disk before the vote is sent. It is unchanged if the ring gets no vote.
    """

    vote: bool
    reason: Reason
    record: WitnessRecord | None


def judge(record: WitnessRecord | None, stores: Stores) -> Judgment:
    """Decide whether the ring of `stores` may have the vote. `record` is None if the arbiter has none for this data."""
    good = [each for each in stores.nodes if each.good and each.votes]
    votes = sum(each.votes for each in good)
    if not good or 2 * votes < stores.total:
        return Judgment(False, Reason.TOO_FEW, record)
    era = max(each.era for each in good)
    if 2 * votes > stores.total:
        return Judgment(True, Reason.VOTED, _after_majority(record, era, stores))
    if record is None:
        return Judgment(False, Reason.NO_RECORD, record)
    able = tuple(each.node for each in good if _is_able(each, record))
    if not able:
        return Judgment(False, Reason.NO_HOLDER, record)
    if stores.ring < record.ring:
        return Judgment(False, Reason.NOT_CHOSEN, record)
    return Judgment(True, Reason.VOTED, WitnessRecord(max(era, record.era), stores.ring, able))


def confirm(record: WitnessRecord | None, recovery: RecoveryClaim) -> WitnessRecord | None:
    """Return the record to store for an operator's recovery, or None if the recovery is outdated."""
    new = recovery.record
    return new if record is None or new.era > record.era or new == record else None


def _after_majority(record: WitnessRecord | None, era: int, stores: Stores) -> WitnessRecord:
    """Return the record to store after voting for a ring that has a majority of the store's votes.

    The record changes only if there is none yet, or if its era differs from `era`. The eras differ if a recorded
    recovery was never carried out, or if a recovery took place without the arbiter.
    """
    if record is not None and era > record.era:
        return WitnessRecord(era, max(each.ring for each in stores.nodes if each.good and each.era == era))
    if record is not None and (record.era == era or _may_be_older(stores, record)):
        return record
    return WitnessRecord(era, stores.ring)


def _may_be_older(stores: Stores, record: WitnessRecord) -> bool:
    """Return True if these members may have been together before the record's ring formed."""
    common = not record.holders or any(each.node in record.holders for each in stores.nodes)
    return common and stores.ring < record.ring


def _is_able(store: StoreStanding, record: WitnessRecord) -> bool:
    """Return True if the member surely has all writes that were acknowledged since the record."""
    if store.node in record.holders and store.era >= record.era:
        return True
    return (store.era, store.ring) >= (record.era, record.ring)

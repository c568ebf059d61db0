"""Decides whether a ring may have the arbiter's vote, based on its members' stores (rules W1 to W4).

Whenever nodes may write without a majority of the store's votes, the arbiter records which nodes have the newest
writes (the *holders*). If a partition without these nodes got the vote, its store could lose acknowledged writes.

Only *good* stores count, that is, complete and intact ones. Their share of the store's votes determines the result:

W2  More than half: the ring gets the vote.
W3  Less than half: the ring does not get the vote.
W4  Exactly half: the ring gets the vote only if one of its members is *able*, that is, certain to have all acknowledged
    writes. Such a member is a recorded holder, or has an epoch on disk that is at least as new as the record. The new
    record lists the able members, and must be on disk before the vote is sent.

The record is never replaced by one for an older ring. A report of an older ring either was delayed, or comes from a
node that has not yet noticed that the others have left. Two rings that share no node cannot be compared by age.
"""

from __future__ import annotations

from typing import NamedTuple

from transport.witness import Reason, RecoveryClaim, Stores, StoreStanding, WitnessRecord


class Judgment(NamedTuple):
    """The decision on whether a ring gets the arbiter's vote.

    record: the record that must be on disk before the vote is sent. If the vote is refused, this is the old record.
    """

    vote: bool
    reason: Reason
    record: WitnessRecord | None


def judge(record: WitnessRecord | None, stores: Stores) -> Judgment:
    """Decide whether the ring described by `stores` may have the arbiter's vote.

    record: the arbiter's record for this store's history, or None if it has none.
    """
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

    Each forced recovery starts a new era of the store. An existing record is replaced only if its era differs from
    `era`. The two differ if a recorded recovery was never carried out, or if a recovery took place without the arbiter.
    """
    if record is not None and era > record.era:
        return WitnessRecord(era, max(each.ring for each in stores.nodes if each.good and each.era == era))
    if record is not None and (record.era == era or _may_be_older(stores, record)):
        return record
    return WitnessRecord(era, stores.ring)


def _may_be_older(stores: Stores, record: WitnessRecord) -> bool:
    """Return True if the ring described by `stores` may be older than the ring in `record`."""
    common = not record.holders or any(each.node in record.holders for each in stores.nodes)
    return common and stores.ring < record.ring


def _is_able(store: StoreStanding, record: WitnessRecord) -> bool:
    """Return True if the member is certain to have every write acknowledged since `record` was stored."""
    if store.node in record.holders and store.era >= record.era:
        return True
    return (store.era, store.ring) >= (record.era, record.ring)

"""Tests that a path whose trains of datagrams are lost sends them one by one, and later tries trains again."""

from __future__ import annotations

import itertools

import pytest

from tests.transport.link.net import Net, up_net
from transport.ids import LinkId, NodeId
from transport.link.events import ReachabilityChange
from transport.link.links import OVERHEAD_SESSION
from transport.link.reasons import SINGLE
from transport.link.trains import MAX_BYTES, MAX_PER_MINUTE, RETRY_INTERVAL, MergeCheck, split_trains, train_length


def report_loss(net: Net, sent: int = 3, lost: int = 3, size: int = 65_000) -> None:
    """Let node 1 resend a message, because `lost` of `sent` bursts did not arrive at any peer."""
    links = net.links[1]
    resent = links.resent_total() + 1
    links.resent_total = lambda: resent
    bursts = links.bursts
    bursts.losses, bursts.size = bursts.losses + lost, size
    for peer in range(2, len(net.links) + 1):
        bursts.sent[peer] = bursts.sent.get(peer, 0) + sent
        bursts.lost[peer] = bursts.lost.get(peer, 0) + lost


def trains_sent(net: Net, since: float) -> int:
    return sum(1 for when, node, send in net.log if node == 1 and send.train and when >= since)


def test_trains_are_runs_of_equal_size_with_a_shorter_last() -> None:
    """A train has at most 64 datagrams of equal size, fits into one IP packet, and may end with a shorter datagram."""
    batch = [bytes(n) for n in (100, 100, 50, 100, 200, 200, 10, 20)]
    assert [[len(d) for d in run] for run in split_trains(batch)] == [[100, 100, 50], [100], [200, 200, 10], [20]]
    assert [len(run) for run in split_trains([bytes(10)] * 200)] == [64, 64, 64, 8]
    assert [len(run) for run in split_trains([bytes(9000)] * 20)] == [7, 7, 6]
    assert train_length(99_999, 1472) * 1472 <= MAX_BYTES and train_length(99_999, 10) == 64


def lose_most(check: MergeCheck, now: float) -> bool:
    """Report two seconds in which every message must be requested again. Return True if merging was turned off."""
    counts = itertools.count(check.requested + 1)
    return any(check.update(count, count, now + turn / 10) for turn, count in zip(range(20), counts, strict=False))


def test_received_datagrams_are_not_merged_while_most_messages_are_lost() -> None:
    """If this node must request most messages again, its own packet filter may drop what the kernel merges."""
    check = MergeCheck()
    changes = [at / 10 for at in range(30) if check.update(at + 1, at + 1, at / 10)]
    assert changes == [1.0] and not check.merging
    assert not check.update(99, 99, 1.0 + RETRY_INTERVAL - 0.1)
    assert check.update(99, 99, 1.0 + RETRY_INTERVAL) and check.merging


def test_single_losses_keep_the_merging() -> None:
    """One lost message every second is no sign of a packet filter."""
    check = MergeCheck()
    assert not any(check.update(at // 10, at // 10, at / 10) for at in range(600))


def test_continuous_losses_of_a_few_messages_keep_the_merging() -> None:
    """On a busy ring with random loss, this node requests messages all the time, but receives most of them at once."""
    check = MergeCheck()
    assert not any(check.update(3 * at, 30 * at, at / 10) for at in range(600))


def test_merging_pauses_longer_each_time_until_it_has_worked_for_long() -> None:
    """Each relapse doubles the pause, up to an hour. After an hour without trouble, the next one is short again."""
    check = MergeCheck()
    now, pauses = 0.0, []
    for quiet in (0.0, 10.0, 10.0, 3700.0):
        now += quiet
        assert lose_most(check, now)
        now, since = now + 2.0, now + 1.0
        while not check.update(check.requested, check.requested, now):
            now += 1.0
        pauses.append(round((now - since) / RETRY_INTERVAL))
    assert pauses == [1, 2, 4, 1]


def test_trains_are_not_checked_while_nothing_is_lost() -> None:
    """A healthy path sends no probe train."""
    net = up_net()
    net.run(2 * RETRY_INTERVAL)
    assert trains_sent(net, 0.0) == 0 and net.links[1].carries_trains(2, 0)


def test_a_path_that_drops_trains_sends_datagrams_one_by_one() -> None:
    """After three lost probe trains, within half a second, datagrams are sent one by one, and `links` says so."""
    net = up_net()
    net.longest_train = 1400
    net.run(2.0)
    report_loss(net)
    net.run(0.6)
    assert not net.links[1].carries_trains(2, 0)
    row = net.row(1, 2, 0)
    assert (row.state, row.code, row.reason) == ("up", *SINGLE)


@pytest.mark.slow
def test_trains_are_tried_again_once_a_minute() -> None:
    """Trying again costs one probe train a minute. When it arrives, trains are used again."""
    net = up_net()
    net.longest_train = 1400
    report_loss(net)
    net.run(1.0)
    since = net.now
    net.run(3 * RETRY_INTERVAL)
    assert 2 <= trains_sent(net, since) <= 3
    net.longest_train = 65535
    net.run(1.1 * RETRY_INTERVAL)
    assert net.links[1].carries_trains(2, 0) and net.row(1, 2, 0).reason is None


def test_random_losses_cause_no_probe_trains() -> None:
    """A firewall drops every train. A path that loses a few of many bursts is not checked."""
    net = up_net()
    for _ in range(600):
        report_loss(net, sent=30, lost=1)
        net.run(0.1)
    assert trains_sent(net, 0.0) == 0


@pytest.mark.full
def test_a_path_that_loses_most_bursts_but_no_trains_keeps_them() -> None:
    """If a probe train arrives, the losses have another cause. The path is checked less often each time."""
    net = up_net()
    since = net.now
    while net.now < since + 10 * RETRY_INTERVAL:
        report_loss(net)
        net.run(0.1)
    assert net.links[1].carries_trains(2, 0) and trains_sent(net, since) == 4


def test_a_probe_train_is_as_long_as_the_lost_burst() -> None:
    """It needs no more datagrams to find a rule that has dropped the burst."""
    net = up_net(mtu_cap=1500)
    report_loss(net, size=5000)
    net.run(1.0)
    (train,) = [send for _, node, send in net.log if node == 1 and send.train]
    size = (1 + len(train.train)) * (len(train.payload) + OVERHEAD_SESSION)
    assert 5000 <= size < 5000 + 2 * 1472


def test_datagrams_too_long_for_a_train_are_checked_one_by_one() -> None:
    """With the largest `knet_mtu`, as on the loopback interface, a single datagram fills a whole IP packet."""
    net = up_net(mtu_cap=65535)
    net.run(2.0)
    assert net.row(1, 2, 0).mtu == 65535
    report_loss(net)
    net.run(1.0)
    assert net.links[1].carries_trains(2, 0)


@pytest.mark.full
def test_many_paths_that_drop_trains_are_found_with_a_few_probe_trains() -> None:
    """One path is checked at a time. Once it has failed, the others send datagrams one by one until their turn."""
    net = up_net(nodes=8, timing={"ping_interval": 0.3, "ping_timeout": 1.2})  # six minutes of pings take long
    net.longest_train = 1400
    since = net.now
    report_loss(net)
    net.run(1.0)
    assert not any(net.links[1].carries_trains(peer, 0) for peer in range(2, 9))
    net.run(59.0)
    assert trains_sent(net, since) <= MAX_PER_MINUTE
    net.longest_train = 65535
    net.run(5 * RETRY_INTERVAL)
    assert trains_sent(net, since) <= 6 * MAX_PER_MINUTE
    assert all(net.links[1].carries_trains(peer, 0) for peer in range(2, 9))


def test_a_smaller_path_mtu_is_not_taken_for_lost_trains() -> None:
    """If the path MTU has shrunk, the size of the datagrams is reduced, and trains are still used."""
    net = up_net()
    net.run(1.0)
    net.mtu = lambda sender, receiver, link: 1300
    report_loss(net)
    net.run(2.0)
    assert net.row(1, 2, 0).mtu == 1300 and net.links[1].carries_trains(2, 0)


def test_a_path_that_carries_only_small_packets_is_replaced() -> None:
    """If pings get through, but not even packets of the safe size, another link carries the data."""
    net = up_net(links=2)
    net.run(1.0)

    def lost(sender: NodeId, receiver: NodeId, link: LinkId) -> int:
        return 900 if link == 0 else 65535

    net.mtu = lost
    report_loss(net)
    net.run(3.0)
    row = net.row(1, 2, 0)
    assert not row.active and row.reason == "packets of 1200 bytes do not get through"
    for redundant in (False, True):
        assert [link for link, _, _ in net.links[1].route(2, redundant)] == [1]
    net.run(20.0)
    assert not net.row(1, 2, 0).active
    net.mtu = lambda sender, receiver, link: 65535
    net.run(3.0)
    row = net.row(1, 2, 0)
    assert row.active and row.reason is None and row.mtu > 1200


def test_the_last_path_is_used_even_if_it_carries_only_small_packets() -> None:
    """Small messages still get through, and `links` names the reason why others do not."""
    net = Net(links=2)
    net.mtu = lambda sender, receiver, link: 1000
    net.run(10.0)
    row = net.row(1, 2, 0)
    assert row.state == "up" and row.active and row.reason == "packets of 1200 bytes do not get through"
    assert 2 in net.links[1].reachable() and net.links[1].route(2, False)
    assert not net.events_of(1, ReachabilityChange)[1:]


def test_a_failed_path_is_replaced_by_one_that_carries_only_small_packets() -> None:
    """Any path is better than none, without waiting."""
    net = up_net(links=2)
    net.mtu = lambda sender, receiver, link: 900 if link == 1 else 65535
    net.run(70.0)
    net.lost = lambda sender, receiver, link: link == 0
    net.run(0.5)
    assert [link for link, _, _ in net.links[1].route(2, False)] == [1]
    assert not net.events_of(1, ReachabilityChange)[1:]

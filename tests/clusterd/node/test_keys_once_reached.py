"""Sender keys after a node has become reachable again (docs/internals/security-protocol.md, SENDER_KEY)."""

from tests.clusterd.memory import DELAY, MemoryCluster


def test_an_unconfirmed_sender_key_is_sent_again_when_a_path_comes_up() -> None:
    """An unconfirmed sender key is sent again as soon as a path is up, not at the next scheduled retry."""
    memory = MemoryCluster(2)
    memory.run(2.0)
    one, two = memory.hosts[1].node, memory.hosts[2].node
    key = one.endpoint.security._own_keys.current.key_id
    pair = one.endpoint.security._session_table.pairs[2]
    memory.cut = {(1, 2), (2, 1)}
    memory.run(4.0)
    pair.confirmed_keys.clear()
    del two.endpoint.security._peer_keys[key]
    pair.attempts = 4  # as if several attempts had failed
    one.endpoint.security._send_pending(pair, memory.now)
    memory.run_action(1, one.endpoint.request_poll)
    assert not one.endpoint.security.session_messages
    assert pair.retry_at is not None and pair.retry_at - memory.now == 2.0
    memory.cut.clear()
    while 2 not in one.endpoint.links.reachable():
        memory.run(0.01)
    memory.run(4 * DELAY)
    assert key in two.endpoint.security._peer_keys
    assert key in pair.confirmed_keys

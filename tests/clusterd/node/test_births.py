"""Handshake stamps after a restart (docs/internals/security-protocol.md, HANDSHAKE_INIT)."""

from tests.clusterd.memory import MemoryCluster


def test_handshake_stamps_increase_with_every_restart() -> None:
    """The stamps of a restarted node are higher than all earlier ones, because they start at the ring number on its
    disk."""
    memory = MemoryCluster(2)
    memory.run(2.0)
    before = memory.hosts[1].node.endpoint.security._session_table._stamp
    memory.kill(1)
    memory.boot(1, ring_seq=1024)
    after = memory.hosts[1].node.endpoint.security._session_table._stamp
    assert 0 < before < 1 << 32 < after
    assert after >> 32 == 1024

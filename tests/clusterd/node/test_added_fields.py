"""A later version may add kinds of messages, and fields at the end of messages and state files. They are ignored.

Without this rule, a node could not be updated alone: a member that refuses another member's state at the barrier counts
0 votes for it, and a node that goes back to the previous version loses its state files.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest

from cfs.node_status import messages as status
from cfs.replication import messages as store
from clusterd.node import channels
from clusterd.reconfig import member_report
from clusterd.records import key_files, prepared, removed_nodes, trial_record
from clusterd.records.prepared import PreparedChange, PreparedChanges
from clusterd.records.removed_nodes import RemovedNode, RemovedNodes
from clusterd.records.trial_record import TrialRecord, TrialState
from clusterd.state import last_config
from quorum import messages as quorum
from quorum.io import statefile
from tests.clusterd.memory import MemoryCluster
from transport import groups, sync
from transport.codec import Writer
from transport.ids import RingId
from transport.security.keyring import Keyring

RING = RingId(7, 1, 3)
KEY = bytes(range(32))
KEYRING = Keyring(2, KEY)


def encode_promises() -> bytes:
    """Return the file with all fields of this version. A later version must write the optional ones too."""
    promises = PreparedChanges(4, [PreparedChange(bytes(16), 2, 7, (1, 2), b"totem {}")])
    promises.timeouts = replace(promises.timeouts, token=2.0)
    return promises.encode()


def restore_keyring(data: bytes) -> bytes:
    """Return the restored keyring in its file format, which shows all keys."""
    return key_files.encode_keyring(key_files.restore_keyring(KEY, data))[1]


@pytest.mark.parametrize(
    ("decode", "data"),
    [
        pytest.param(sync.decode, sync.encode(RING, {"quorum": b"x"}), id="barrier"),
        pytest.param(quorum.decode, quorum.encode(quorum.NodeInfo(1, 3, quorum.Flag.QUORATE, 0, 1, "d")), id="votes"),
        pytest.param(quorum.decode, quorum.encode(quorum.SetExpected(3)), id="expected votes"),
        pytest.param(groups._decode_state, Writer().u8(1).u32(1).blob(b"g").u32(7).done(), id="groups"),
        pytest.param(
            member_report.decode, member_report.encode(5, True, bytes(32), 1.0, 0, 1, []), id="configuration report"
        ),
        pytest.param(store.decode, store.encode(RING, store.Report()), id="store report"),
        pytest.param(status.decode, status.encode(status.StatusDigests({1: (2, 3)})), id="status digests"),
        pytest.param(statefile.decode, statefile.encode(statefile.SavedState(3, 2)), id="file quorum"),
        pytest.param(last_config.decode, Writer().u8(1).u16(1).blob(b"totem {}").done(), id="file configuration"),
        pytest.param(restore_keyring, key_files.encode_keyring(KEYRING)[1], id="file keyring"),
        pytest.param(
            lambda data: removed_nodes.decode(data).encode(),
            RemovedNodes([RemovedNode(3, KEY, 5, 6, "n1")], forgotten=2).encode(),
            id="file removed",
        ),
        pytest.param(
            lambda data: prepared.decode(data).encode(),
            encode_promises(),
            id="file promises",
        ),
        pytest.param(
            trial_record.decode,
            TrialRecord(KEY, TrialState.AGREED, 5, 60, (1, 2), ((2, 0),), b"totem {}").encode(),
            id="file trial",
        ),
    ],
)
def test_fields_of_a_later_version_are_ignored(decode: Callable[[bytes], Any], data: bytes) -> None:
    """Data with additional fields at its end is read like data without them."""
    assert decode(data + b"a later field") == decode(data)


def test_a_member_with_a_later_barrier_state_keeps_its_vote(monkeypatch: pytest.MonkeyPatch) -> None:
    """Three nodes, one of which sends additional fields at the barrier, become quorate with all votes."""
    memory = MemoryCluster(3)
    for service in [one for one in memory.hosts[3].node.parts.services.values() if one.name]:
        original = service.sync_state
        monkeypatch.setattr(service, "sync_state", lambda original=original: original() + b"a later field")
    memory.run(3.0)
    assert [memory.hosts[node].node.votequorum.status().verdict.total for node in (1, 2, 3)] == [3, 3, 3]


def test_messages_of_a_later_version_are_ignored() -> None:
    """Messages of an unknown kind or version disturb neither quorum nor writes, on any channel but the barrier's."""
    memory = MemoryCluster(3)
    memory.run(3.0)
    for channel in (channels.QUORUM, channels.STORE, channels.GROUPS, channels.CONFIG, channels.STATUS):
        for start in (b"\x01\xc8", b"\x02\x01"):
            memory.hosts[3].node.endpoint.submit(bytes([channel]) + start + bytes(40))
    memory.run_action(3, lambda: memory.hosts[3].node.pump(memory.now))
    memory.run(1.0)
    for host in memory.hosts.values():
        assert host.node.quorate(memory.now)
        assert host.node.replica.status().writable
        assert host.node.configuration.members == (1, 2, 3)

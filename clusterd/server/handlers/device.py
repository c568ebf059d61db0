"""Reports the state of the quorum device to clients of the local socket."""

from __future__ import annotations

from collections.abc import Callable

from clusterd.control.responses.device import ArbiterRecord, QuorumDevice, WitnessInfo
from clusterd.node.node import Node
from quorum.device.client import ClientStatus
from quorum.device.client_events import VoteChanged
from quorum.device.types import ALGORITHM_NAMES
from quorum.messages import Flag
from quorum.reasons import GIVING_WAY
from transport.ids import NodeId
from transport.witness import Reason, WitnessAnswer

_OFF: QuorumDevice = {
    "host": "",
    "address": None,
    "port": 0,
    "algorithm": "",
    "tie_breaker": "",
    "state": "off",
    "votes": 0,
    "casting": False,
    "since": 0.0,
    "reason": "",
    "arbiter": None,
    "witness": None,
    "heartbeat_s": 0.0,
    "round_trip_s": None,
}


def device_status(node: Node, unix_time: Callable[[float], float]) -> QuorumDevice | None:
    """Return the status of the quorum device, or None if no device is configured.

    unix_time: converts a time on the protocol cores' clock to Unix time.
    """
    config = node.active_config.config
    if not config.quorum.device:
        return None
    status = node.votequorum.status()
    shown = _OFF | {"votes": status.device_votes, "casting": status.device_counts}
    options, client = config.device, node.device.client
    if options is not None and client is not None:
        state, vote = client.status(), client.vote
    elif options is not None and (since := node.give_way.away_since) is not None:
        state, vote = ClientStatus("connecting", since, GIVING_WAY), VoteChanged()
    elif options is not None and (since := node.device.removed_since) is not None:
        state, vote = ClientStatus("connecting", since, "this node was removed from the cluster"), VoteChanged()
    else:
        return shown
    return shown | {
        "host": options.host,
        "port": options.port,
        "algorithm": ALGORITHM_NAMES[options.algorithm],
        "tie_breaker": str(options.tie_breaker),
        "state": state.state,
        "since": round(unix_time(state.since), 3),
        "reason": state.reason,
        "arbiter": None if not vote.connected else "clusterd" if vote.witness else "corosync",
        "witness": _witness(vote.answer),
        "heartbeat_s": state.heartbeat,
        "round_trip_s": state.round_trip or None,
    }


def device_column(node: Node) -> dict[NodeId, str]:
    """Return each member's value for corosync-quorumtool's `Qdevice` column; {} if no quorum device is configured."""
    if not node.active_config.config.quorum.device:
        return {}
    return {member: _describe_flags(flags) for member, flags in node.votequorum.status().device_flags.items()}


def _describe_flags(flags: Flag) -> str:
    if not flags & Flag.DEVICE_REGISTERED:
        return "NR"
    pairs = ((Flag.DEVICE_ALIVE, "A"), (Flag.DEVICE_CAST, "V"), (Flag.MASTER_WINS, "MW"))
    return ",".join(word if flags & flag else f"N{word}" for flag, word in pairs)


def _witness(answer: WitnessAnswer | None) -> WitnessInfo | None:
    if answer is None:
        return None
    reason = None if answer.reason == Reason.VOTED else answer.reason.name.lower()
    record: ArbiterRecord = {"origin": str(answer.origin), "era": answer.record.era, "ring": str(answer.record.ring)}
    return {
        "holders": list(answer.record.holders),
        "reason": reason,
        "wait_s": answer.wait,
        "can_write": answer.can_write,
        "has_record": answer.has_record,
        "record": record if answer.has_record else None,
    }

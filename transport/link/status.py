"""Describes a path for status output."""

from __future__ import annotations

from dataclasses import dataclass

from transport.ids import LinkId, NodeId
from transport.link.events import Address, format_address
from transport.link.path import Path
from transport.link.reasons import LOSSY, SINGLE, SLOW, PathCode, PathReason


@dataclass(frozen=True, slots=True)
class PathRow:
    """The status of a path, as shown by `clusterctl link list`.

    local, remote: "IP:PORT", or "[IP]:PORT" for IPv6; local is None if this node has no address on the link.
    state:         up, down or disabled.
    active:        True if the path currently carries data.
    latency_s:     the smoothed round-trip time; None before the first pong.
    latency_p99_s: the 99th percentile of the last 100 round trips; None before the first pong.
    loss:          the loss rate (0..1) of the last 100 pings.
    mtu:           the path MTU, as an IP packet size.
    since:         when the path entered this state, on the caller's clock.
    reason:        why the path is down, disabled or impaired; None if it is healthy.
    code:          the machine-readable form of `reason`.
    """

    peer: NodeId
    name: str
    link: LinkId
    local: str | None
    remote: str
    state: str
    active: bool
    priority: int
    latency_s: float | None
    latency_p99_s: float | None
    jitter_s: float | None
    loss: float
    mtu: int
    since: float
    reason: str | None
    tx_packets: int
    rx_packets: int
    tx_bytes: int
    rx_bytes: int
    code: PathCode | None = None


def make_row(peer: NodeId, path: Path, local: Address | None, active: bool) -> PathRow:
    """Return the current state of a path.

    peer:  the node at the other end.
    local: this node's address on the link, or None.
    """
    quality, reason = path.quality, _reason(path)
    return PathRow(
        peer=peer,
        name=path.name,
        link=path.link,
        local=format_address(local) if local is not None else None,
        remote=format_address(path.address),
        state="disabled" if path.disabled is not None else "up" if path.up else "down",
        active=active,
        priority=path.timing.priority,
        latency_s=quality.latency,
        latency_p99_s=quality.p99,
        jitter_s=quality.jitter,
        loss=quality.loss,
        mtu=path.mtu.size,
        since=path.since,
        reason=reason.text if reason else None,
        code=reason.code if reason else None,
        tx_packets=path.tx_packets,
        rx_packets=path.rx_packets,
        tx_bytes=path.tx_bytes,
        rx_bytes=path.rx_bytes,
    )


def _reason(path: Path) -> PathReason | None:
    if path.is_lossy and path.reason is not SLOW:  # first, because lost probes then prove nothing about their size
        return LOSSY
    if path.up and path.mtu.blocked:
        return PathReason(PathCode.LARGE_PACKETS_LOST, f"packets of {path.mtu.size} bytes do not get through")
    return SINGLE if path.up and not path.trains.passing else path.reason

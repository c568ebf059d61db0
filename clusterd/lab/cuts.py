"""Manages a lab's cuts (simulated link failures) and delays: stores them, and sends them to the running daemons.

A cut blocks one direction of one link. Both the sender and the receiver drop the blocked datagrams, so a cut takes
effect as soon as either daemon has received it. At startup, a daemon reads the cuts from the file named by
`CLUSTERD_LAB_CUTS`, and the delays from the file beside it.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, cast

from clusterd.client import Client, Failed, NoDaemon, NotFound, UsageError
from clusterd.control.codes import ARBITER
from clusterd.host.waiting import Deadline
from clusterd.lab import layout, process
from clusterd.lab.layout import Lab

if TYPE_CHECKING:
    from clusterd.control.responses.status import Cut, Delay

_TIMEOUT, _POLL = 5.0, 0.02  # seconds
ENVIRONMENT = "CLUSTERD_LAB_CUTS"
_DELAYS = "delays.json"

Way = tuple[int, int, int]  # from, to, link


def read_cuts(path: str) -> list[Cut]:
    """Return the cuts in a file, or an empty list if the file is missing. Ignores rows that are not JSON objects."""
    rows = layout.read_json(path) or []
    ways = {(row["from"], row["to"], row["link"]) for row in rows if isinstance(row, dict)}
    return cast("list[Cut]", [{"from": a, "to": b, "link": link} for a, b, link in sorted(ways)])


def update_cuts(lab: Lab, ways: Iterable[Way], cut: bool) -> None:
    """Add or remove cuts. On return, all running nodes have applied them. The caller must hold the lab's lock."""
    now = {(row["from"], row["to"], row["link"]) for row in read_cuts(lab.cuts_file)}
    wanted = now | set(ways) if cut else now - set(ways)
    layout.write_json(lab.cuts_file, [{"from": a, "to": b, "link": link} for a, b, link in sorted(wanted)])
    _send_to_all(lab)


def read_delays(directory: str) -> list[Delay]:
    """Return the delays of the lab in this directory, sorted by their pairs of nodes."""
    return cast("list[Delay]", layout.read_json(f"{directory}/{_DELAYS}") or [])


def update_delays(lab: Lab, ways: Iterable[Way], seconds: float) -> None:
    """Set the round trip between the ends of each path; 0 ends the delay. The caller must hold the lab's lock."""
    trips = {tuple(row["nodes"]): row["round_trip_s"] for row in read_delays(lab.directory)}
    trips |= {(min(a, b), max(a, b)): seconds for a, b, _ in ways}
    rows = [{"nodes": pair, "round_trip_s": trip} for pair, trip in sorted(trips.items()) if trip]
    layout.write_json(f"{lab.directory}/{_DELAYS}", rows)
    _send_to_all(lab)


def _send_to_all(lab: Lab) -> None:
    for ident in lab.ids:
        if process.read_state(lab.node_dir(ident)).state == "running":
            send_cuts(lab, ident)


def send_cuts(lab: Lab, ident: int) -> None:
    """Send the current cuts and delays to one node. If its daemon is still starting, wait for it.

    Raises Failed if the daemon is running but does not accept the cuts within 5 seconds.
    """
    deadline = Deadline(_TIMEOUT)
    while process.read_state(lab.node_dir(ident)).state == "running":
        try:
            with Client(lab.socket(ident), name="lab") as client:
                client.set_cuts(read_cuts(lab.cuts_file), read_delays(lab.directory))
            return
        except NoDaemon as error:
            if not deadline.sleep(_POLL):
                raise Failed(
                    f"node {ident} did not accept the cuts: {error.message}", f"see {lab.log(ident)}", ident
                ) from None


def directions_between(lab: Lab, first: str, second: str, link: int | None, one_way: bool) -> list[Way]:
    """Return (sender, receiver, link) for each path from `first` to `second`, and back unless `one_way` is True.

    first, second: a node id or name, `arbiter`, a comma-separated list of them, or `all`. The arbiter has only link 0.
    Raises NotFound for an unknown node or link, and UsageError if `first` and `second` are the same single node.
    """
    sources, targets = lab.nodes([first]), lab.nodes([second])
    pairs = [(a, b) for a in sources for b in targets if a != b]
    if not pairs:
        raise UsageError("both sides are the same node")
    if not one_way:
        pairs += [(b, a) for a, b in pairs]
    links = _links(lab, link)
    return sorted({(a, b, k) for a, b in pairs for k in ([0] if ARBITER in (a, b) else links)})


def _links(lab: Lab, link: int | None) -> list[int]:
    if link is not None and link >= lab.links:
        raise NotFound(f"lab {lab.name!r} has no link {link}", f"its links are 0 to {lab.links - 1}")
    return list(range(lab.links)) if link is None else [link]


def reachable_nodes(lab: Lab, among: list[int]) -> dict[int, set[int]]:
    """Map each node to the nodes that it can reach in both directions on at least one link.

    Every node is considered reachable from itself.
    """
    cut = {(row["from"], row["to"], row["link"]) for row in read_cuts(lab.cuts_file)}
    return {
        a: {b for b in among if a == b or any((a, b, k) not in cut and (b, a, k) not in cut for k in range(lab.links))}
        for a in among
    }

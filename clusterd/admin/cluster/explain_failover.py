"""Explains how fast failed nodes and links are detected, and which link takes over.

The times are computed from the active configuration by transport/config.py and clusterd/config/timing.py.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from clusterd.admin.shared.active_config import load_active_config
from clusterd.client import Client, Failed
from clusterd.config.defaults import FORMING
from clusterd.config.schema import ClusterConfig, with_chosen_token
from clusterd.config.timing import detection_time, harmless_pause, link_down_time
from clusterd.text import join_names, printable
from quorum.lease import VerdictLease

if TYPE_CHECKING:
    from clusterd.control.responses.status import Link


class Timeout(NamedTuple):
    """A timeout in seconds.

    key:        the corosync.conf key that sets it, or "" if there is none.
    configured: True if this key, or another key that determines its default, is set.
    meaning:    the description shown in the table.
    """

    name: str
    seconds: float
    key: str
    configured: bool
    meaning: str


def explain_failover(client: Client) -> FailoverReport:
    """Compute the failover times of the node's cluster. Raises Failed in local mode."""
    status = client.status()
    if "Forced" in status["quorum"]["flags"]:
        raise Failed("this node is in local mode: no other node can take over")
    config = load_active_config(client, status["node"]["id"])
    config = with_chosen_token(config, status["ring"]["token_s"])
    return FailoverReport(config, client.links()["links"], status["ring"]["token_reason"])


class FailoverReport:
    """Reports a cluster's failover times, as JSON data and as text.

    links:  the paths from this node to its peers.
    reason: why the token timeout has its value.
    """

    def __init__(self, config: ClusterConfig, links: list[Link], reason: str = "") -> None:
        self.reason = reason
        self.config, self.totem, self.paths = config, config.transport.totem, links
        # A token rotation takes half a round trip per node. The longer it takes, the shorter a harmless pause.
        latency = max((link["latency_s"] or 0.0 for link in links if link["active"]), default=0.0)
        self.pause = harmless_pause(self.totem, len(config.transport.nodes) * latency / 2)
        self.links = sorted(config.transport.links.values(), key=lambda link: link.rank)

    def timeouts(self) -> list[Timeout]:
        totem = self.totem
        return [
            self._timeout("token", totem.token, "token", "the token is lost"),
            Timeout("forming", FORMING, "", False, "the others form a new ring"),
            Timeout("detection", detection_time(totem), "", False, "in total, until the node is excluded"),
            self._timeout("consensus", totem.consensus, "consensus", "extra time if a node does not agree"),
        ]

    def answer(self) -> dict[str, object]:
        """Return the output for `--json`, with times in seconds.

        For each peer, the field `next` lists the standby links in the order in which they would take over.
        """
        timeouts = [*self.timeouts(), self.lease()]
        return {
            "terms": [
                {"name": t.name, "seconds": t.seconds, "key": t.key or None, "configured": t.configured}
                for t in timeouts
            ],
            "token_reason": self.reason or None,
            "harmless_pause_s": round(self.pause, 3),
            "link_mode": self.config.transport.link_mode,
            "links": [
                {
                    "link": link.link,
                    "priority": link.priority,
                    "ping_interval_s": link.ping_interval,
                    "ping_timeout_s": link.ping_timeout,
                    "down_after_s": round(link_down_time(link), 3),
                }
                for link in self.links
            ],
            "peers": [
                {"id": peer, "name": rows[0]["name"], "active": active, "next": following}
                for peer, rows in sorted(self._peers().items())
                for active, following in [self._order(rows)]
            ],
        }

    # -- parts -----------------------------------------------------------------------------------------------

    def _timeout(self, name: str, seconds: float, key: str, meaning: str) -> Timeout:
        configured = {f"totem.{key}", "totem.token", "totem.token_coefficient"} & self.config.flat.keys()
        return Timeout(name, seconds, f"totem.{key}", bool(configured), meaning)

    def lease(self) -> Timeout:
        length = round(VerdictLease(self.config.quorum.t_excl).length, 3)
        return self._timeout("lease", length, "token", "the node is no longer quorate")

    def setting(self, timeout: Timeout) -> str:
        return f"{timeout.key}{'' if timeout.configured else ' (not set)'}" if timeout.key else ""

    def link_lines(self) -> list[str]:
        """Return one line for each group of peers that are reached over the same links, followed by general remarks."""
        alike: dict[tuple[tuple[int, ...], tuple[int, ...]], list[str]] = {}
        for _, rows in sorted(self._peers().items()):
            active, following = self._order(rows)
            if active:
                alike.setdefault((tuple(active), tuple(following)), []).append(printable(rows[0]["name"]))
        lines = []
        down = {link.link: link_down_time(link) for link in self.links}
        for (used, others), names in alike.items():
            peers = join_names(names, limit=4)
            over = f"link{'s' * (len(used) > 1)} {join_names([str(link) for link in used], limit=4)}"
            if others:
                then = ", then ".join(f"link {link}" for link in others)
                lines.append(f"{peers}: data uses {over}; {down[used[0]]:.2f} s after a failure, it switches to {then}")
            elif len(used) > 1:
                lines.append(f"{peers}: data uses {over} at the same time, so the failure of one causes no delay")
            else:
                lines.append(f"{peers}: data uses {over}; if it fails, no other link is up to take over")
        if len(self.links) == 1:
            lines.append("there is only one link; to survive its failure, add another one: clusterctl link add")
        else:
            lines.append("a link failure alone does not exclude a node: a lost token is resent over all links")
            configured = any(path.endswith(".knet_ping_timeout") for path in self.config.flat)
            timeout = f"{self.links[0].ping_timeout:.2f} s{'' if configured else ', half of the token timeout'}"
            lines.append(f"knet_ping_timeout ({timeout}) sets how soon a link is considered down")
        detection = detection_time(self.totem)
        lines.append(f"a node whose last link fails is excluded like a failed node, after {detection:.2f} s")
        return lines

    def _peers(self) -> dict[int, list[Link]]:
        peers: dict[int, list[Link]] = {}
        for path in self.paths:
            peers.setdefault(path["peer"], []).append(path)
        return peers

    def _order(self, rows: list[Link]) -> tuple[list[int], list[int]]:
        """Return a peer's active links, and its standby links in the order in which they would take over."""
        up = {row["link"]: row["active"] for row in rows if row["state"] == "up"}
        order = [link.link for link in self.links if link.link in up]
        return [link for link in order if up[link]], [link for link in order if not up[link]]

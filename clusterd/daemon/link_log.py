"""Logs for administrators which nodes and links have failed or recovered.

A state is logged once it has lasted for a second. By then, all links to a stopped host are down, so a single line about
the host replaces one line per link. `clusterctl events` shows every change at once.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from transport.core import Log
from transport.events import PathChange
from transport.ids import LinkId, NodeId
from transport.link.status import PathRow

LASTING = 1.0
"""Seconds that a state must last to be logged."""


class LinkLog:
    """Logs the differences between the current state of all paths and the state that was logged last.

    rows:  returns the current state of all paths.
    later: calls a function after a number of seconds.
    """

    def __init__(
        self, log: Log, rows: Callable[[], Sequence[PathRow]], later: Callable[[float, Callable[[], None]], object]
    ) -> None:
        self._log = log
        self._rows = rows
        self._later = later
        self._waiting = False
        self._up: dict[NodeId, frozenset[LinkId] | None] = {}
        """For each node that was ever reached, the links last seen up; None before the first comparison."""

    def on_path(self, change: PathChange) -> None:
        if change.up:
            self._up.setdefault(change.peer, None)
        if not self._waiting:
            self._waiting = True
            self._later(LASTING, self._compare)

    def _compare(self) -> None:
        self._waiting = False
        paths: dict[NodeId, dict[LinkId, PathRow]] = {}
        for row in self._rows():
            if row.peer in self._up:
                paths.setdefault(row.peer, {})[row.link] = row
        logged, self._up = self._up, {}
        lines: dict[tuple[str, str], list[str]] = {}  # the names of the nodes that share a line
        for peer, links in paths.items():
            self._up[peer] = up = frozenset(link for link, row in links.items() if row.state == "up")
            before = logged[peer]
            for line in _describe(links, frozenset(links) if before is None else before, up):
                lines.setdefault(line, []).append(next(iter(links.values())).name)
        for (start, end), names in lines.items():
            verb = "is" if start or len(names) == 1 else "are"
            self._log.info(f"{start}{', '.join(names)} {verb} {end}")


def _describe(links: dict[LinkId, PathRow], before: frozenset[LinkId], up: frozenset[LinkId]) -> list[tuple[str, str]]:
    """Return the log lines that describe how the links to one node have changed.

    Each line is a pair of strings: the text before the node's name, and the text after it.

    before: the links that were up when that node's state was last logged.
    """
    if not up:
        return [("", f"unreachable: {next(iter(links.values())).reason}")] if before else []
    lines = []
    if not before:
        lines.append(("", "reachable again"))
        before = frozenset(links)  # only the links that are still down must be logged
    lines += [(f"link {link} to ", "up") for link in sorted(up - before)]
    return lines + [
        (f"link {link} to ", f"down: {links[link].reason}") for link in sorted(before.intersection(links) - up)
    ]

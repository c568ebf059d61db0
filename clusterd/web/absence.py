"""Determines when each offline node was last reachable."""

from __future__ import annotations

from collections.abc import Sequence

from clusterd.control.responses.status import Link, Node


def silent_since(node: Node, links: Sequence[Link]) -> float | None:
    """Return when the last link to an offline node went down, as Unix time; None if it is online or a link is up."""
    own = [link for link in links if link["peer"] == node["id"]]
    if node["online"] or any(link["state"] == "up" for link in own):
        return None
    return max((link["since"] for link in own), default=None)

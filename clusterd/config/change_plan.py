"""Plans changes of corosync.conf without I/O. clusterd/jobs/config_edit.py runs them."""

from __future__ import annotations

import difflib
from functools import partial
from typing import NamedTuple

from clusterd.config import amend
from clusterd.config.amend import Edit
from clusterd.config.draft import ConfigDraft
from clusterd.config.version import equal_except_version, with_version


class ConfigChange(NamedTuple):
    """A single change from the active configuration to the next one.

    version: the config_version of `before`. The nodes refuse the change if that version is no longer active.
    """

    before: bytes
    after: bytes
    version: int

    @property
    def is_empty(self) -> bool:
        return equal_except_version(self.before, self.after)

    def diff(self) -> list[str]:
        """Return a unified diff with one line of context. It omits the headers and the new version number."""
        old, new = (text.decode().splitlines() for text in (self.before, with_version(self.after, self.version)))
        lines = difflib.unified_diff(old, new, n=1, lineterm="")
        return [line for line in lines if not line.startswith(("---", "+++", "@@"))]

    def find_moved_nodes(self) -> set[int]:
        """Return the ids of the nodes whose address or port changes on any link."""
        old, new = self._addresses()
        return {
            node
            for node, links in old.items()
            if any(new.get(node, {}).get(link, address) != address for link, address in links.items())
        }

    def find_reachable_nodes(self) -> set[int]:
        """Return the ids of the nodes that keep their address and port on at least one link."""
        old, new = self._addresses()
        return {node for node, links in new.items() if links.items() & old.get(node, {}).items()}

    def _addresses(self) -> list[dict[int, dict[int, tuple[str, str]]]]:
        return [amend.node_addresses(ConfigDraft(text)) for text in (self.before, self.after)]


def plan_change(text: bytes, version: int, edit: Edit) -> ConfigChange:
    """Return the change that an edit makes to the active configuration. Raises the errors of `amend.next_version`."""
    return ConfigChange(text, amend.next_version(text, edit), version)


def node_votes(draft: ConfigDraft, node: int) -> int:
    """Return a node's configured votes. Raises BadArgument if there is no such node."""
    return int(amend.last_value(amend.node_section(draft, node), "quorum_votes", "1"))


def plan_votes(node: int, present: int, wanted: int) -> dict[int, Edit]:
    """Return the sequence of edits that changes a node's votes from `present` to `wanted`.

    Each edit adds or removes one vote, because a larger step could make two partitions quorate at once.
    In the result, each edit is keyed by the number of votes that the node has after that edit.
    """
    step = 1 if wanted > present else -1
    counts = range(present + step, wanted + step, step)
    return {count: partial(amend.set_votes, node=node, votes=count) for count in counts}

"""Reads and writes `ha/placement/VMID`, a guest's affinity rules, and judges nodes by them. No I/O.

Two guests are kept together or apart only if both files name the other guest. A guest that gets the ID of a
destroyed one therefore inherits no rule.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, NamedTuple

from guests.config.guest_file import format_keys, read_keys

if TYPE_CHECKING:
    from clusterd.control.responses.status import Node

_MAX_WORDS = 1000


class Rule(NamedTuple):
    """The rules of one guest.

    nodes, sites:    the nodes and the sites to which it is restricted. With neither, all are allowed. Nodes are given
                     by name, because a host that is replaced, or joins a restored cluster, gets another ID.
    together, apart: the guests with which it should, and should not, share a node.
    """

    nodes: tuple[str, ...] = ()
    sites: tuple[str, ...] = ()
    together: tuple[int, ...] = ()
    apart: tuple[int, ...] = ()

    @property
    def text(self) -> str:
        return format_keys({key: " ".join(map(str, words)) for key, words in self._asdict().items() if words})

    def allows(self, node: Node) -> bool:
        return not (self.nodes or self.sites) or node["name"] in self.nodes or node["site"] in self.sites


def parse_rule(text: str) -> Rule:
    """Parse a guest's file. Invalid VMIDs are skipped."""
    words = {key: tuple(value.split()[:_MAX_WORDS]) for key, value in read_keys(text).items()}

    def vmids(key: str) -> tuple[int, ...]:
        return tuple(int(word) for word in words.get(key, ()) if word.isascii() and word.isdigit() and len(word) < 11)

    return Rule(words.get("nodes", ()), words.get("sites", ()), vmids("together"), vmids("apart"))


class Rules(dict[int, Rule]):
    """VMID -> the guest's rules. A guest without a file has empty ones."""

    def __missing__(self, vmid: int) -> Rule:
        return Rule()

    def partners(self, vmid: int, kind: str) -> list[int]:
        """Return the guests that are kept `together` with a guest, or `apart` from it."""
        named = getattr(self[vmid], kind)
        return [other for other in named if other != vmid and vmid in getattr(self[other], kind)]

    def objections(self, vmid: int, node: str, owners: Mapping[int, str]) -> Iterator[tuple[int, str]]:
        """Yield the other guest and a sentence for each rule of together or apart that a guest breaks on a node.

        owners: the node of each guest. Omit those that are about to migrate.
        """
        for other in self.partners(vmid, "together"):
            if owners.get(other, node) != node:
                yield other, f"VM {vmid} should run on the same node as VM {other}, which is on {owners[other]}"
        for other in self.partners(vmid, "apart"):
            if owners.get(other) == node:
                yield other, f"VM {vmid} should not share a node with VM {other}, which is on {node}"

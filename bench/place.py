"""Provides the network of the measured nodes: network namespaces for root, otherwise loopback addresses.

A place does not depend on the programs in it, so clusterd and its peers are measured under equal conditions.
"""

from __future__ import annotations

import contextlib
import functools
import os
import shutil
import tempfile
from abc import ABC, abstractmethod
from collections import defaultdict
from collections.abc import Callable, Iterable
from pathlib import Path
from types import TracebackType
from typing import Self

from clusterd.client.errors import Failed
from clusterd.lab import layout
from clusterd.lab.addresses import reserve_base
from clusterd.mount import mounting
from tests.harness import networks

PREFIX = "clusterd-bench"
MTU = networks.MTU

Way = tuple[int, int, int]
"""From node, to node, link."""


class Trouble(Exception):  # noqa: N818
    """A measurement failed or cannot be made. The message is one line for users."""


class Unusable(Trouble):
    """The request cannot be fulfilled on this machine; nothing was started."""


class Place(ABC):
    """A network of nodes with an address on each link. As a context manager, it removes everything at the end."""

    kind: str
    """A description for the results."""
    wired: bool
    """True if each node has its own network."""
    sites = ""
    """A letter for each node's site, or "" if all are in one room."""

    def __init__(self, ids: Iterable[int], links: int) -> None:
        self.ids = list(ids)
        self.links = links
        self._cut: set[Way] = set()

    @abstractmethod
    def address(self, link: int, node: int) -> str:
        """Return the node's IPv4 address on a link."""

    @abstractmethod
    def command(self, node: int) -> list[str]:
        """Return a command prefix that runs a program in the node's network. The pid does not change."""

    def cut(self, pairs: Iterable[tuple[int, int]], links: Iterable[int]) -> None:
        """Drop all packets between these nodes on these links, in both directions, in addition to existing cuts."""
        links = list(links)
        self._cut |= {way for a, b in pairs for link in links for way in ((a, b, link), (b, a, link))}
        self._obstruct(self._cut)

    def heal(self) -> None:
        """Remove all cuts."""
        if self._cut:
            self._cut.clear()
            self._obstruct(self._cut)

    @abstractmethod
    def _obstruct(self, ways: set[Way]) -> None: ...

    @abstractmethod
    def set_mtu(self, link: int, mtu: int) -> None:
        """Silently drop packets longer than `mtu` between the nodes.

        Raises Trouble if the nodes have no network interfaces.
        """

    @abstractmethod
    def count(self) -> None:
        """Start counting what each node sends. Raises Trouble if the nodes share one network."""

    @abstractmethod
    def sent(self, node: int) -> tuple[int, int]:
        """Return the packets and bytes sent on all links since `count` was called. Segments count individually."""

    @abstractmethod
    def close(self) -> None: ...

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, value: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()


class Wired(Place):
    """A network namespace for each node, and a bridge for each link, connected to every node."""

    kind = f"a network namespace each, veth to a bridge per link, MTU {MTU}"
    wired = True

    def __init__(self, ids: Iterable[int], links: int) -> None:
        super().__init__(ids, links)
        self._wires = networks.Wires(PREFIX, self.ids, links)
        self._rules: dict[int, str] = {}

    def address(self, link: int, node: int) -> str:
        return networks.address(link, node)

    def command(self, node: int) -> list[str]:
        return self._wires.command(node)

    def _obstruct(self, ways: set[Way]) -> None:
        for node in self.ids:
            sources: dict[int, list[str]] = defaultdict(list)
            for source, to, link in sorted(ways):
                if to == node:
                    sources[link].append(self.address(link, source))
            rules = [f'iifname "eth{link}" ip saddr {{ {", ".join(found)} }} drop' for link, found in sources.items()]
            text = "; ".join(rules)
            if self._rules.get(node, "") != text:
                self._wires.obstruct(node, text)
                self._rules[node] = text

    def set_mtu(self, link: int, mtu: int) -> None:
        self._wires.set_mtu(link, mtu)

    def count(self) -> None:
        self._wires.count()

    def sent(self, node: int) -> tuple[int, int]:
        return self._wires.sent(node)

    def close(self) -> None:
        self._wires.close()


class Loopback(Place):
    """Addresses 127.BASE.LINK.NODE, reserved for this process.

    The measured programs themselves drop the packets of cut links (see `dropping`).
    """

    wired = False

    def __init__(self, ids: Iterable[int], links: int, reason: str) -> None:
        """Reserve the addresses. reason: why Wired is impossible. Raises Unusable if no addresses are free."""
        super().__init__(ids, links)
        self.kind = f"loopback, MTU {MTU} ({reason})"
        self._held = contextlib.ExitStack()
        try:
            self.base = self._held.enter_context(reserve_base(None, max(self.ids), links, layout.reserved_bases()))
        except Failed as error:
            raise Unusable(f"{error.message}: {error.hint}") from None
        self.dropping: Callable[[set[Way]], None] | None = None
        """Called with all current cuts whenever they change."""

    def address(self, link: int, node: int) -> str:
        return f"127.{self.base}.{link}.{node}"

    def command(self, node: int) -> list[str]:
        return []

    def _obstruct(self, ways: set[Way]) -> None:
        if self.dropping is None:
            raise Trouble("cutting links requires a network for each node: run this as root")
        self.dropping(set(ways))

    def set_mtu(self, link: int, mtu: int) -> None:
        raise Trouble("changing the MTU of a link requires a network for each node: run this as root")

    def count(self) -> None:
        raise Trouble("counting a node's packets requires a network for each node: run this as root")

    def sent(self, node: int) -> tuple[int, int]:
        self.count()
        return 0, 0

    def close(self) -> None:
        self._held.close()


def make(nodes: int, links: int = 2) -> Place:
    """Return the best place that this user can create, for nodes 1..nodes."""
    reason = why_not_wired()
    ids = range(1, nodes + 1)
    return Loopback(ids, links, reason) if reason else Wired(ids, links)


@functools.cache
def why_not_wired() -> str:
    """Return the reason why nodes cannot have their own networks, or ""."""
    return networks.why_not(PREFIX)


def directory(parent: Path) -> Path:
    """Create a directory for a run of this process, with its pid in the name. The caller removes it."""
    return Path(tempfile.mkdtemp(prefix=f"{PREFIX}-{os.getpid()}-", dir=parent))


def remove_stale(parent: Path) -> None:
    """Remove namespaces, mounts and directories that a killed benchmark left behind."""
    networks.remove_stale(PREFIX)
    for path in parent.glob(f"{PREFIX}-*"):
        if networks.left_behind(PREFIX, path.name):
            for mount in path.glob("mount?"):
                mounting.unmount_dead(mount)
            shutil.rmtree(path, ignore_errors=True)

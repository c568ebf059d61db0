"""Turns the text of corosync.conf into a configuration with IP addresses, by resolving the host names in it."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from pathlib import Path

from clusterd.config.schema import ClusterConfig, NodeSelector, load_config
from clusterd.daemon.address_book import AddressBook
from clusterd.host import resolver
from clusterd.reconfig.active_config import LoadedConfig
from transport.link.links import Resolve

UNRESOLVED = 30.0
"""Seconds for which a failed host name lookup is cached. This is longer than the nodes need to agree on a change."""
RETRY = 5.0
"""Seconds between lookups of the names in the active configuration for which the name server has not answered yet."""


class ConfigLoader:
    """Loads configurations for this node, and caches the addresses of host names.

    path:     the file name shown in error messages.
    resolved: called when the host names of a pending or the active configuration have been resolved.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        me: NodeSelector,
        path: Path,
        book: AddressBook,
        resolved: Callable[[], None],
    ) -> None:
        self._loop = loop
        self._me = me
        self._path = str(path)
        self._book = book
        self._resolved = resolved
        self._names: dict[str, str] = {}
        self._resolving: set[str] = set()

    async def resolve_names(self, config: ClusterConfig) -> None:
        """Resolve the host names in the configuration that the daemon starts with."""
        self._names = await self._first_addresses(resolver.host_names(config.transport), config.ip_version)

    async def follow_names(self, active: Callable[[], ClusterConfig]) -> None:
        """Retry the lookup of unresolved host names in the active configuration. Never returns.

        The name server may start after the cluster. Until a lookup succeeds, the last known address is used, if any.
        """
        config = active()
        names = resolver.host_names(config.transport)
        while True:
            if active() is not config:  # parsing all addresses of a large cluster takes a millisecond
                config = active()
                names = resolver.host_names(config.transport)
            await self._first_addresses(names - self._book.confirmed, config.ip_version)
            found = {name: ips[0] for name in names if (ips := self._book.get(name, config.ip_version))}
            if not found.items() <= self._names.items():
                self._names |= found
                self._resolved()
            await asyncio.sleep(RETRY)

    async def _first_addresses(self, names: set[str], ip_version: str) -> dict[str, str]:
        """Resolve host names concurrently, and return name -> IP address. Unresolved names are omitted."""
        found = await asyncio.gather(*(self._book.resolve(name, ip_version) for name in sorted(names)))
        return {name: ips[0] for name, ips in zip(sorted(names), found, strict=True) if ips}

    def resolve(self, config: ClusterConfig) -> Resolve:
        """Return all known node addresses."""
        return resolver.resolve_nodes(config.transport, self._names)

    def load(self, text: bytes, active: bool) -> LoadedConfig | None:
        """Parse and validate a configuration for this node, and return it.

        Return None while its host names are still being resolved.

        active: True if the cluster already runs with this text (see `load_config`).
        Raises ConfigError if the configuration is invalid.
        """
        config = load_config(text, self._me, self._path, active=active)
        unknown = resolver.host_names(config.transport) - self._names.keys()
        if unknown:
            if new := unknown - self._resolving:  # callers retry until the names are resolved
                self._resolving |= new
                self._loop.create_task(self._look_up(new, config.ip_version))
            return None
        resolve = self.resolve(config)
        here = {ip: resolver.is_local(ip) for (node, _), (ip, _) in resolve.items() if node == config.me}
        own = config.transport.nodes[config.me].addresses
        foreign = tuple(own[link] for link in sorted(own) if not here.get(resolve.get((config.me, link), ("", 0))[0]))
        return LoadedConfig(config, resolve, foreign)

    async def _look_up(self, names: set[str], ip_version: str) -> None:
        # A name that does not resolve gets an empty address, so that the change can be checked without further queries.
        # The entry expires, because the name may resolve at the next reload.
        found = await self._first_addresses(names, ip_version)
        self._names |= dict.fromkeys(names, "") | found
        self._resolving -= names
        self._resolved()
        self._loop.call_later(UNRESOLVED, self._forget_unresolved)

    def _forget_unresolved(self) -> None:
        self._names = {name: ip for name, ip in self._names.items() if ip}

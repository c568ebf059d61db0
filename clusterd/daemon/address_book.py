"""Resolves host names, and stores their last known addresses in a state file.

The name server often runs on the cluster itself, so it may be down during a cluster failure. Without the stored
addresses, a node would then also lose contact with its peers or its arbiter.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable
from pathlib import Path

from clusterd.config.values import parse_ip
from clusterd.host import resolver
from clusterd.state.damage import ADDRESSES
from transport.core import Log
from transport.io.failures import log_failure
from transport.io.files import read_state_file

NAME = ADDRESSES
"""The state file: JSON, host name -> IP addresses."""
REFRESH_TIMEOUT = 0.25
"""Seconds that a caller waits for the name server if the name has stored addresses."""
MAX_NAMES, MAX_ADDRESSES = 1024, 16


class AddressBook:
    """The addresses of all host names that this node has resolved.

    state: the state directory.
    """

    def __init__(self, state: Path, log: Log) -> None:
        self._log = log
        self._addresses = _read(state / NAME, log)
        self._saved = dict(self._addresses)
        self._save: Callable[[str, bytes], None] | None = None
        self._lookups: dict[str, asyncio.Task[None]] = {}
        self._failing: set[str] = set()
        self.confirmed: set[str] = set()
        """The names that have been resolved since this process started."""

    def start_saving(self, save: Callable[[str, bytes], None]) -> None:
        """Save the addresses now and after every change.

        save: a function that writes a state file without blocking.
        """
        self._save = save
        self._save_changes()

    def get(self, host: str, ip_version: str) -> list[str]:
        """Return a host's last known addresses, with the preferred address family first.

        ip_version: determines which address families are included.
        """
        if (ip := parse_ip(host)) is not None:
            return [ip]
        return resolver.order_addresses(self._addresses.get(host, ()), ip_version)

    async def resolve(self, host: str, ip_version: str) -> list[str]:
        """Query the name server, and return the addresses as `get` does. The result may be empty.

        If the answer arrives after the timeout, it is stored for the next call. Only one lookup per name runs at a
        time, because each lookup needs a thread.
        """
        if parse_ip(host) is None:
            if host not in self._lookups:
                self._lookups[host] = log_failure(asyncio.create_task(self._look_up(host)))
            lookup, known = self._lookups[host], self.get(host, ip_version)
            await asyncio.wait([lookup], timeout=REFRESH_TIMEOUT if known else resolver.RESOLVE_TIMEOUT)
        return self.get(host, ip_version)

    async def _look_up(self, name: str) -> None:
        try:
            found = await resolver.resolve_all(name, resolver.ANY_VERSION)
        finally:
            del self._lookups[name]
        if not found:
            if name not in self._failing and name in self._addresses:
                self._log.warning(f"names: cannot resolve {name}: using its last address {self._addresses[name][0]}")
            self._failing.add(name)
            return
        self._failing.discard(name)
        self.confirmed.add(name)
        known = self._addresses.pop(name, [])  # the name that was resolved longest ago is dropped first
        found = [*dict.fromkeys(found)][:MAX_ADDRESSES]
        self._addresses[name] = known if set(known) == set(found) else found  # name servers rotate their answers
        if len(self._addresses) > MAX_NAMES:
            del self._addresses[next(iter(self._addresses))]
        self._save_changes()

    def _save_changes(self) -> None:
        if self._save is not None and self._addresses != self._saved:
            self._saved = dict(self._addresses)
            self._save(NAME, json.dumps(self._addresses).encode())


def _read(path: Path, log: Log) -> dict[str, list[str]]:
    """Return the addresses stored in the state file. Treat an invalid file as empty, since names are resolved anew."""
    try:
        stored = json.loads(read_state_file(path, log) or b"{}")
        return {
            name: valid for name, ips in stored.items() if (valid := [ip for one in ips if (ip := parse_ip(str(one)))])
        }
    except (OSError, ValueError, TypeError, AttributeError) as error:
        log.warning(f"names: cannot use {path}: {error}")
        return {}

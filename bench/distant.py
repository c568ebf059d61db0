"""Provides a network of several sites, whose packets to each other pass a delaying relay (tests/harness/relay.py)."""

from __future__ import annotations

import os

from bench.place import Wired, why_not_wired
from tests.harness import networks
from tests.harness.relay import TUN, Relay


class Distant(Wired):
    """Nodes with one link, at sites that are all the same distance apart."""

    def __init__(self, sites: str, round_trip: float) -> None:
        """Create the network.

        sites:      a letter for each node, such as AAABB. Nodes with the same letter share a site.
        round_trip: seconds between two sites.
        """
        super().__init__(range(1, len(sites) + 1), links=1)
        self.sites = sites
        try:
            with networks.enter_namespace(self._wires.space(0)):
                self.relay = Relay({f"p0n{node}": site for node, site in enumerate(sites, 1)}, round_trip)
        except BaseException:
            super().close()
            raise

    def close(self) -> None:
        try:
            with networks.enter_namespace(self._wires.space(0)):
                self.relay.close()
        finally:
            super().close()


def missing() -> str:
    """Return the reason why this machine cannot delay packets, or ""."""
    return why_not_wired() or ("" if os.access(TUN, os.R_OK | os.W_OK) else f"{TUN} is missing")

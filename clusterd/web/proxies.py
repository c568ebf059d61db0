"""Takes the client's address from the X-Forwarded-For header, if the request comes from a trusted reverse proxy."""

from __future__ import annotations

import ipaddress
from collections.abc import Callable, Iterable

from starlette.datastructures import Headers
from starlette.types import ASGIApp, Receive, Scope, Send

from clusterd.auth.rate_limit import canonical_address

_MAX_HOPS = 8


class Proxies:
    """The reverse proxies whose X-Forwarded-For headers are trusted."""

    def __init__(self, text: str = "") -> None:
        """Parse addresses and networks, separated by commas or spaces. Raises ValueError."""
        words = text.replace(",", " ").split()
        self._networks = [ipaddress.ip_network(canonical_address(word)) for word in words]

    def __contains__(self, address: str) -> bool:
        if not self._networks:
            return False
        parsed = ipaddress.ip_address(canonical_address(address))
        return any(parsed in network for network in self._networks)

    def find_client(self, peer: str, headers: Iterable[str]) -> str:
        """Return the address of the actual client behind a connection from `peer`.

        Each proxy appends the address that it received the request from to X-Forwarded-For. The client is therefore the
        last address that is not a trusted proxy. Earlier addresses are ignored, because the client could forge them.

        headers: the values of all X-Forwarded-For headers, in order.
        """
        client = peer
        for entry in reversed(",".join(headers).split(",")[-_MAX_HOPS:]):
            if client not in self:
                break
            try:
                client = str(ipaddress.ip_address(entry.strip().partition("%")[0]))  # a scope can be any text
            except ValueError:
                break
        return client


class Forwarding:
    """ASGI middleware that replaces a trusted reverse proxy's address with the address of the client behind it.

    on_forwarded: called with the proxy's address and port, and the client's address.
    """

    def __init__(self, app: ASGIApp, proxies: Proxies, on_forwarded: Callable[[tuple[str, int], str], None]) -> None:
        self._app = app
        self._proxies = proxies
        self._on_forwarded = on_forwarded

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        peer = scope.get("client")
        if peer is not None and peer[0] in self._proxies:
            client = self._proxies.find_client(peer[0], Headers(scope=scope).getlist("x-forwarded-for"))
            self._on_forwarded(peer, client)
            scope = {**scope, "client": (client, 0)}
        await self._app(scope, receive, send)

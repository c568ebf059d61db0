"""Loads the web service's certificates from the daemon, keeps them only in memory, and chooses one for each client.

An administrator may install a custom certificate on a node, which the code calls the node's "own" certificate. A client
receives it by requesting one of the names that it covers (SNI). All other clients receive the certificate signed by the
cluster's certificate authority. Joining hosts and other nodes request no name, so they never depend on the custom
certificate.
"""

from __future__ import annotations

import asyncio
import hashlib
import ssl
import sys
from collections.abc import Iterable

from clusterd.client import AsyncClient, Failed
from clusterd.host.certificate_fields import read_certificate
from clusterd.host.own_certificate import OwnCertificate, UnusableError, covers, load_own_certificate
from clusterd.host.tls import load_certificate, server_context


def report_unraisable(failure: sys.UnraisableHookArgs) -> None:
    """Act as `sys.unraisablehook`, but ignore the error that ssl reports when a client requests a non-ASCII name."""
    if failure.exc_type is not UnicodeDecodeError:
        sys.__unraisablehook__(failure)


class Identity:
    """The node's certificates and names. A new certificate applies only to new connections.

    other_names: further host names under which browsers reach this node, such as that of a reverse proxy.
    """

    def __init__(self, other_names: Iterable[str] = ()) -> None:
        self.context = server_context()
        self.context.sni_callback = self._choose_certificate
        self.loaded = asyncio.Event()
        """Set once there is a certificate."""
        self.cluster_mark = ""
        """Identifies the cluster's certificate authority, to distinguish clusters with the same name."""
        self.own_problem = ""
        """Why the own certificate in the tree cannot be used, or ""."""
        self._text = ""
        self._names: frozenset[str] = frozenset()
        self._other_names = frozenset(name.lower() for name in other_names)
        self._own_files = "", ""
        self._own: OwnCertificate | None = None

    def is_own_name(self, host: str) -> bool:
        """Return True if one of the node's certificates or `other_names` covers this host name."""
        return covers(self._names, host) or covers(self._other_names, host) or self._is_in_own_certificate(host)

    async def refresh(self, client: AsyncClient) -> bool:
        """Load the node's current certificates. Return True if any of them has changed.

        A certificate and its key may not match, for example while an administrator is replacing them. The previous
        certificate then remains in use.

        Raises NotFound if the tree has no certificate signed by the cluster's certificate authority.
        Raises Failed if that certificate cannot be used. Both errors are ClientErrors.
        """
        found = await client.web_identity()
        changed = await self._load_own(found.get("own_certificate"), found.get("own_key", ""))
        text = found["certificate"] + (found["authority"] or "") + found["key"]
        if text == self._text:
            return changed
        try:
            # Try a new context first, because a failure would leave the current one in an inconsistent state.
            load_certificate(server_context(), text.encode())
            self._names = read_certificate(found["certificate"].encode()).names
            load_certificate(self.context, text.encode())
        except (ssl.SSLError, ValueError):
            raise Failed("this node's certificate and key do not match", "run `clusterctl updatecerts`") from None
        self._text = text
        self.loaded.set()
        self.cluster_mark = hashlib.sha256((found["authority"] or "").encode()).hexdigest()[:16]
        return True

    async def _load_own(self, chain: str | None, key: str) -> bool:
        """Load the node's custom certificate, or drop it if `chain` is None. Return True if it has changed."""
        before = self._own
        if chain is None:
            self._own, self._own_files, self.own_problem = None, ("", ""), ""
        elif (chain, key) != self._own_files:
            self._own_files, self.own_problem = (chain, key), ""
            try:
                files = chain.encode("latin-1"), key.encode("latin-1")
                self._own = await asyncio.to_thread(load_own_certificate, *files)
            except UnusableError as error:
                self.own_problem = str(error)
        return self._own is not before

    def _is_in_own_certificate(self, host: str) -> bool:
        return self._own is not None and covers(self._own.names, host)

    def _choose_certificate(self, connection: ssl.SSLObject | ssl.SSLSocket, name: str | None, _: object) -> None:
        if self._own is not None and name and covers(self._own.names, name):
            connection.context = self._own.context

"""Loads the web service's certificate from the daemon. The certificate is kept only in memory."""

from __future__ import annotations

import asyncio
import hashlib
import ssl

from clusterd.client import AsyncClient, Failed
from clusterd.host.tls import certificate_names, load_certificate


class Identity:
    """A TLS context with the node's certificate. A new certificate applies only to new connections."""

    def __init__(self) -> None:
        self.context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.context.minimum_version = ssl.TLSVersion.TLSv1_2
        self.loaded = asyncio.Event()
        """Set once there is a certificate."""
        self._text = ""
        self.cluster_mark = ""
        """Identifies the cluster's certificate authority, to distinguish clusters with the same name."""
        self._names: frozenset[str] = frozenset()

    def is_own_name(self, host: str) -> bool:
        """Return True if the certificate is valid for this host name."""
        host = host.lower()
        return host in self._names or f"*.{host.partition('.')[2]}" in self._names

    async def refresh(self, client: AsyncClient) -> bool:
        """Load the current certificate. Return True if it has changed.

        After an error, the previous certificate remains in use. Raises ClientError: NotFound if the tree has no
        certificate, Failed if the certificate and key do not match, for example while an administrator is replacing
        them.
        """
        found = await client.web_identity()
        text = found["certificate"] + (found["authority"] or "") + found["key"]
        if text == self._text:
            return False
        try:
            # Try a new context first, because a failure would leave the current one in an inconsistent state.
            for context in (ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), self.context):
                load_certificate(context, text.encode())
        except ssl.SSLError:
            raise Failed("this node's certificate and key do not match", "run `clusterctl updatecerts`") from None
        self._text = text
        self.loaded.set()
        self._names = certificate_names(self.context, (found["authority"] or found["certificate"]).encode())
        self.cluster_mark = hashlib.sha256((found["authority"] or "").encode()).hexdigest()[:16]
        return True

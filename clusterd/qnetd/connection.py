"""Implements the arbiter's side of a node's connection, which starts as plain TCP and switches to TLS after STARTTLS.

TLS runs on memory buffers instead of asyncio's own implementation, for two reasons. First, the initial TLS bytes may
arrive together with the STARTTLS message. Second, asyncio would reserve 256 KiB for each connection.
"""

from __future__ import annotations

import asyncio
import ssl
from typing import Any, Protocol, cast

from clusterd.auth.rate_limit import canonical_address
from clusterd.qnetd.certificates import key_digest

MAX_UNSENT = 256 << 10
"""Maximum number of bytes that wait to be sent."""
CLOSE_TIMEOUT = 5.0
"""Seconds to send the rest before a connection is closed."""
_PIECE = 16384  # also the maximum size of a TLS record

_received = memoryview(bytearray(_PIECE))
"""Received bytes of any connection. They are processed before the event loop reads the next ones."""


class Owner(Protocol):
    """The callbacks through which a connection reports to its server."""

    def on_connected(self, connection: Connection) -> None: ...
    def on_data(self, connection: Connection, data: bytes) -> None: ...
    def on_secured(self, connection: Connection) -> None: ...
    def on_disconnected(self, connection: Connection) -> None: ...


class Connection(asyncio.BufferedProtocol):
    """A connection from one node to the arbiter.

    number:      identifies the connection.
    address:     the node's IP address.
    cluster:     the cluster name in the node's certificate; "" before TLS starts or if there is no certificate.
    key:         the digest of the certificate's public key.
    provisional: True if the cluster's setup has not confirmed this key yet.
    """

    def __init__(self, number: int, owner: Owner, context: ssl.SSLContext) -> None:
        self.number = number
        self.address = ""
        self.cluster = ""
        self.key = ""
        self.provisional = False
        self._owner = owner
        self._context = context
        self._transport: asyncio.Transport | None = None
        self._tls: ssl.SSLObject | None = None
        self._secured = False
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()

    # -- called by asyncio -------------------------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        self.address = canonical_address(str((transport.get_extra_info("peername") or ("?",))[0]))
        self._owner.on_connected(self)

    def get_buffer(self, sizehint: int) -> memoryview:
        return _received

    def buffer_updated(self, nbytes: int) -> None:
        if self._tls is None:
            self._owner.on_data(self, bytes(_received[:nbytes]))
        else:
            self._incoming.write(_received[:nbytes])
            self._receive_tls()

    def eof_received(self) -> None:
        """Let asyncio close the connection, because the node has closed its end."""

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport = None
        self._owner.on_disconnected(self)

    # -- called by the server ----------------------------------------------------------------------------------------

    @property
    def is_open(self) -> bool:
        return self._transport is not None and not self._transport.is_closing()

    def start_tls(self, received: bytes) -> None:
        """Start TLS on this connection. `received` holds any TLS bytes that arrived together with STARTTLS."""
        self._tls = self._context.wrap_bio(self._incoming, self._outgoing, server_side=True)
        self._incoming.write(received)
        self._receive_tls()

    def send(self, data: bytes) -> bool:
        """Send data, through TLS if it has been started. Return False if the node reads too slowly."""
        if self._transport is None or not self.is_open:
            return True
        if self._tls is not None:
            self._tls.write(data)  # the buffer has no limit, so this writes everything
            data = self._outgoing.read()
        self._transport.write(data)
        return self._transport.get_write_buffer_size() <= MAX_UNSENT

    def close(self) -> None:
        """Close the connection once all data has been sent, or after CLOSE_TIMEOUT seconds at the latest."""
        if self._transport is not None:
            self._transport.close()
            asyncio.get_running_loop().call_later(CLOSE_TIMEOUT, self.abort)

    def abort(self) -> None:
        """Close the connection at once."""
        if self._transport is not None:
            self._transport.abort()

    # -- TLS -----------------------------------------------------------------------------------------------------------

    def _receive_tls(self) -> None:
        """Continue the handshake, or decrypt what has arrived."""
        assert self._tls is not None
        try:
            if not self._secured:
                self._tls.do_handshake()
                self._read_certificate(self._tls)
                self._secured = True
                self._flush()
                self._owner.on_secured(self)
            while self.is_open and (data := self._tls.read(_PIECE)):
                self._owner.on_data(self, data)
            if self.is_open:  # the node has ended TLS, and waits for the answer before it closes the connection
                self._tls.unwrap()
                self._flush()
                self.close()
        except ssl.SSLWantReadError:
            self._flush()
        except ssl.SSLError:
            self._flush()  # the alert that names the reason
            self.close()

    def _flush(self) -> None:
        if self._transport is not None and self._outgoing.pending:
            self._transport.write(self._outgoing.read())

    def _read_certificate(self, tls: ssl.SSLObject) -> None:
        """Store the name and key of the node's certificate, which OpenSSL has verified. Raises ssl.SSLError."""
        found: Any = tls.getpeercert()
        if found:
            self.cluster = next(value for part in found["subject"] for name, value in part if name == "commonName")
            try:
                self.key = key_digest(tls.getpeercert(binary_form=True) or b"")
            except ValueError as error:  # cryptography is stricter than OpenSSL
                raise ssl.SSLError(str(error)) from None

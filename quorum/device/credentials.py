"""Reads and writes the cluster's credentials for its arbiter: the file priv/qdevice.pem in the cluster file system.

All nodes share one private key. The lines before the first PEM block list the nodes that have received it:

    Node: IDENTITY          the public key of a node (`identity` in corosync.conf), in hexadecimal

A removed node keeps its copy of the shared key. The key is therefore replaced as soon as a listed node is no longer in
the cluster. If the arbiter is a corosync-qnetd, the file has no such lines. The key cannot be replaced automatically in
that case, because only the arbiter's administrator can sign a new one.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, field

PATH = "priv/qdevice.pem"
FORMER_PATH = "priv/qdevice-former.pem"
"""In a restored cluster: the original's certificate, without its key. With it, a token can take over the name."""
SERVER_NAME = "Qnetd Server"
"""The name in the certificate of every arbiter."""
MAX_BYTES = 64 << 10
_BLOCK = re.compile(rb"-----BEGIN ([A-Z ]+)-----\r?\n[A-Za-z0-9+/=\r\n]+-----END \1-----\r?\n?")
_NODE = re.compile(rb"^Node: ([0-9a-f]{64})\r?$", re.MULTILINE)


@dataclass(frozen=True, slots=True)
class DeviceCredentials:
    """The cluster's private key and certificate, and the arbiter's CA certificate, all in PEM format.

    nodes:       the public keys of the nodes that have received the private key.
    provisional: True if the arbiter will discard the key unless the enrollment is confirmed. Not stored in the file.
    """

    key: bytes
    certificate: bytes
    authority: bytes
    nodes: frozenset[bytes] = frozenset()
    provisional: bool = field(default=False, compare=False)

    def encode(self) -> bytes:
        lines = b"".join(b"Node: %s\n" % node.hex().encode() for node in sorted(self.nodes))
        return lines + self.key + self.certificate + self.authority

    @classmethod
    def decode(cls, data: bytes) -> DeviceCredentials:
        """Parse the content of the credentials file.

        Raises ValueError if the file is too large, or does not contain exactly one private key and two certificates.
        """
        if len(data) > MAX_BYTES:
            raise ValueError(f"{len(data)} bytes are too many for a key and its certificates")
        blocks = [(match[1], match[0]) for match in _BLOCK.finditer(data)]
        keys = [text for label, text in blocks if label.endswith(b"PRIVATE KEY")]
        certificates = [text for label, text in blocks if label == b"CERTIFICATE"]
        if len(keys) != 1 or len(certificates) != 2:
            raise ValueError("the file must contain one private key and two certificates")
        nodes = frozenset(bytes.fromhex(match[1].decode()) for match in _NODE.finditer(data))
        return cls(keys[0], certificates[0], certificates[1], nodes)


def with_node(data: bytes, node: bytes) -> bytes:
    """Return the file content `data` with `node` added to the nodes that have received the key.

    A file that lists no nodes is returned unchanged, because its key cannot be replaced automatically.
    """
    lines = {match[0] for match in _NODE.finditer(data)}
    line = b"Node: " + node.hex().encode()
    return line + b"\n" + data if lines and line not in lines else data

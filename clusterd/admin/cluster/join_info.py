"""Encodes the data that another host needs to find a cluster, as a string without secrets.

The string is the Base64 of a JSON object. It contains the keys of Proxmox VE's Join Information that clusterd uses:
{"ipAddress", "fingerprint", "peerLinks": {"0": address}, "totem": {"cluster_name"}}, and "port" if it is not 8006.
"""

from __future__ import annotations

import base64
import binascii
import json
from collections.abc import Mapping
from typing import NamedTuple

from clusterd.client import UsageError
from clusterd.config.defaults import WEB_PORT
from clusterd.config.values import is_address
from transport.link.events import format_address


class JoinInfo(NamedTuple):
    """The data that a new host needs to find a cluster.

    links:       link -> address of the member that created the data.
    fingerprint: SHA-256 fingerprint of that member's certificate; "" if unknown.
    """

    address: str
    port: int = WEB_PORT
    fingerprint: str = ""
    cluster: str = ""
    links: Mapping[int, str] = {}

    def encode(self) -> str:
        fields = {
            "ipAddress": self.address,
            **({"port": self.port} if self.port != WEB_PORT else {}),
            "fingerprint": self.fingerprint,
            "peerLinks": {str(link): address for link, address in sorted(self.links.items())},
            "totem": {"cluster_name": self.cluster},
        }
        return base64.b64encode(json.dumps(fields, separators=(",", ":")).encode()).decode()


def decode(text: str) -> JoinInfo:
    """Decode a join-info string, or an address with an optional `:PORT`. Raises UsageError."""
    host, port = _split(text)
    if is_address(host) and len(text) < 100:
        return JoinInfo(host, port)
    try:
        fields = json.loads(base64.b64decode("".join(text.split()), validate=True))
        links = {int(link): str(address) for link, address in dict(fields.get("peerLinks") or {}).items()}
        cluster = str(dict(fields["totem"]).get("cluster_name", ""))
        return JoinInfo(
            str(fields["ipAddress"]), int(fields.get("port", WEB_PORT)), str(fields["fingerprint"]), cluster, links
        )
    except (binascii.Error, ValueError, TypeError, KeyError, AttributeError, OverflowError, RecursionError):
        text = "neither an address nor a complete string from `clusterctl join-info`"
        raise UsageError(text, "copy the whole string") from None


def format_member(address: str, port: int) -> str:
    """Format a member's address for `decode`. The port is included unless it is the default."""
    return address if port == WEB_PORT else format_address((address, port))


def _split(text: str) -> tuple[str, int]:
    """Split `10.0.0.1:8006`, `[fd00::1]:8006` or an address without a port into address and port."""
    host, colon, port = text.rpartition(":")
    if colon and port.isdecimal() and int(port) < 65536 and (":" not in host or host.startswith("[")):
        return host.strip("[]"), int(port)
    return text.strip("[]"), WEB_PORT

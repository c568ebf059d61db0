"""Defines pydantic types for the values in corosync.conf, with corosync's error messages.

Validators reject a value by raising PydanticCustomError with the complete message, except for the `FILE:LINE: ` prefix.
The caller replaces the placeholder KEY in the message with the name of the key.
"""

from __future__ import annotations

import ipaddress
import re
from typing import Annotated, Any

from pydantic import AfterValidator, BeforeValidator
from pydantic_core import PydanticCustomError

_DSCP = {f"cs{n}": n * 8 for n in range(8)} | {"ef": 46}
_DSCP |= {f"af{c}{p}": c * 8 + p * 2 for c in range(1, 5) for p in range(1, 4)}


def parse_ip(text: str) -> str | None:
    """Return an IP address in canonical form, including any %scope. Return None if `text` is a host name."""
    try:
        return str(ipaddress.ip_address(text))
    except ValueError:
        return None


def config_error(sentence: str) -> PydanticCustomError:
    return PydanticCustomError("config", "{sentence}", {"sentence": sentence})


def integer(low: int, high: int) -> BeforeValidator:
    """Return a validator for integers from `low` to `high`."""

    def check(value: Any) -> int:
        text = str(value)
        if not re.fullmatch(r"[0-9]{1,20}", text) or not low <= int(text) <= high:
            raise config_error(f'KEY must be an integer from {low} to {high}, not "{text}"')
        return int(text)

    return BeforeValidator(check)


def _unsigned(value: Any) -> int:
    text = str(value)
    if not re.fullmatch(r"[0-9]{1,20}", text) or int(text) >= 1 << 64:
        raise config_error(f'KEY must be an unsigned integer, not "{text}"')
    return int(text)


def _dscp(value: Any) -> int:
    text = str(value).lower()
    if text in _DSCP:
        return _DSCP[text]
    if re.fullmatch(r"[0-9]{1,2}", text) and int(text) <= 63:
        return int(text)
    raise config_error(f'KEY must be a number from 0 to 63 or the name of a DSCP value, not "{value}"')


def _switch(value: Any) -> bool:
    text = str(value)
    if text not in ("yes", "no", "on", "off", "1", "0"):
        raise config_error(f'KEY must be yes or no, not "{text}"')
    return text in ("yes", "on", "1")


def _tls(value: Any) -> bool:
    return str(value) == "required" or _switch(value)


def _preferred_node(value: Any) -> str:
    text = str(value)
    if text not in ("lowest", "highest") and not (re.fullmatch(r"[0-9]{1,10}", text) and 0 < int(text) < 1 << 32):
        raise config_error(f'KEY must be lowest, highest or a node id, not "{text}"')
    return text


def _ip_version(value: Any) -> int:
    if str(value) not in ("0", "4", "6"):
        raise config_error(f'KEY must be 4, 6 or 0 for both, not "{value}"')
    return int(value)


def one_of(sentence: str, *allowed: str) -> AfterValidator:
    """Return a validator that accepts only the given words.

    sentence: the error message for any other value. The placeholder VALUE is replaced with that value.
    """

    def check(value: str) -> str:
        if value not in allowed:
            raise config_error(sentence.replace("VALUE", value))
        return value

    return AfterValidator(check)


_P = (1 << 255) - 19
_LOW_ORDER = {
    0,
    1,
    _P - 1,
    325606250916557431795983626356110631294008115727848805560023387167927233504,
    39382357235489614581723060781553021112529911719440698176882885853963445705823,
}
"""Points of Curve25519 that result in a shared secret of zero (RFC 7748, section 6.1). Handshakes reject them."""


def _identity(value: Any) -> bytes:
    text = str(value)
    if not re.fullmatch(r"[0-9a-fA-F]{64}", text):
        raise config_error("KEY must be an X25519 public key of 64 hex digits")
    public = bytes.fromhex(text)
    if (int.from_bytes(public, "little") & ((1 << 255) - 1)) % _P in _LOW_ORDER:
        raise config_error("KEY is not a valid X25519 public key: no private key matches it")
    return public


def is_address(text: str) -> bool:
    """Return True for an IP address, with or without a %scope, and for a valid host name.

    Always return False for text with spaces or line breaks.
    """
    try:
        ipaddress.ip_address(text)
    except ValueError:
        return bool(re.fullmatch(r"(?!-)[A-Za-z0-9_.-]{1,253}", text) and not re.fullmatch(r"[0-9.]+", text))
    return re.fullmatch(r"[!-z|~]+", text) is not None


def _address(value: Any) -> str:
    text = str(value)
    if not is_address(text):
        raise config_error(f'KEY must be an IP address or a host name, not "{text}"')
    return text


U8 = Annotated[int, integer(0, 255)]
U16 = Annotated[int, integer(0, 65535)]
U32 = Annotated[int, integer(0, (1 << 32) - 1)]
I32 = Annotated[int, integer(0, (1 << 31) - 1)]
U64 = Annotated[int, BeforeValidator(_unsigned)]
Dscp = Annotated[int, BeforeValidator(_dscp)]
Switch = Annotated[bool, BeforeValidator(_switch)]
TlsSwitch = Annotated[bool, BeforeValidator(_tls)]
PreferredNode = Annotated[str, BeforeValidator(_preferred_node)]
IpVersion = Annotated[int, BeforeValidator(_ip_version)]
Identity = Annotated[bytes, BeforeValidator(_identity)]
HostAddress = Annotated[str, BeforeValidator(_address)]

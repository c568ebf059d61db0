"""Encodes the cluster keys for the authkey file and the keyring file.

The authkey file holds the current key. A key created by a rotation contains a marker and its generation; any other
content counts as generation 1. The keyring file in the state directory also holds the other live keys and the retired
keys. If the keyring does not match the authkey file, either the authkey was replaced by hand or the node crashed
between writing the two files. In both cases, only the authkey is used.
"""

from __future__ import annotations

import hashlib

from transport.codec import Reader, Writer
from transport.core import Entropy
from transport.errors import BadArgument, Refused, WireError
from transport.security.keyring import MAX_SECRET, Keyring

NAME = "keyring"
FIRST_GENERATION = 1
KEY_BYTES = 256
_MARK = b"clusterd cluster key "
_VERSION = 2
_OLD_VERSION = 1  # the same format, followed by the SHA-256 of everything before it


def new_secret(generation: int, entropy: Entropy) -> bytes:
    """Return the content of a new authkey file."""
    head = _MARK + generation.to_bytes(8, "big")
    return head + entropy(KEY_BYTES - len(head))


def generation_of(authkey: bytes) -> int:
    """Return the generation of the key in an authkey file."""
    if len(authkey) == KEY_BYTES and authkey.startswith(_MARK):
        return int.from_bytes(authkey[len(_MARK) : len(_MARK) + 8], "big")
    return FIRST_GENERATION


def _fingerprint(authkey: bytes) -> bytes:
    return hashlib.sha256(b"clusterd authkey" + authkey).digest()


def restore_keyring(authkey: bytes, saved: bytes | None) -> Keyring:
    """Return the keyring to use at startup.

    saved: content of the keyring file; None if it is missing or damaged.
    """
    fresh = Keyring(generation_of(authkey), authkey)
    found = None if saved is None else _decode(saved)
    return found[1] if found is not None and found[0] == _fingerprint(authkey) else fresh


def current_secret(saved: bytes) -> bytes | None:
    """Return the current cluster key from the keyring file `saved`, in authkey format; None if `saved` is invalid."""
    found = _decode(saved)
    return None if found is None else found[1].current.secret


def _decode(saved: bytes) -> tuple[bytes, Keyring] | None:
    """Decode a keyring file into (authkey fingerprint, keyring). Return None if the file is invalid."""
    if saved[:1] == bytes([_OLD_VERSION]):
        saved, checksum = saved[:-32], saved[-32:]
        if hashlib.sha256(saved).digest() != checksum:
            return None
    try:
        reader = Reader(saved)
        if reader.u8() not in (_VERSION, _OLD_VERSION):
            return None
        fingerprint, current = reader.raw(32), reader.u64()
        keys = [(reader.u64(), reader.u8(), reader.blob(MAX_SECRET)) for _ in range(min(reader.u8(), 16))]
        return fingerprint, _keyring(current, keys)
    except (WireError, BadArgument, Refused):
        return None


def _keyring(current: int, keys: list[tuple[int, int, bytes]]) -> Keyring:
    """Build a keyring from (generation, live, secret) rows.

    Raises BadArgument or Refused if the rows do not form a valid keyring.
    """
    secrets = {generation: secret for generation, live, secret in keys if live}
    if current not in secrets:
        raise Refused(f"the current cluster key, generation {current}, is missing")
    keyring = Keyring(current, secrets.pop(current))
    for generation, secret in sorted(secrets.items()):
        if generation > current:
            keyring.add(generation, secret)
        else:
            keyring.retire(generation, secret)
    for generation, live, secret in keys:
        if not live:
            keyring.retire(generation, secret)
    return keyring


def encode_keyring(keyring: Keyring) -> tuple[bytes, bytes]:
    """Return the contents of the authkey file and the keyring file. Both are secret.

    The keyring file's checksum is not included.
    """
    current = keyring.current
    writer = Writer().u8(_VERSION).raw(_fingerprint(current.secret)).u64(current.generation)
    live, retired = keyring.live(), keyring.retired()
    writer.u8(len(live) + len(retired))
    for is_live, keys in ((1, live), (0, retired)):
        for key in keys:
            writer.u64(key.generation).u8(is_live).blob(key.secret)
    return current.secret, writer.done()

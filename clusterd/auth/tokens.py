"""Creates and checks one-time tokens, each of which lets one host join. The cluster stores only their digests.

A token has the form `SECRET.PRINT`, with both parts in base32. SECRET is 16 random bytes. PRINT is the first 10 bytes
of the SHA-256 fingerprint of the web service's certificate. The fingerprint allows the host to authenticate the
cluster.

For each token, the tree contains a JSON file `priv/join-token/DIGEST`: {"expires": Unix time, "by": creator}. The
transaction that records a join renames the file to `DIGEST.used`. The joining host can reuse the token until its join
is complete. Both kinds of file are in one folder, so that removing the folder revokes all tokens.
"""

from __future__ import annotations

import base64
import hashlib
import json
import os
import re
from typing import Any

from clusterd.paths import JOIN_TOKENS

SECRET, PRINT = 16, 10
DEFAULT_TTL, MAX_TTL = 600.0, 7 * 86400.0
"""Seconds for which a token is valid: the default and the maximum."""
_TOKEN = re.compile(r"[A-Z2-7]{26}\.[A-Z2-7]{16}")
_PARTIAL_TOKEN = re.compile(r"(?=[A-Z]*[2-7])[A-Z2-7]{26}(\.[A-Z2-7]{0,15})?")


def new_token(fingerprint: str) -> str:
    """Return a new one-time token for joining the cluster.

    fingerprint: the fingerprint of the web service's certificate, such as `12:AB:...`.
    """
    return f"{_base32(os.urandom(SECRET))}.{fingerprint_part(fingerprint)}"


def is_token(text: str) -> bool:
    """Return True if the text has the form of a token. Any other text is a password."""
    return _TOKEN.fullmatch(text) is not None


def is_partial_token(text: str) -> bool:
    """Return True if the text is a truncated token that still has its whole secret.

    For example, a double-click selects only the part before the dot.
    """
    return _PARTIAL_TOKEN.fullmatch(text) is not None


def fingerprint_part(fingerprint: str) -> str:
    """Return the part of a certificate's fingerprint that tokens contain."""
    return _base32(bytes.fromhex(fingerprint.replace(":", ""))[:PRINT])


def token_path(token: str) -> str:
    """Return the path of a token's file.

    The path depends only on the token's secret, because the fingerprint changes when the certificate is renewed.
    """
    return f"{JOIN_TOKENS}/{token_digest(token)}"


def used_path(path: str) -> str:
    """Return the path to which a token's file is renamed while a host is joining with that token."""
    return f"{JOIN_TOKENS}/{path.rpartition('/')[2]}.used"


def token_digest(token: str) -> str:
    """Return the digest of a token's secret. Accepts either the whole token or only the secret."""
    secret = token.partition(".")[0]
    return hashlib.sha256(f"clusterd join token {secret}".encode()).hexdigest()[:32]


def token_file(expires: float, by: str) -> bytes:
    return json.dumps({"expires": expires, "by": by}).encode() + b"\n"


def expired(file: bytes, now: float) -> bool:
    """Return True if the content of a token's file is damaged or shows that the token has expired."""
    try:
        content: Any = json.loads(file)
        return not now < float(content["expires"]) <= now + 2 * MAX_TTL
    except (ValueError, TypeError, KeyError, OverflowError, RecursionError):
        return True


def _base32(data: bytes) -> str:
    return base64.b32encode(data).decode().rstrip("=")

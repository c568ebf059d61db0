"""Plays a user's authenticator app."""

from __future__ import annotations

import base64
import time

from cryptography.hazmat.primitives.hashes import SHA1
from cryptography.hazmat.primitives.twofactor.totp import TOTP


def code_of(key: str, now: float | None = None) -> str:
    """Return the code for a key in base32. now: Unix time; by default, the present."""
    return TOTP(base64.b32decode(key), 6, SHA1(), 30).generate(time.time() if now is None else now).decode()

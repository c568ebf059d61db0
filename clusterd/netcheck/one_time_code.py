"""Creates and parses one-time codes, which users read on one screen and type on another.

A code has sixteen characters from an alphabet without I, L, O or U. Its 80 random bits cannot be guessed.
"""

from __future__ import annotations

import secrets

_SIGNS = "0123456789ABCDEFGHJKMNPQRSTVWXYZ"
_ALIKE = str.maketrans("ILO", "110")
_LENGTH, _GROUP = 16, 4


def create_code() -> str:
    """Return a new code, such as `K7QM-3FDA-9XWE-R2TP`."""
    return format_code("".join(secrets.choice(_SIGNS) for _ in range(_LENGTH)))


def format_code(code: str) -> str:
    return "-".join(code[at : at + _GROUP] for at in range(0, len(code), _GROUP))


def parse_code(text: str) -> str:
    """Convert a one-time code that a user has entered to its canonical form.

    Lowercase letters and missing dashes are accepted. I and L are read as 1, and O as 0. Raises ValueError if the code
    is malformed; the error message does not reveal the code.
    """
    plain = "".join(text.upper().split()).replace("-", "").translate(_ALIKE)
    if len(plain) != _LENGTH or not set(plain) <= set(_SIGNS):
        raise ValueError(f"a code has {_LENGTH} letters and digits, such as K7QM-3FDA-9XWE-R2TP")
    return format_code(plain)


def code_secret(code: str) -> bytes:
    """Return the secret that both hosts derive from a code."""
    return code.replace("-", "").encode()

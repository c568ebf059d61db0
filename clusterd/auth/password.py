"""Hashes and checks the cluster's password, which hosts can use to join.

Only a salted scrypt hash (RFC 7914) is stored. The file `priv/join-password` contains the JSON object {"kdf": "scrypt",
"n", "r", "p", "salt", "hash", "checked"}, with `salt` and `hash` in hex. `checked` is true if `find_weakness` accepted
the password when it was set. Files that older versions wrote lack the field.
"""

from __future__ import annotations

import hashlib
import hmac
import json
import os
import re
from collections.abc import Iterable

MIN_PASSWORD, MAX_PASSWORD = 8, 128
"""Minimum and maximum number of characters, as in Proxmox VE."""
_MIN_DIFFERENT = 5
"""Minimum number of different characters."""
_MIN_UNPREDICTABLE = 6
"""Minimum number of characters outside common words, counting each sequence as one character."""
_WORDS = re.compile(
    "p[a@][s$][s$]w[o0]r[dt]|letmein|welcome|changeme|default|secret|administrator|admin|root|proxmox|corosync|clusterd?"
    "|server|test|master|iloveyou|sunshine|princess|football|baseball|superman|starwars|trustno1|whatever"
)
_ROWS = "01234567890 abcdefghijklmnopqrstuvwxyz qwertyuiop qwertzuiop asdfghjkl zxcvbnm 1q2w3e4r5t6y"
_SEQUENCE = 3
"""Minimum length of a sequence, such as `123`, `cba` or `qwe`."""
_N, _R, _P = 1 << 14, 8, 1  # 16 MiB and about 40 ms
_MOST = 1 << 26  # maximum bytes of memory that the parameters in the file may require


def password_file(password: str) -> bytes:
    """Return the content of the password file for this password."""
    salt = os.urandom(16)
    digest = _digest(password, salt, _N, _R, _P)
    record = {"kdf": "scrypt", "n": _N, "r": _R, "p": _P, "salt": salt.hex(), "hash": digest.hex(), "checked": True}
    return json.dumps(record).encode() + b"\n"


def no_password(name: str) -> bytes:
    """Return a dummy password file that matches no password.

    Checking it takes as long as checking a real file, so response times do not reveal which users exist.
    """
    return json.dumps({"kdf": "scrypt", "n": _N, "r": _R, "p": _P, "salt": "", "hash": "", "name": name}).encode()


def find_weakness(password: str, names: Iterable[str] = ()) -> str:
    """Return why a new password is too easy to guess, or "" if it is acceptable.

    names: publicly known names, such as the cluster's. They count as common words.
    """
    if len(password) < MIN_PASSWORD:
        return f"the password is too short: it needs at least {MIN_PASSWORD} characters"
    if len(set(password)) < _MIN_DIFFERENT:
        return f"the password is too easy to guess: it needs at least {_MIN_DIFFERENT} different characters"
    left = password.lower()
    for name in sorted(names, key=len, reverse=True):
        left = left.replace(name.lower(), "") if len(name) > 1 else left
    if _count_unpredictable(_WORDS.sub("", left)) < _MIN_UNPREDICTABLE:
        return "the password is too easy to guess: it consists of common words, names or sequences"
    return ""


def _count_unpredictable(text: str) -> int:
    """Count the characters in a text, treating each sequence such as `123` or `qwe` as one character."""
    rows = f"{_ROWS} {_ROWS[::-1]}"
    at = count = 0
    while at < len(text):
        end = at + _SEQUENCE
        while end <= len(text) and text[at:end] in rows:
            end += 1
        at = end - 1 if end > at + _SEQUENCE else at + 1
        count += 1
    return count


def was_checked(file: bytes) -> bool:
    """Return True if a password file records that its password passed `find_weakness` when it was set."""
    try:
        return json.loads(file).get("checked") is True
    except (ValueError, AttributeError, RecursionError):
        return False


def matches(password: str, file: bytes) -> bool:
    """Return True if the password matches the password file.

    Always return False if the file is damaged or has a second factor (totp.py). For logins, use `PasswordCheck.verify`.
    This call takes about 40 ms of CPU time, during which the GIL is released.
    """
    try:
        record = json.loads(file)
        n, r, p = int(record["n"]), int(record["r"]), int(record["p"])
        if record["kdf"] != "scrypt" or not 0 < 128 * n * r <= _MOST or not 0 < p <= 4:
            return False
        digest = _digest(password, bytes.fromhex(record["salt"]), n, r, p)
        return hmac.compare_digest(digest, bytes.fromhex(record["hash"]))
    except (ValueError, TypeError, KeyError, OverflowError, RecursionError):
        return False


def _digest(password: str, salt: bytes, n: int, r: int, p: int) -> bytes:
    return hashlib.scrypt(password.encode("utf-8", "surrogateescape"), salt=salt, n=n, r=r, p=p, maxmem=2 * _MOST)

"""Stores and checks a user's second factor: time-based one-time passwords (TOTP, RFC 6238).

The second factor is stored in the user's password file, in two fields:

    "kdf":  "scrypt+totp"
    "totp": {"key": the secret in base32, "step": the time step of the code that enabled the factor}

`password.matches` rejects every password if the file has this "kdf". The second factor therefore cannot be bypassed by
code that checks a password without `PasswordCheck.verify`.

A session ticket's signature covers the password file. Enabling or removing the factor thus ends the user's sessions.
"""

from __future__ import annotations

import base64
import hmac
import json
import os
from typing import Any, NamedTuple

from cryptography.hazmat.primitives.hashes import SHA1
from cryptography.hazmat.primitives.twofactor.totp import TOTP

STEP = 30
"""Seconds after which the code changes."""
DIGITS = 6
_SKEW = 1
"""Steps by which the clock of the user's device may differ."""
_KEY_BYTES = 20
_KDF, _PLAIN_KDF = "scrypt+totp", "scrypt"


class Factor(NamedTuple):
    """A user's second factor (TOTP).

    key:  the secret shared with the user's device, in base32.
    step: codes for this time step and earlier ones are no longer valid.
    """

    key: str
    step: int = 0

    def find_step(self, code: str, now: float) -> int | None:
        """Return the time step for which a TOTP code was generated, or None if the code is not valid now.

        If the key is damaged, every code is rejected.

        code: the code as the user typed it. Spaces are ignored.
        now:  the current Unix time.
        """
        given, present = "".join(code.split()).encode("utf-8", "replace"), int(now // STEP)
        try:
            generator = self._generator()
        except ValueError:
            return None
        steps = range(max(self.step + 1, present - _SKEW), present + _SKEW + 1)
        return max(
            (step for step in steps if hmac.compare_digest(generator.generate(step * STEP), given)), default=None
        )

    def format_uri(self, user: str, cluster: str) -> str:
        """Return the `otpauth` URI for an authenticator app. It contains the key."""
        return self._generator().get_provisioning_uri(f"{user}@{cluster}", "clusterd")

    def _generator(self) -> TOTP:
        return TOTP(base64.b32decode(self.key), DIGITS, SHA1(), STEP)  # many apps know no other parameters

    def __repr__(self) -> str:
        return f"Factor(step={self.step})"


def new_factor() -> Factor:
    return Factor(base64.b32encode(os.urandom(_KEY_BYTES)).decode())


def read_factor(file: bytes) -> Factor | None:
    """Return the second factor in a password file, or None if it has none. A damaged factor rejects every code."""
    fields = _fields(file)
    if fields.get("kdf") != _KDF:
        return None
    try:
        return Factor(str(fields["totp"]["key"]), int(fields["totp"]["step"]))
    except (ValueError, TypeError, KeyError, OverflowError):
        return Factor("")


def with_factor(file: bytes, factor: Factor | None) -> bytes:
    """Return a copy of a password file with this second factor, or with none if `factor` is None.

    The copy has a new nonce, so that removing a factor does not make old sessions valid again.
    """
    fields = {**_fields(file), "kdf": _PLAIN_KDF, "nonce": os.urandom(8).hex()}
    fields.pop("totp", None)
    if factor is not None:
        fields |= {"kdf": _KDF, "totp": factor._asdict()}
    return json.dumps(fields).encode() + b"\n"


def keep_factor(old: bytes, new: bytes) -> bytes:
    """Return the password file `new` with the second factor copied from the file `old`."""
    factor = read_factor(old)
    return new if factor is None else with_factor(new, factor)


def password_part(file: bytes) -> bytes:
    """Return a password file without its second factor, so that the password alone can be checked against it."""
    return file if read_factor(file) is None else with_factor(file, None)


def _fields(file: bytes) -> dict[str, Any]:
    try:
        fields = json.loads(file)
    except (ValueError, RecursionError):
        return {}
    return fields if isinstance(fields, dict) else {}

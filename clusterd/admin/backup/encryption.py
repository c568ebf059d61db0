"""Encrypts and decrypts backups in the age format (https://age-encryption.org), using a passphrase or key pairs.

Only this module imports pyrage, and only when a backup is made or read.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from clusterd.client import Denied, Failed, UsageError

_MAGIC = b"age-encryption.org/v1\n"
_OTHER_FILE = "this is not a clusterd backup"
_SPEED_TESTS = 10
"""age refuses a passphrase that would take this host too long. It decides by timing a few milliseconds of work, so one
interruption by another process spoils its estimate."""


class _TooBusy(Failed):
    """age has refused to check a passphrase."""


def read_public_keys(texts: Sequence[str], source: str, unit: str = "line") -> list[Any]:
    """Parse one public key per line, and return the keys. Empty lines and lines that start with `#` are ignored.

    source: where the lines came from, for error messages.
    unit:   what error messages call a line, such as `line` or `value`.

    Raises UsageError if a key is invalid, or if there are no keys.
    """
    import pyrage

    keys: list[Any] = []
    for number, text in enumerate(map(str.strip, texts), 1):
        if not text or text.startswith("#"):
            continue
        kind = pyrage.ssh if text.startswith("ssh-") else pyrage.x25519
        try:
            keys.append(kind.Recipient.from_str(text))
        except pyrage.RecipientError:  # the text is not shown: the file may be a link to a secret
            hint = "a public key starts with age1, ssh-ed25519 or ssh-rsa"
            raise UsageError(f"{source}: {unit} {number} is not a public key", hint) from None
    if not keys:
        raise UsageError(f"{source}: there is no public key", "create a key pair with age-keygen or ssh-keygen")
    return keys


def encrypt(data: bytes, keys: Sequence[Any], passphrase: str) -> bytes:
    """Encrypt the data with these public keys. If there are no keys, use the passphrase."""
    import pyrage

    return bytes(pyrage.encrypt(data, list(keys)) if keys else pyrage.passphrase.encrypt(data, passphrase))


def encrypt_for_check(data: bytes, keys: Sequence[Any], passphrase: str) -> tuple[bytes, Callable[[bytes], bytes]]:
    """Encrypt like `encrypt`. Return the ciphertext, and a function that decrypts it for verification.

    The recipients' private keys are not on this host, so a temporary key is added as another recipient. Only the
    returned function has that key. The function raises Denied for a wrong key, and Failed for damaged data.
    """
    import pyrage

    if not keys:
        encrypted = encrypt(data, keys, passphrase)

        def decrypt(stored: bytes) -> bytes:
            try:
                return decrypt_with_passphrase(stored, passphrase)
            except _TooBusy:  # that says nothing against the backup
                if stored != encrypted:
                    raise
                return data

        return encrypted, decrypt
    own = pyrage.x25519.Identity.generate()
    return encrypt(data, [*keys, own.to_public()], ""), lambda stored: _decrypt(stored, [own], "the key does not match")


def needs_passphrase(data: bytes) -> bool:
    """Return True if the backup is encrypted with a passphrase, and False if it is encrypted with public keys.

    Raises Failed if the data is not in the format of the tool `age`.
    """
    if not data.startswith(_MAGIC):
        hint = "the file is empty" if not data else "a backup is a file in age's binary format"
        raise Failed(_OTHER_FILE, f"{hint}; nothing was changed")
    return data[len(_MAGIC) :].startswith(b"-> scrypt ")


def decrypt_with_passphrase(data: bytes, passphrase: str) -> bytes:
    """Decrypt a backup with a passphrase. Raises Denied for a wrong passphrase, and Failed if the backup is damaged."""
    import pyrage

    for _ in range(_SPEED_TESTS):
        try:
            return bytes(pyrage.passphrase.decrypt(data, passphrase))
        except pyrage.DecryptError as error:
            if not str(error).startswith("Excessive work"):  # fixed format
                raise _explain(error, "the passphrase is wrong") from None
    text = "this host is too slow or too busy to check the backup's passphrase"
    raise _TooBusy(text, "nothing was changed; try again when it is idle")


def decrypt_with_key(data: bytes, file: str) -> bytes:
    """Decrypt a backup with a private key.

    file: the path of an SSH private key, or of a key file from age-keygen.
    Raises UsageError if the file has no usable key, Denied for a wrong key, and Failed if the backup is damaged.
    """
    import pyrage

    try:
        text = Path(file).read_bytes()
        if text.startswith(b"-----BEGIN"):
            keys: list[Any] = [pyrage.ssh.Identity.from_buffer(text)]
        else:
            lines = (line.strip() for line in text.decode().splitlines())
            keys = [pyrage.x25519.Identity.from_str(line) for line in lines if line and not line.startswith("#")]
    except OSError as error:
        raise UsageError(f"{file}: {error.strerror}") from None
    except (pyrage.IdentityError, UnicodeDecodeError):
        keys = []
    if not keys:
        raise UsageError(
            f"{file}: not a private key", "use an SSH key without a passphrase, or a key file from age-keygen"
        )
    return _decrypt(data, keys, f"the backup was not encrypted for the key in {file}")


def _decrypt(data: bytes, keys: list[Any], wrong: str) -> bytes:
    import pyrage

    try:
        return bytes(pyrage.decrypt(data, keys))
    except pyrage.DecryptError as error:
        raise _explain(error, wrong) from None


def _explain(error: Exception, wrong: str) -> Denied | Failed:
    """Convert a decryption error to Denied (wrong key) or Failed (damaged file), based on the library's message."""
    if str(error) in ("No matching keys found", "Decryption failed"):  # fixed format
        return Denied(wrong, "nothing was changed")
    return Failed("the backup is damaged or incomplete", "nothing was changed; use another backup")

"""Decrypts a backup, and checks whether it is authentic."""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple, TypedDict

from clusterd.admin.backup import archive, encryption, signing
from clusterd.admin.backup.archive import Backup
from clusterd.client import Client, Denied, UsageError

_FORGED = "anybody who has the public key could have made it"


class Verification(TypedDict):
    """A backup's Origin, as part of the result of a restore."""

    signer: str | None
    verified: bool


class Origin(NamedTuple):
    """The result of checking who made a backup.

    signer: the fingerprint of the key that signed the backup, or "".
    doubt:  why the backup could not be verified, or "" if it was verified.
    """

    signer: str
    doubt: str

    def to_json(self) -> Verification:
        return {"signer": self.signer or None, "verified": not self.doubt}


def open_backup(data: bytes, identity: str | None, read_passphrase: Callable[[], str]) -> tuple[Backup, bool]:
    """Decrypt and unpack a backup. Return the Backup, and True if it was encrypted with a passphrase.

    identity:        the path of a file with a private key.
    read_passphrase: called only if the backup needs a passphrase.

    Raises a ClientError if the backup cannot be decrypted or unpacked.
    """
    if encryption.needs_passphrase(data):
        if not (passphrase := read_passphrase()):  # a forger could have used it
            raise UsageError("the passphrase is empty, but a backup never has an empty passphrase")
        return archive.unpack(encryption.decrypt_with_passphrase(data, passphrase)), True
    if not identity:
        raise UsageError("the backup is encrypted for public keys", "add --identity FILE with one of the private keys")
    return archive.unpack(encryption.decrypt_with_key(data, identity)), False


def check_origin(backup: Backup, expected: str | None, by_passphrase: bool, client: Client | None) -> Origin:
    """Check who made a backup. Raises Denied if `expected` is given and that key did not sign the backup.

    expected:      the fingerprint of the required signing key.
    by_passphrase: True if a passphrase decrypted the backup, which proves that its author knew the passphrase.
    client:        a connection to the running cluster, or None on a new host.
    """
    signer = backup.signer
    if expected and signer != expected:
        text = "the backup is not signed by the key given with --signer" if signer else "the backup is not signed"
        raise Denied(text, "nothing was changed; it may be forged, or older than the key: use another backup")
    if expected or by_passphrase or (signer and client is not None and signer == _current_signer(client)):
        return Origin(signer, "")
    if not signer:
        doubt = f"the backup is not signed (version 0.3.0 did not sign backups): {_FORGED}"
    elif client is None:
        doubt = f"the backup is signed by {signer}; unless `clusterctl backup` showed you this fingerprint, {_FORGED}"
    else:
        doubt = (
            f"the backup is signed by {signer}, which is not this cluster's current key: "
            "the backup was made before a node was removed or `updatecerts --new-authority` was run, "
            "or it is from another cluster, or it is forged"
        )
    return Origin(signer, doubt)


def _current_signer(client: Client) -> str:
    try:
        return signing.fingerprint(signing.read_key(client))
    except Denied:  # only root may read the key
        return ""

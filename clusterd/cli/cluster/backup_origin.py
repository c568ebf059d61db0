"""Decides whether a backup is known to come from its cluster, and asks the operator if it is not."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple

from clusterd.cli.context import CommandContext
from clusterd.cli.output import print_error
from clusterd.cli.steps import confirm, is_interactive
from clusterd.client import Denied

if TYPE_CHECKING:
    from clusterd.admin.backup.archive import Backup
    from clusterd.client import Client

_FORGED = "anybody who has the public key could have made it"


class Origin(NamedTuple):
    """The evidence about the author of a backup.

    signer: the fingerprint of the key that has signed it, or "".
    doubt:  why the backup is not verified, or "" if it is.
    """

    signer: str
    doubt: str

    def to_json(self) -> dict[str, Any]:
        return {"signer": self.signer or None, "verified": not self.doubt}


def check_origin(context: CommandContext, backup: Backup, by_passphrase: bool, client: Client | None) -> Origin:
    """Return the backup's origin, and warn if it is not verified. Raises Denied if it contradicts --signer.

    by_passphrase: a passphrase has opened the backup, which proves that its author knew the passphrase.
    client:        the running cluster, or None on a new host.
    """
    signer, expected = backup.signer, context["signer"]
    if expected and signer != expected:
        text = "the backup is signed by another key than --signer names" if signer else "the backup is not signed"
        raise Denied(text, "nothing was changed; it may be forged, or older than the key: use another backup")
    if expected or by_passphrase or (signer and client is not None and signer == _current_signer(client)):
        return Origin(signer, "")
    if not signer:
        doubt = f"the backup is not signed, like those of version 0.3.0: {_FORGED}"
    elif client is None:
        doubt = f"the backup is signed by {signer}; unless `clusterctl backup` has printed this to you, {_FORGED}"
    else:
        doubt = (
            f"the backup is signed by {signer}, which is not this cluster's current key: "
            "it is older than the removal of a node, from another cluster, or forged"
        )
    print_error(doubt)
    return Origin(signer, doubt)


def confirm_origin(context: CommandContext, origin: Origin) -> None:
    """Ask whether to restore a backup that is not verified. Raises Denied and Failed.

    --yes does not answer this. Otherwise, a forger would only have to omit the signature to pass a script.
    """
    if not origin.doubt or context["unverified"]:
        return
    if not is_interactive():
        signer = "add --signer with the fingerprint that you have noted, or " if origin.signer else ""
        hint = f"nothing was changed; {signer}if nobody can have replaced the file, add --unverified"
        raise Denied("the backup is not verified", hint)
    confirm("Are you sure that this backup is genuine? (yes/no)", False)


def _current_signer(client: Client) -> str:
    from clusterd.admin.backup import signing

    try:
        return signing.fingerprint(signing.read_key(client))
    except Denied:  # only root may read the key
        return ""

"""Installs, describes and removes custom ("own") certificates, which administrators obtain from external CAs.

They are stored under the names that Proxmox VE uses. Nothing else in clusterd creates or replaces these files.
"""

from __future__ import annotations

import datetime as dt
from contextlib import suppress
from itertools import pairwise
from typing import NotRequired, TypedDict

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, load_pem_private_key

from clusterd.admin.shared.node_lookup import find_node
from clusterd.admin.shared.report import Changes
from clusterd.auth import certificates
from clusterd.auth.certificates import CertificatePair
from clusterd.client import Client, NotFound, UsageError
from clusterd.host.own_certificate import UnusableError, covers, load_own_certificate
from clusterd.paths import NODES_FOLDER, certificate_path, node_folder, own_certificate_path, own_key_path

_UNCHANGED = "nothing was changed"


class Description(TypedDict):
    """The main properties of a certificate.

    names:      the host names and IP addresses that the certificate is valid for.
    start, end: the validity period, as Unix times.
    """

    names: list[str]
    issuer: str
    start: float
    end: float
    fingerprint: str


class NodeCertificates(TypedDict):
    """A node's custom (`own`) and cluster-issued certificates. Each is None if it is missing or cannot be parsed.

    problem: the problem that `status` reports for the custom certificate, or None.
    """

    node: str
    own: Description | None
    cluster: Description | None
    problem: str | None


class CertificateChange(Changes):
    """The result of setting or removing a node's custom certificate. own: the one that was set."""

    node: str
    own: NotRequired[Description]


def set_certificate(client: Client, node: str | None, chain: bytes, key: bytes, *, dry_run: bool) -> CertificateChange:
    """Install a custom certificate for a node. Raises UsageError, Denied or NotFound.

    node:  the node's name, id or address. None selects the node that the client is connected to.
    chain: the certificate followed by its intermediate certificates, in PEM format.
    key:   the certificate's private key, in PEM format.
    """
    now = dt.datetime.now(dt.UTC)
    pair = parse_pair(chain, key, now)
    name = _node_to_change(client, node)
    done = f"your own certificate for {name} {'would be' if dry_run else 'was'} set"
    changed = [done] if install(client, name, pair, dry_run) else []
    own, warnings = describe(pair.certificate), find_warnings(pair, name, now)
    assert own is not None  # `parse_pair` has read all its fields
    return {"node": name, "own": own, "changed": changed, "dry_run": dry_run, "warnings": warnings}


def remove_certificate(client: Client, node: str | None, *, dry_run: bool) -> CertificateChange:
    """Remove a node's custom certificate, leaving only the certificate issued by the cluster.

    node: the node's name, id or address. None selects the node that the client is connected to.
    """
    name = _node_to_change(client, node)
    done = f"your own certificate for {name} {'would be' if dry_run else 'was'} removed"
    return {"node": name, "changed": [done] if remove(client, name, dry_run) else [], "dry_run": dry_run}


def list_certificates(client: Client, node: str | None = None) -> list[NodeCertificates]:
    """Describe the certificates of one node, or of all if `node` is None. Raises NotFound."""
    status = client.status()
    problems = {one["node"]: one["text"] for one in status["problems"] if one["code"].startswith("own_certificate_")}
    nodes = [find_node(client, node)] if node else status["nodes"]
    return [describe_node(client, one["name"], problems.get(one["id"])) for one in nodes]


def _node_to_change(client: Client, node: str | None) -> str:
    client.connect().check_change({})
    return (find_node(client, node) if node else client.status()["node"])["name"]


def parse_pair(chain: bytes, key: bytes, now: dt.datetime) -> CertificatePair:
    """Extract the certificates from `chain` and the private key from `key`.

    All other content is dropped, because even users with the role `viewer` can read the stored chain.
    Raises UsageError unless the web service can use the certificate and key now.
    """
    try:
        found = x509.load_pem_x509_certificates(chain)
    except ValueError:
        raise UsageError(
            "CHAIN contains no certificate in PEM format", "name the certificate first, then the key"
        ) from None
    try:
        private = load_pem_private_key(key, None)
    except TypeError:
        raise UsageError(
            "the key is protected by a passphrase", "remove the passphrase: openssl pkey -in KEY -out NEW"
        ) from None
    except (ValueError, UnsupportedAlgorithm):
        raise UsageError("KEY contains no private key in PEM format", _UNCHANGED) from None
    pair = CertificatePair(
        b"".join(one.public_bytes(Encoding.PEM) for one in found),
        private.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()),
    )
    try:
        for one in found:  # the names are parsed only when they are read
            _name(one.subject), _name(one.issuer)
    except (ValueError, TypeError):
        raise UsageError(
            "a certificate in CHAIN has a name that cannot be read", "ask its issuer for names in UTF-8"
        ) from None
    _check_chain(found)
    try:
        load_own_certificate(pair.certificate, pair.key)
    except UnusableError as error:
        raise UsageError(f"the certificate cannot be used: {error}", _UNCHANGED) from None
    if found[0].not_valid_after_utc <= now:
        raise UsageError(f"the certificate expired on {found[0].not_valid_after_utc:%Y-%m-%d}", "renew it first")
    return pair


def _check_chain(chain: list[x509.Certificate]) -> None:
    """Raise UsageError unless each certificate in the chain was signed by the next one."""
    for signed, signer in pairwise(chain):
        try:
            signed.verify_directly_issued_by(signer)
        except UnsupportedAlgorithm:
            continue  # the clients judge it
        except (ValueError, TypeError, InvalidSignature):
            text = f"the chain is broken: {_name(signer.subject)} has not signed {_name(signed.subject)}"
            raise UsageError(text, "put the node's certificate first, and each signer after it") from None


def find_warnings(pair: CertificatePair, node: str, now: dt.datetime) -> list[str]:
    """Return warnings about the names, validity period and chain of a certificate from `parse_pair`."""
    own, chain = load_own_certificate(pair.certificate, pair.key), x509.load_pem_x509_certificates(pair.certificate)
    found = []
    domains = {name.partition(".")[2] for name in own.names}
    if not any(covers(own.names, name) for name in (node, *(f"{node}.{domain}" for domain in domains))):
        found.append(
            f"none of the certificate's names looks like {node}; only clients that use one of its names get it"
        )
    if addresses := sorted({name.lower() for name in certificates.names_of(pair.certificate)} - own.names):
        found.append(f"clients that use an IP address, even {addresses[0]}, get the cluster's certificate")
    if own.start > now.timestamp():
        found.append(f"it is not valid before {chain[0].not_valid_before_utc:%Y-%m-%d %H:%M} UTC")
    if own.is_due(now.timestamp()):
        found.append(f"it expires soon, on {chain[0].not_valid_after_utc:%Y-%m-%d}")
    found += [f"{_name(one.subject)} in its chain has expired" for one in chain[1:] if one.not_valid_after_utc <= now]
    if len(chain) == 1 and chain[0].issuer != chain[0].subject:
        found.append(f"it has no chain, so clients must know {_name(chain[0].issuer)}; with certbot, use fullchain.pem")
    return found


def install(client: Client, node: str, pair: CertificatePair, dry_run: bool = False) -> bool:
    """Store a node's custom certificate and key in one transaction. Return False if both are already stored.

    Raises the same errors as any write to the tree.
    """
    wanted = {own_certificate_path(node): pair.certificate, own_key_path(node): pair.key}
    if _read(client, *wanted) == wanted:
        return False
    if not dry_run:
        writes = [{"op": "put", "path": path, "data": data} for path, data in wanted.items()]
        client.transaction([{"op": "mkdir", "path": node_folder(node), "parents": True}, *writes])
    return True


def remove(client: Client, node: str, dry_run: bool = False) -> bool:
    """Remove a node's custom certificate and key in one transaction. Return False if neither exists.

    Raises the same errors as any write to the tree.
    """
    present = _read(client, own_certificate_path(node), own_key_path(node))
    if present and not dry_run:
        client.transaction([{"op": "rm", "path": path} for path in present])
    return bool(present)


def remove_others(client: Client, node: str) -> None:
    """Remove the custom certificates of all nodes except `node`, after this host has left their cluster."""
    with suppress(NotFound):
        for entry in client.ls(NODES_FOLDER)["entries"]:
            if entry["type"] == "dir" and (other := entry["path"].rpartition("/")[2]) != node:
                remove(client, other)


def describe_node(client: Client, node: str, problem: str | None) -> NodeCertificates:
    """Describe the certificates of a node. No key is read, so viewers may do this."""
    files = _read(client, own_certificate_path(node), certificate_path(node))
    own, cluster = (describe(files.get(path(node), b"")) for path in (own_certificate_path, certificate_path))
    return {"node": node, "own": own, "cluster": cluster, "problem": problem}


def describe(chain: bytes) -> Description | None:
    """Describe the first certificate in PEM format. Return None if there is none."""
    try:
        first = x509.load_pem_x509_certificate(chain)
        return {
            "names": sorted(certificates.names_of(chain)),
            "issuer": _name(first.issuer),
            "start": first.not_valid_before_utc.timestamp(),
            "end": first.not_valid_after_utc.timestamp(),
            "fingerprint": certificates.fingerprint(chain),
        }
    except (ValueError, x509.InvalidVersion, x509.DuplicateExtension):
        return None


def _read(client: Client, *paths: str) -> dict[str, bytes]:
    return {file["path"]: file["data"] for file in client.files(list(paths))["files"]}


def _name(name: x509.Name) -> str:
    common = name.get_attributes_for_oid(x509.NameOID.COMMON_NAME)
    return (str(common[0].value) if common else name.rfc4514_string())[:100]

"""Creates and renews the certificates in the tree, for `clusterctl updatecerts` and for the daemon.

Each run reads the existing certificates. In one transaction, it then creates the missing ones and renews those about to
expire. A run can safely be repeated at any time and on any node. An interrupted run changes nothing.

A removed node still has a copy of every private key in the tree, including the certificate authority's key. The
authority and all certificates are therefore replaced if it has signed a certificate for a node that is no longer in
the nodelist.
"""

from __future__ import annotations

import datetime as dt
import os
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import accumulate
from typing import Any

from clusterd.auth import certificates
from clusterd.auth.certificates import CA_DAYS, NODE_DAYS, RENEW_DAYS, CertificatePair
from clusterd.client import Client, Conflict, NotFound
from clusterd.host.deadlines import full_name
from clusterd.paths import (
    AUTHORITY,
    AUTHORITY_KEY,
    JOIN_TOKENS,
    NODES_FOLDER,
    RENAMING,
    SESSION_SALT,
    certificate_path,
    key_path,
)

_TRIES = 5
"""Maximum number of attempts if other nodes change the certificates at the same time."""


@dataclass(slots=True)
class TreeCertificates:
    """The certificates in the tree, and the nodes they belong to.

    listed:   node name -> link addresses, for every node in the nodelist.
    pairs:    node name -> certificate and key, including nodes that are no longer listed.
    renaming: the old and new name of a node that is being renamed; otherwise empty.
    """

    me: str
    cluster: str
    listed: Mapping[str, list[str]]
    authority: CertificatePair | None = None
    pairs: dict[str, CertificatePair] = field(default_factory=dict)
    renaming: frozenset[str] = frozenset()


@dataclass(slots=True)
class RenewalPlan:
    """The certificates to write.

    authority: the new authority, or None to keep the current one.
    pairs:     node name -> new certificate and key.
    reasons:   for each new certificate, a phrase that describes it and gives the reason for creating it.
    revoked:   True if the previous authority must no longer be trusted.
    """

    authority: CertificatePair | None = None
    pairs: dict[str, CertificatePair] = field(default_factory=dict)
    reasons: list[str] = field(default_factory=list)
    revoked: bool = False


def plan_renewal(
    found: TreeCertificates, now: dt.datetime, domain: str = "", force: bool = False, replace: bool = False
) -> RenewalPlan:
    """Return the certificates to create or replace.

    domain:  this host's domain, for its fully qualified name.
    force:   renew this node's certificate even if it is valid.
    replace: replace the authority even if it is valid.
    """
    made = RenewalPlan()
    authority = found.authority
    # While a node is being renamed, one of its two names is listed. After its removal, neither is.
    renaming = found.renaming if found.renaming & found.listed.keys() else frozenset[str]()
    strangers = [
        name
        for name, pair in sorted(found.pairs.items())
        if name not in {*found.listed, *renaming}
        and authority
        and certificates.is_signed_by(pair.certificate, authority.certificate)
    ]
    if authority is None or not certificates.key_matches(authority):
        authority, why = certificates.create_authority(found.cluster, now), "a certificate authority for the cluster"
        made.revoked = replace or bool(strangers)
    elif strangers or replace:
        cause = f": {', '.join(strangers)} had the keys of the previous one" if strangers else ""
        authority, why = certificates.create_authority(found.cluster, now), f"a new certificate authority{cause}"
        made.revoked = True
    elif certificates.days_left(authority.certificate, now) < NODE_DAYS + RENEW_DAYS:
        authority = certificates.renew_authority(authority, now)
        why = f"a renewed CA certificate, valid for {CA_DAYS // 365} years"
    elif certificates.is_from_future(authority.certificate, now):
        authority = certificates.renew_authority(authority, now)
        why = "a renewed CA certificate: the old one was not valid yet"
    else:
        why = ""
    if why:
        made.authority = authority
        made.reasons.append(why)
    for name, addresses in sorted(found.listed.items()):
        mine = name == found.me
        names = {name, "localhost", "127.0.0.1", "::1", *map(certificates.normalize_name, addresses)}
        if mine and domain:
            names.add(f"{name}.{domain}")
        has = found.pairs.get(name)
        reason = _wanting(has, authority, names, now)
        if mine and force and not reason:
            reason = "requested"
        if reason and (mine or _present(has, found.authority)):
            kept = set() if mine or has is None else certificates.names_of(has.certificate)
            # If it is this host's clock that is wrong, the new certificate must not end too early for the others.
            is_early = has is not None and certificates.is_from_future(has.certificate, now)
            days = max(NODE_DAYS, certificates.days_left(has.certificate, now) if has and is_early else 0)
            made.pairs[name] = certificates.create_node_certificate(authority, name, names | kept, now, days)
            made.reasons.append(f"a certificate for {name}: {reason}" if has else f"a certificate for {name}")
    return made


def _present(has: CertificatePair | None, authority: CertificatePair | None) -> bool:
    """Return True if another node has a certificate that this node may renew.

    This node does not create a first certificate for another node, because it cannot determine that node's fully
    qualified name. Each node creates its own after joining. A certificate left over from an earlier membership is
    treated as missing.

    authority: the cluster's certificate authority before this run.
    """
    if has is None:
        return False
    if authority is None or not certificates.key_matches(authority):
        return True
    return certificates.is_signed_by(has.certificate, authority.certificate)


def _wanting(has: CertificatePair | None, authority: CertificatePair, names: set[str], now: dt.datetime) -> str:
    """Return why a node needs a new certificate, or "" if it does not."""
    if has is None:
        return "it had none"
    if not certificates.key_matches(has):
        return "the key did not match the certificate"
    if not certificates.is_signed_by(has.certificate, authority.certificate):
        return "the old one was not signed by the cluster's CA"
    if certificates.is_from_future(has.certificate, now):
        return "the old one was not valid yet"
    left = certificates.days_left(has.certificate, now)
    if left < RENEW_DAYS:
        return f"the old one would have expired in {left:.0f} days"
    missing = sorted(names - certificates.names_of(has.certificate))
    return f"the old one was not valid for {', '.join(missing)}" if missing else ""


def renew_certificates(client: Client, force: bool = False, replace: bool = False, dry_run: bool = False) -> list[str]:
    """Create all certificates that are needed, and return a phrase describing each one.

    force, replace: see `plan_renewal`.
    dry_run:        return the phrases without creating anything.
    Raises the same errors as a write to the tree.
    """
    for _ in range(_TRIES):
        found, revisions = read_certificates(client)
        made = plan_renewal(found, dt.datetime.now(dt.UTC), _domain(), force, replace)
        if not made.reasons or dry_run:
            return made.reasons
        steps = transaction_steps(made)
        if made.revoked:
            _remove_obstacles(client, steps)
        try:
            client.transaction(steps, revisions)
        except Conflict:  # another node changed them at the same time
            continue
        return made.reasons
    raise Conflict("other nodes keep changing the certificates", "run the command again")


def _remove_obstacles(client: Client, steps: list[dict[str, Any]]) -> None:
    """Delete tree entries that would block the transaction: directories in place of files, and vice versa.

    A removed node could have created such entries to prevent the replacement of keys that it still has.
    """
    needed = {step["path"]: "file" for step in steps if step["op"] == "put"}
    for path in (step["path"] for step in steps if step["op"] == "mkdir"):
        needed |= dict.fromkeys(accumulate(path.split("/"), lambda above, name: f"{above}/{name}"), "dir")
    for path, kind in sorted(needed.items()):
        with suppress(NotFound):
            if client.stat(path)["type"] != kind:
                client.remove(path, recursive=True)


def read_certificates(client: Client) -> tuple[TreeCertificates, dict[str, int]]:
    """Return the certificates in the tree, and the revision of each of their files (0 if a file does not exist)."""
    status = client.status()
    listed = {node["name"]: node["addresses"] for node in status["nodes"]}
    there = {entry["path"].rpartition("/")[2] for entry in _entries(client, NODES_FOLDER)}
    names = sorted(there | listed.keys())
    paths = [
        RENAMING,
        AUTHORITY,
        AUTHORITY_KEY,
        *(path(name) for name in names for path in (certificate_path, key_path)),
    ]
    revisions: dict[str, int] = {}
    data: dict[str, bytes] = {}
    for at in range(0, len(paths), 100):
        answer = client.files(paths[at : at + 100])
        for file in answer["files"]:
            revisions[file["path"]], data[file["path"]] = file["revision"], file["data"]
        revisions |= dict.fromkeys(answer["missing"], 0)
    found = TreeCertificates(
        status["node"]["name"], status["cluster"]["name"], listed, _pair(data, AUTHORITY, AUTHORITY_KEY)
    )
    pairs = {name: _pair(data, certificate_path(name), key_path(name)) for name in names}
    found.renaming = frozenset(data.get(RENAMING, b"").decode("utf-8", "replace").split())
    revisions.pop(RENAMING)
    found.pairs = {name: pair for name, pair in pairs.items() if pair is not None}
    return found, revisions


def _entries(client: Client, path: str) -> list[Any]:
    try:
        return list(client.ls(path)["entries"])
    except NotFound:
        return []


def _pair(data: Mapping[str, bytes], certificate: str, key: str) -> CertificatePair | None:
    return CertificatePair(data.get(certificate, b""), data.get(key, b"")) if certificate in data else None


def transaction_steps(made: RenewalPlan) -> list[dict[str, Any]]:
    """Return the steps of the transaction that carries out the plan."""
    files: dict[str, bytes] = {}
    if made.authority is not None:
        files |= {AUTHORITY: made.authority.certificate, AUTHORITY_KEY: made.authority.key}
    if made.revoked:  # a removed node could sign session tickets
        files[SESSION_SALT] = os.urandom(32).hex().encode() + b"\n"
    for name, pair in made.pairs.items():
        files |= {certificate_path(name): pair.certificate, key_path(name): pair.key}
    directories = sorted({path.rpartition("/")[0] for path in files} - {""})
    making: list[dict[str, Any]] = [{"op": "mkdir", "path": directory, "parents": True} for directory in directories]
    if made.revoked:  # a removed node could use its old tokens to rejoin
        making += [{"op": "mkdir", "path": JOIN_TOKENS, "parents": True}]
        making += [{"op": "rm", "path": JOIN_TOKENS, "recursive": True}]
    return [*making, *({"op": "put", "path": path, "data": data} for path, data in files.items())]


def _domain() -> str:
    """Return this host's domain, or "" if it has none."""
    return full_name().partition(".")[2].removesuffix("localdomain")

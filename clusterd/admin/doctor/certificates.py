"""Checks that every node has a valid certificate, and that the cluster's CA is not in this host's trust store."""

from __future__ import annotations

import re
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from clusterd.admin.doctor.node_facts import NodeFacts
from clusterd.admin.doctor.result import Passed, Result, ok, problem, skipped, warning
from clusterd.control.hints import after_quorum
from clusterd.text import printable

if TYPE_CHECKING:
    from clusterd.client import Client

_RENEW = "clusterctl updatecerts"
_STORES = (  # the bundle, the directory of added certificates, and the command that rebuilds the bundle
    ("/etc/ssl/certs/ca-certificates.crt", "/usr/local/share/ca-certificates", "update-ca-certificates --fresh"),
    ("/etc/pki/tls/certs/ca-bundle.crt", "/etc/pki/ca-trust/source/anchors", "update-ca-trust"),
)


def certificates(facts: NodeFacts) -> Result:
    """Check the certificates in the cluster's files. Only privileged users may read them."""
    from clusterd.client import ClientError, Denied

    if facts.status is None:
        return skipped("no daemon")
    try:
        with facts.client() as client:
            found = _check(client, facts.lab)
        if not isinstance(found, Passed) and found["fix"]:
            found["fix"] = after_quorum(found["fix"], facts.status)
        return found
    except Denied:
        return skipped("only root may read the certificates")
    except ClientError as error:
        return skipped(error.message)


def trust_store(facts: NodeFacts) -> Result | None:
    """Warn if this host's trust store contains the cluster's CA.

    An earlier CA of the cluster also counts, because a removed node still has its key.
    """
    from clusterd.paths import AUTHORITY

    found = facts.query("files", [AUTHORITY]) if facts.status is not None and facts.is_host else None
    if not found or not found["files"] or facts.status is None:
        return None
    own = found["files"][0]["data"], facts.status["cluster"]["name"]
    for bundle, folder, rebuild in _STORES:
        if _has_authority(Path(bundle), *own):
            added = [str(path) for path in sorted(Path(folder).rglob("*")) if _has_authority(path, *own)]
            text = "this host trusts the cluster's CA, so the cluster's administrators can impersonate any server"
            advice = f"Remove it from {', '.join(added) or folder}, and run `{rebuild}`. Give programs --cacert instead"
            return warning(text, printable(advice))
    return None


def _has_authority(path: Path, authority: bytes, cluster: str) -> bool:
    from clusterd.auth.certificates import is_authority_of

    with suppress(OSError):
        blocks = re.findall(rb"-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----", path.read_bytes())
        return any(is_authority_of(block, authority, cluster) for block in blocks)
    return False


def _check(client: Client, is_lab: bool) -> Result:
    import datetime as dt

    from clusterd.auth.certificates import RENEW_DAYS, days_left, is_from_future, is_signed_by
    from clusterd.jobs.certificate_renewal import read_certificates

    found, _ = read_certificates(client)
    if found.authority is None and is_lab:
        return skipped("a lab creates them when its web interface is first opened")
    if found.authority is None:
        return warning("there is no certificate authority, so hosts cannot join with clusterctl join", _RENEW)
    now = dt.datetime.now(dt.UTC)
    foreign = [
        name
        for name, pair in sorted(found.pairs.items())
        if name in found.listed and not is_signed_by(pair.certificate, found.authority.certificate)
    ]
    if foreign:
        text = f"not signed by the cluster's CA: {', '.join(foreign)}"
        return problem(text, f"On each of these nodes, run `{_RENEW}`")
    missing = sorted(found.listed.keys() - found.pairs.keys())
    if missing:
        return warning(f"{', '.join(missing)} {'has' if len(missing) == 1 else 'have'} no certificate", _RENEW)
    used = {"the authority": found.authority} | {name: found.pairs[name] for name in sorted(found.listed)}
    if early := [name for name, pair in used.items() if is_from_future(pair.certificate, now)]:
        text = f"not valid yet, because a clock was or is wrong: the certificates of {', '.join(early)}"
        return problem(text, f"If `date` shows the right time here, run `{_RENEW}`")
    ends = {name: days_left(pair.certificate, now) for name, pair in found.pairs.items() if name in found.listed}
    first = min(ends, key=lambda name: ends[name])
    if ends[first] < RENEW_DAYS / 2:  # the daemons should have renewed it long ago
        when = f"expires in {ends[first]:.0f} days" if ends[first] else "has expired"
        return problem(f"the certificate of {first} {when}", _RENEW)
    return ok(f"valid for at least {ends[first]:.0f} days, renewed automatically")

"""Requests a certificate from a corosync-qnetd arbiter. The arbiter's administrator must sign the request manually."""

from __future__ import annotations

import os
from shlex import quote
from typing import NotRequired

from clusterd.admin.arbiter.setup_steps import Arbiter
from clusterd.admin.shared.report import Changes, NextCommand
from clusterd.auth import certificates
from clusterd.client import Failed
from clusterd.control.responses.device import QuorumDevice
from quorum.device.types import DEFAULT_PORT

_DATABASE = "/etc/corosync/qnetd/nssdb"


class ArbiterSetup(Changes):
    """The result of setting up an arbiter. next: the commands that lead to a signed certificate, if one is needed."""

    qdevice: QuorumDevice | None
    next: NotRequired[list[NextCommand]]


def request_certificate(cluster: str, arbiter: Arbiter, *, dry_run: bool) -> ArbiterSetup:
    """Write a key and a certificate request to the working directory.

    The result's field `next` lists the commands that the administrator must run afterwards.
    """
    if dry_run:
        return {"qdevice": None, "dry_run": True, "changed": [], "warnings": []}
    name = f"qdevice-{cluster}"
    files = [f"{name}.key", f"{name}.crq"]
    created = [] if all(map(os.path.exists, files)) else files  # an earlier request may already be signed
    if created:
        for path, data in zip(created, certificates.create_request(cluster), strict=True):
            _write(path, data)
    return {"qdevice": None, "dry_run": False, "changed": created, "next": _instructions(arbiter, cluster, name)}


def _instructions(arbiter: Arbiter, cluster: str, name: str) -> list[NextCommand]:
    """Return the commands that lead to a signed certificate, each with the host on which to run it."""
    host, there = arbiter.host, f"root@{f'[{arbiter.host}]' if ':' in arbiter.host else arbiter.host}"
    files = [f"--certificate {quote(file)}" for file in ("qnetd-cacert.crt", f"cluster-{cluster}.crt", f"{name}.key")]
    port = "" if arbiter.port == DEFAULT_PORT else f" --port {arbiter.port}"
    return [
        {"host": "here", "command": f"scp {quote(f'{name}.crq')} {there}:/tmp/"},
        {"host": host, "command": f"corosync-qnetd-certutil -s -c /tmp/{quote(f'{name}.crq')} -n {quote(cluster)}"},
        {"host": "here", "command": f"scp {there}:{_DATABASE}/qnetd-cacert.crt ."},
        {"host": "here", "command": f"scp {there}:{_DATABASE}/{quote(f'cluster-{cluster}.crt')} ."},
        {"host": "here", "command": f"clusterctl arbiter setup {host}{port} --corosync {' '.join(files)}"},
    ]


def _write(path: str, data: bytes) -> None:
    """Write a file that only this user can read."""
    try:
        descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_NOFOLLOW, 0o600)
        with os.fdopen(descriptor, "wb") as file:
            file.write(data)
    except OSError as error:
        raise Failed(f"{path}: {error.strerror}", "run the command in a directory of your own") from None

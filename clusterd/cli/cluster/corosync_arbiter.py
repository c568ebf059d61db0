"""Gets the credentials for a corosync-qnetd, whose host needs commands of its administrator."""

from __future__ import annotations

import os
from shlex import quote
from typing import TYPE_CHECKING

from clusterd.cli.context import CommandContext
from clusterd.client import Failed
from quorum.device.types import DEFAULT_PORT

if TYPE_CHECKING:
    from clusterd.admin.quorum_device import Arbiter
    from quorum.device.credentials import DeviceCredentials

_DATABASE = "/etc/corosync/qnetd/nssdb"


def corosync_credentials(
    context: CommandContext, cluster: str, arbiter: Arbiter, present: DeviceCredentials | None
) -> DeviceCredentials | None:
    """Return the credentials from the given files, or those that the cluster already has for this arbiter.

    Without either, create a request, print the next steps and return None.
    """
    from clusterd.admin import corosync_certificates
    from clusterd.auth import certificates

    if context["certificate"]:
        return corosync_certificates.read_credentials(context["certificate"], cluster)
    if present is not None:
        return present
    name = f"qdevice-{cluster}"
    created = [] if os.path.exists(f"{name}.key") and os.path.exists(f"{name}.crq") else [f"{name}.key", f"{name}.crq"]
    if context["dry-run"]:
        text = f"a request for a certificate would be written to {name}.crq, for the arbiter's administrator to sign"
        context.print_answer({"qdevice": None, "dry_run": True, "changed": [], "warnings": []}, lambda: text)
        return None
    if created:  # an earlier request may already be signed
        for path, data in zip(created, certificates.create_request(cluster), strict=True):
            _write(path, data)
    steps = _instructions(arbiter, cluster, name)
    answer = {"qdevice": None, "dry_run": False, "changed": created, "next": steps}
    context.print_answer(answer, lambda: _text(arbiter.host, steps))
    return None


def _instructions(arbiter: Arbiter, cluster: str, name: str) -> list[dict[str, str]]:
    """Return the commands that lead to a signed certificate, each with the host on which to run it."""
    host, there = arbiter.host, f"root@{f'[{arbiter.host}]' if ':' in arbiter.host else arbiter.host}"
    files = [f"--certificate {quote(file)}" for file in ("qnetd-cacert.crt", f"cluster-{cluster}.crt", f"{name}.key")]
    port = "" if arbiter.port == DEFAULT_PORT else f" --port {arbiter.port}"
    return [
        {"host": "here", "command": f"scp {quote(f'{name}.crq')} {there}:/tmp/"},
        {"host": host, "command": f"corosync-qnetd-certutil -s -c /tmp/{quote(f'{name}.crq')} -n {quote(cluster)}"},
        {"host": "here", "command": f"scp {there}:{_DATABASE}/qnetd-cacert.crt ."},
        {"host": "here", "command": f"scp {there}:{_DATABASE}/{quote(f'cluster-{cluster}.crt')} ."},
        {"host": "here", "command": f"clusterctl qdevice setup {host}{port} --corosync {' '.join(files)}"},
    ]


def _text(host: str, steps: list[dict[str, str]]) -> str:
    lines = ["", "A corosync-qnetd signs certificates only on its own host. Run these commands as root:"]
    where = ""
    for step in steps:
        if step["host"] != where:
            where = step["host"]
            lines += ["", "On this host:" if where == "here" else f"On {host}:"]
        lines.append(f"  {step['command']}")
    return "\n".join(lines)


def _write(path: str, data: bytes) -> None:
    """Write a file that only this user can read."""
    try:
        descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_NOFOLLOW, 0o600)
        with os.fdopen(descriptor, "wb") as file:
            file.write(data)
    except OSError as error:
        raise Failed(f"{path}: {error.strerror}", "run the command in a directory of your own") from None

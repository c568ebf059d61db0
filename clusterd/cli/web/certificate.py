"""`certificate set`, `certificate show` and `certificate remove`."""

from __future__ import annotations

import datetime as dt
import time

from clusterd.admin import own_certificate
from clusterd.admin.leave import find_node
from clusterd.admin.own_certificate import Description, NodeCertificates
from clusterd.cli.context import CommandContext
from clusterd.cli.output import printable
from clusterd.cli.steps import Steps, check_may_change
from clusterd.client import Client, UsageError
from clusterd.host.own_certificate import MAX_BYTES


def set_(context: CommandContext) -> int:
    now, dry_run, steps = dt.datetime.now(dt.UTC), bool(context["dry-run"]), Steps(context)
    chain = _read_file(context["CHAIN"])
    pair = own_certificate.parse_pair(chain, _read_file(context["KEY"]) if context["KEY"] else chain, now)
    with context.client() as client:
        check_may_change(client)
        node = _chosen_node(context, client)
        changed = own_certificate.install(client, node, pair, dry_run)
    about = own_certificate.describe(pair.certificate)
    assert about is not None
    done = f"the own certificate of {node} {'would be' if dry_run else 'was'} set"
    if not context.json:
        context.print(done if changed else f"{node} already has this certificate; nothing was changed")
        context.print("\n".join(_describe(about)))
    for warning in own_certificate.find_warnings(pair, node, now):
        steps.warn(warning)
    if context.json:
        answer = {"node": node, "own": about, "changed": [done] if changed else [], "dry_run": dry_run}
        context.print_json({**answer, "warnings": steps.warnings})
    return 0


def show(context: CommandContext) -> int:
    with context.client() as client:
        status = client.status()
        problems = {
            one["node"]: one["text"] for one in status["problems"] if one["code"].startswith("own_certificate_")
        }
        nodes = [find_node(client, context["node"])] if context["node"] else status["nodes"]
        found = [own_certificate.describe_node(client, node["name"], problems.get(node["id"])) for node in nodes]
    context.print_answer({"nodes": found}, lambda: "\n\n".join(map(_describe_node, found)))
    return 0


def remove(context: CommandContext) -> int:
    dry_run = bool(context["dry-run"])
    with context.client() as client:
        check_may_change(client)
        node = _chosen_node(context, client)
        changed = own_certificate.remove(client, node, dry_run)
    done = f"the own certificate of {node} {'would be' if dry_run else 'was'} removed"
    already = f"{node} already uses only the cluster's certificate; nothing was changed"
    answer = {"node": node, "changed": [done] if changed else [], "dry_run": dry_run}
    context.print_answer(answer, lambda: done if changed else already)
    return 0


def _chosen_node(context: CommandContext, client: Client) -> str:
    return (find_node(client, context["node"]) if context["node"] else client.status()["node"])["name"]


def _read_file(path: str) -> bytes:
    """Return the content of a file. Raises UsageError."""
    try:
        with open(path, "rb") as file:
            data = file.read(MAX_BYTES + 1)
    except OSError as error:
        raise UsageError(f"cannot read {path}: {error.strerror}") from None
    if len(data) > MAX_BYTES:
        raise UsageError(f"{path} is larger than {MAX_BYTES // 1024} KiB, so it is not a certificate or key")
    return data


def _describe_node(found: NodeCertificates) -> str:
    lines = []
    if found["own"]:
        lines += [
            f"{found['node']}: own certificate, for clients that use one of its host names",
            *_describe(found["own"]),
        ]
    if found["problem"]:
        lines.append(printable(f"!!  {found['problem']}"))
    if found["cluster"]:
        clients = "all other clients" if found["own"] else "all clients"
        lines += [f"{found['node']}: the cluster's certificate, for {clients}", *_describe(found["cluster"])]
    return "\n".join(lines) or f"{found['node']}: no certificate"


def _describe(about: Description) -> list[str]:
    end, pairs = time.strftime("%Y-%m-%d %H:%M UTC", time.gmtime(about["end"])), about["fingerprint"].split(":")
    return [
        printable(f"  Names:        {', '.join(about['names'])}"),
        printable(f"  Issuer:       {about['issuer']}"),
        f"  Valid until:  {end}{' (expired)' if about['end'] <= time.time() else ''}",
        f"  Fingerprint:  {':'.join(pairs[:16])}:",
        f"                {':'.join(pairs[16:])}",
    ]

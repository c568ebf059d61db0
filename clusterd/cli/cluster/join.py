"""`join-info`, `join-token`, `add`, `updatecerts` and `password`: add hosts to a cluster."""

from __future__ import annotations

import contextlib
import time
from typing import TYPE_CHECKING

from clusterd.admin.active_config import load_active_config
from clusterd.cli.cluster.membership import check_not_removed, describe_member
from clusterd.cli.cluster.new_password import read_new_password
from clusterd.cli.context import CommandContext
from clusterd.cli.output import printable, styled, write_stderr
from clusterd.cli.steps import (
    Steps,
    check_may_change,
    confirm,
    is_interactive,
    prompt_secret,
    read_code,
    read_secret,
)
from clusterd.client import Conflict, Denied, Failed, NoQuorum, NotFound, UsageError
from clusterd.host import proxmox
from clusterd.paths import JOIN_PASSWORD, JOIN_TOKENS
from clusterd.text import join_first

if TYPE_CHECKING:
    from clusterd.admin.https_client import Trust
    from clusterd.admin.join import JoinPlan
    from clusterd.client import Client
    from clusterd.config.schema import ClusterConfig
    from clusterd.netcheck.findings import Finding

_COPY_TOKEN = "copy the whole token from `clusterctl join-token`"


def info(context: CommandContext) -> int:
    from clusterd.admin.join_info import JoinInfo, format_member

    with context.client() as client:
        _check_may_invite(client)
        cluster = load_active_config(client, client.connect().node_id)
    fingerprint = _fingerprint(context)
    links = dict(sorted(cluster.transport.nodes[cluster.me].addresses.items()))
    address = context["address"] or next(iter(links.values()))
    port = context["port"] or proxmox.web_port()
    invitation = JoinInfo(address, port, fingerprint, cluster.cluster_name, links)
    answer = {
        "join_info": invitation.encode(),
        "address": address,
        "port": port,
        "fingerprint": fingerprint,
        "cluster": invitation.cluster,
        "links": {str(link): one for link, one in links.items()},
    }
    member = format_member(address, port)
    context.print_answer(answer, lambda: _instructions(invitation.encode(), member, fingerprint))
    return 0


def _check_may_invite(client: Client) -> None:
    """Raise Denied if the user may not add nodes, and Conflict on a standalone host."""
    check_may_change(client)
    if client.status()["cluster"].get("standalone"):
        raise Conflict("this host is not in a cluster", "run `clusterctl create NAME`; this host's files are kept")


def _instructions(text: str, address: str, fingerprint: str) -> str:
    lines = [text, ""]
    lines += ["On the new host, run `clusterctl add` with this string. The command asks for the"]
    lines += ["cluster's password or a one-time token, which `clusterctl join-token` creates."]
    lines += ["", f"Address:      {address}"]
    pairs = fingerprint.split(":")
    lines += [f"Fingerprint:  {':'.join(pairs[:16])}:", f"              {':'.join(pairs[16:])}"]
    return "\n".join(lines)


def format_qr(text: str) -> str:
    """Return a QR code for the terminal, with two rows of QR modules per text line."""
    import io

    import segno

    out = io.StringIO()
    segno.make(text, error="l", micro=False).terminal(out, compact=True, border=2)
    return out.getvalue().rstrip("\n")


def _fingerprint(context: CommandContext) -> str:
    """Return the fingerprint of this node's certificate. Raises NotFound if there is none.

    A certificate that is due for renewal is renewed first, so that the fingerprint does not change seconds later.
    Renewal can be due, for example, after a node has left.
    """
    from clusterd.auth import certificates
    from clusterd.jobs import certificate_renewal

    with context.client() as client:
        with contextlib.suppress(NoQuorum, Denied):  # users without access to private keys may also invite hosts
            certificate_renewal.renew_certificates(client)
        try:
            return certificates.fingerprint(client.web_identity()["certificate"].encode())
        except NotFound:
            raise NotFound("this node has no certificate yet", "run `clusterctl updatecerts`") from None


def token(context: CommandContext) -> int:
    from clusterd.admin import audit
    from clusterd.admin.join_info import format_member
    from clusterd.auth import tokens

    ttl = context["ttl"] or tokens.DEFAULT_TTL
    if ttl > tokens.MAX_TTL:
        raise UsageError(f"--ttl: the maximum is {tokens.MAX_TTL / 86400:.0f} days")
    with context.client() as client:
        _check_may_invite(client)
    if context["dry-run"]:
        context.print_answer(
            {"token": None, "expires": time.time() + ttl}, lambda: "a token would be created; nothing was changed"
        )
        return 0
    made, expires = tokens.new_token(_fingerprint(context)), time.time() + ttl
    with context.client() as client:
        status = client.status()
        who, _ = audit.current_user()
        client.mkdir(JOIN_TOKENS, parents=True)
        client.put(tokens.token_path(made), tokens.token_file(expires, who))
    address = next(node["addresses"][0] for node in status["nodes"] if node["local"])
    answer = {"token": made, "expires": expires, "address": address}
    until = time.strftime("%H:%M" if ttl < 43200 else "%Y-%m-%d %H:%M", time.localtime(expires))
    text = f"{made}\n\nValid for one host until {until}.\nOn that host, run this command and enter the token:\n\n"
    context.print_answer(answer, lambda: f"{text}  clusterctl add {format_member(address, proxmox.web_port())}")
    return 0


def add(context: CommandContext) -> int:
    from clusterd.admin import create, join, names, storages
    from clusterd.admin import join_info as invitation
    from clusterd.admin.guests import check_no_pmxcfs_guests, find_guests
    from clusterd.admin.https_client import HttpsClient, find_port
    from clusterd.admin.processes import service
    from clusterd.admin.undo import resume
    from clusterd.state.file_swap import FileSwap
    from clusterd.state.node_paths import node_paths

    where = node_paths(context["config"], context["state"], context.socket())
    where.check_permission()
    invited = invitation.decode(context["ADDR"])
    name, swap = names.node_name(create.host_name()), FileSwap(where)
    if not swap.pending and (present := create.cluster_config(where)) is not None:
        return _already_member(context, present, invited.address)
    create.check_no_corosync_cluster(where)
    secret = _secret(context, invited.address, invited.port)  # before taking the lock, because users may take a while
    code = "" if context["code-file"] is None else read_code(context["code-file"])
    if not context["dry-run"]:
        swap = resume.lock_host_files(where)
        if (present := create.cluster_config(where)) is not None:
            return _already_member(context, present, invited.address)
    check_no_pmxcfs_guests(where)
    guests, others = find_guests(where, create.node_names(where))
    port = find_port(invited.address, invited.port)
    remote = HttpsClient(invited.address, port, _trust(context, invited.address, invited.fingerprint, secret))
    steps = Steps(context)
    links, votes = names.given_links(dict(context.values)), 1 if context["votes"] is None else context["votes"]
    request = join.JoinRequest(name, links, secret, context["nodeid"], votes, bool(context["force"]), code)
    joining = join.JoinAttempt(where, swap, remote, request, steps)
    cluster = joining.contact_member()
    steps(f"{invited.address} is a member of cluster {cluster} and has the expected certificate")
    try:
        plan = joining.check(guests)
    except Denied as error:
        if error.details.get("reason") != "code_required":
            raise
        if not is_interactive():
            raise Denied(error.message, "without a terminal, pass the code with --code-file") from None
        request.code = read_code(None, "Code from the authenticator app of `admin`")
        plan = joining.check(guests)
    for warning in plan.warnings:
        steps.warn(warning)
    if plan.problems:
        raise Failed("; ".join(plan.problems), "nothing was changed", problems=plan.problems)
    steps(f"{name} can join as {_identity(plan)}")
    if others:
        left = f"guests from a former cluster: {join_first(others)}"
        steps(f"this host's old files will be quarantined, including {left}")
    _report_network(context, joining.measure_network(plan, guests), steps)
    for obstacle in service.find_obstacles(where):
        steps.warn(obstacle)
    if not context["dry-run"]:
        started = joining.run(plan, guests)
        storages.allow_configured(where, steps, steps.warn)
        service.wait_for_companions(where)
    answer = {
        "cluster": plan.cluster,
        "node": {"id": plan.nodeid, "name": name, "addresses": list(plan.addresses.values())},
        "dry_run": bool(context["dry-run"]),
        "pid": None if context["dry-run"] else started.pid,
        "changed": [f"{name} joined cluster {plan.cluster}"],
        "warnings": steps.warnings,
        "steps": steps.done,
    }
    done = f"\n{name} is now a member of cluster {plan.cluster}. To see its state, run: clusterctl status"
    if context["dry-run"]:
        done = f"{name} would join cluster {plan.cluster}; nothing was changed"
    context.print_answer(answer, lambda: done)
    return 0


def _report_network(context: CommandContext, findings: list[Finding], steps: Steps) -> None:
    """Print the network findings. Raises Failed if the network is unsuitable and --force was not given."""
    from clusterd.netcheck.findings import worst_level

    bad = [
        " ".join(filter(None, (one["message"], one["advice"], one["command"])))
        for one in findings
        if one["level"] == "bad"
    ]
    if bad and not context["force"]:
        raise Failed("; ".join(bad), "nothing was changed; to join anyway, add --force", problems=bad)
    for one in findings:
        if one["level"] != "good":
            steps.warn(f"{one['message']} {one['advice']}".strip())
    if worst_level(findings) == "good":
        steps("; ".join(one["message"].rstrip(".") for one in findings))


def _already_member(context: CommandContext, found: ClusterConfig, address: str) -> int:
    """Report success if this host is already a member of the requested cluster.

    Raises Conflict if the host is in another cluster, was removed from this one, or differs from the given options.
    Raises NoDaemon if that cannot be checked.
    """
    from clusterd.admin import join

    with context.client() as client:
        if not join.is_member(found, address, client):
            text = f"this host is already in a cluster: {found.cluster_name}"
            raise Conflict(text, "run `clusterctl leave` first")
        check_not_removed(client, found)
    answer = {**describe_member(context, found), "pid": None}
    already = f"{found.name_of(found.me)} is already a member of cluster {found.cluster_name}; nothing was changed"
    context.print_answer(answer, lambda: already)
    return 0


def _identity(plan: JoinPlan) -> str:
    addresses = ", ".join(f"link {link}: {address}" for link, address in sorted(plan.addresses.items()))
    return f"node {plan.nodeid} ({addresses})"


def _secret(context: CommandContext, address: str, port: int) -> str:
    """Return the join token or the cluster's password, from an option or a prompt. Raises UsageError."""
    from clusterd.admin.https_client import check_reachable
    from clusterd.auth import tokens

    if context["token-file"] is not None:
        return _parse_token(read_secret(context["token-file"]))
    if context["password-file"] is not None:
        return read_secret(context["password-file"])
    if is_interactive():
        check_reachable(address, port)
    instead = f"clusterctl add {address} --token-file"
    secret = prompt_secret(f"Password or join token for the cluster at {address}", instead)
    if tokens.is_partial_token(secret.strip()):
        raise UsageError("incomplete token", _COPY_TOKEN)
    plain = secret.strip().upper()
    return plain if tokens.is_token(plain) else secret


def _parse_token(text: str) -> str:
    from clusterd.auth import tokens

    token = text.strip().upper()
    if not tokens.is_token(token):
        raise UsageError("--token-file: invalid or incomplete token", _COPY_TOKEN)
    return token


def _trust(context: CommandContext, address: str, known: str, secret: str) -> Trust:
    """Return a function that verifies the member's certificate.

    The function checks the certificate's fingerprint against --fingerprint, the string from `join-info` or the token.
    If none of these was given, the function asks the user.
    """
    from clusterd.admin.https_client import trust_fingerprint
    from clusterd.auth import tokens

    if context["fingerprint"] or known:
        return trust_fingerprint(context["fingerprint"] or known)
    if tokens.is_token(secret):
        return lambda found: tokens.fingerprint_part(found) == secret.partition(".")[2]

    def confirm_fingerprint(found: str) -> bool:
        if not is_interactive():
            raise Denied(
                f"cannot verify the certificate of {address} without a terminal: its fingerprint is {found}",
                "compare it with the one that `clusterctl join-info` prints on that host, then pass it with "
                "--fingerprint; or use a join token",
            )
        pairs = found.split(":")
        question = f"The certificate of {address} has this fingerprint:\n"
        question += f"  {':'.join(pairs[:16])}:\n  {':'.join(pairs[16:])}\n"
        confirm(f"{question}Does `clusterctl join-info` on that host show the same fingerprint? (yes/no)", False)
        return True

    return confirm_fingerprint


def certificates(context: CommandContext) -> int:
    from clusterd.admin import authority_clients
    from clusterd.jobs import renewal

    dry_run, warnings = bool(context["dry-run"]), list[str]()
    if context["ssh"]:
        _check_own_host(context)
    with context.client() as client:
        check_may_change(client)
        if context["new-authority"]:
            warnings += authority_clients.find_affected(client)
        made = renewal.renew_all(client, bool(context["force"]), bool(context["new-authority"]), dry_run)
        if context["ssh"]:
            from clusterd.admin import ssh_host

            made = [*made, *ssh_host.share(client, lambda keys: _confirm_keys(context, keys), dry_run)]
            warnings += [*ssh_host.find_skipped(client), *ssh_host.find_problems()]
    lines = [f"{'would create' if dry_run else 'created'} {one}" for one in made]
    lines = lines or ["all certificates are already valid"]
    lines += [f"{styled('!!', '33')}  {printable(warning)}" for warning in warnings]
    answer = {"made": made, "changed": made, "dry_run": dry_run}
    if context["ssh"] or context["new-authority"]:
        answer["warnings"] = warnings
    context.print_answer(answer, lambda: "\n".join(lines))
    return 0


def _confirm_keys(context: CommandContext, keys: list[str]) -> None:
    """Show the SSH keys that this host is about to trust, and ask."""
    write_stderr("\n".join(["New SSH keys in the cluster's files:", *(f"  {key}" for key in keys)]))
    question = "Each login key becomes root on this host. Do they match `ssh-keygen -lf` on their hosts? (yes/no)"
    confirm(question, bool(context["yes"] or context["dry-run"]))


def _check_own_host(context: CommandContext) -> None:
    """Raise Denied or UsageError unless root changes the host on which the command runs."""
    from clusterd.state.node_paths import node_paths, require_root

    require_root()
    if not node_paths(None, None, context.socket()).is_default:
        raise UsageError("--ssh changes this host, which is not the selected node", "run the command without --node")


def change_password(context: CommandContext) -> int:
    from clusterd.admin import create

    with context.client() as client:
        check_may_change(client)
    if context["dry-run"]:
        action = "removed" if context["remove"] else "set"
        answer = {"password": not context["remove"]}
        context.print_answer(answer, lambda: f"the password would be {action}; nothing was changed")
        return 0
    if context["remove"]:
        removed = False
        with context.client() as client, contextlib.suppress(NotFound):
            client.remove(JOIN_PASSWORD)
            removed = True
        done = "password removed" if removed else "the password is already removed"
        changes = [done] if removed else []
        context.print_answer(
            {"password": False, "changed": changes}, lambda: f"{done}; new nodes need a one-time token"
        )
        return 0
    with context.client() as client:
        status = client.status()
    names = (status["cluster"]["name"], *(node["name"] for node in status["nodes"]))
    secret = read_new_password(context["password-file"], "New password for adding nodes", names)
    if not secret:
        raise UsageError("the password is empty", "to remove the current password, use --remove")
    with context.client() as client:
        changed = create.set_password(client, secret)
    done = "password set" if changed else "the password is already set; nothing was changed"
    context.print_answer({"password": True, "changed": [done] if changed else []}, lambda: done)
    return 0

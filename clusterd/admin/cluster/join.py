"""Adds this host to an existing cluster: runs the checks, prompts the user, then calls join_steps.py."""

from __future__ import annotations

from typing import Protocol

from clusterd.admin.arbiter import allow
from clusterd.admin.cluster import join_steps
from clusterd.admin.cluster.join_belongings import Belongings, read_belongings
from clusterd.admin.cluster.join_info import JoinInfo
from clusterd.admin.cluster.membership import Membership, NodeOptions, check_not_removed, describe_member
from clusterd.admin.cluster.pmxcfs_guests import check_no_pmxcfs_guests
from clusterd.admin.processes import service, storages
from clusterd.admin.shared import https_client, resume, this_node
from clusterd.admin.shared.report import Recorder, Report
from clusterd.auth import tokens
from clusterd.client import Client, Conflict, Denied, Failed
from clusterd.config.schema import ClusterConfig
from clusterd.control.responses.network import ProbeRow
from clusterd.netcheck.findings import LinkProblem, describe_good_link, group_by_link
from clusterd.state.file_swap import FileSwap
from clusterd.state.node_paths import NodePaths
from clusterd.text import join_first


class JoinQuestions(Protocol):
    """Asks the administrator for the input that a join needs. Each method may raise a ClientError to cancel."""

    def get_secret(self, member: JoinInfo) -> tuple[str, str]:
        """Return a join token or the cluster's password, and a TOTP code ("" if none is available)."""

    def get_code(self, refusal: Denied) -> str:
        """Return a TOTP code. Called after the member has refused the password because the code was missing."""

    def trust_fingerprint(self, member: JoinInfo, fingerprint: str) -> bool:
        """Return True if the administrator accepts this fingerprint of the member's certificate."""


def join_cluster(
    paths: NodePaths,
    member: JoinInfo,
    options: NodeOptions,
    questions: JoinQuestions,
    *,
    force: bool = False,
    dry_run: bool,
    report: Report,
) -> Membership:
    """Join the cluster that `member` belongs to.

    If this host is already in that cluster, the result's field `changed` is empty.

    force: join despite clock differences, a poor network, or clashes that no running guest would notice.
    Raises Conflict if this host is in another cluster.
    Raises Failed if the checks find problems. The error lists all of them.
    Errors from JoinAttempt are passed on.
    """
    options.check()
    paths.check_permission()
    swap = FileSwap(paths)
    if not swap.pending and (present := this_node.cluster_config(paths)) is not None:
        return _check_membership(paths, present, member, options, dry_run)
    name = this_node.new_node_name()
    this_node.check_no_corosync_cluster(paths)
    secret, code = questions.get_secret(member)  # before taking the lock, because users may take a while
    if not dry_run:
        swap = resume.lock_host_files(paths)
        if (present := this_node.cluster_config(paths)) is not None:
            return _check_membership(paths, present, member, options, dry_run)
    check_no_pmxcfs_guests(paths)
    own = read_belongings(paths, this_node.node_names(paths))
    port, recorder = https_client.find_port(member.address, member.port), Recorder(report)
    remote = https_client.HttpsClient(member.address, port, _choose_trust(member, secret, questions))
    votes = 1 if options.votes is None else options.votes
    request = join_steps.JoinRequest(
        name, options.links, secret, options.nodeid, votes, force, code, own=own, site=options.site or ""
    )
    attempt = join_steps.JoinAttempt(paths, swap, remote, request, recorder)
    recorder(f"{member.address} is a member of cluster {attempt.contact_member()} and has the expected certificate")
    try:
        plan = attempt.check()
    except Denied as error:
        if error.details.get("reason") != "code_required":
            raise
        request.code = questions.get_code(error)
        plan = attempt.check()
    _report_plan(name, plan, own, recorder)
    _report_network(*attempt.measure_network(plan), force, recorder)
    for obstacle in service.find_obstacles(paths):
        recorder.warn(obstacle)
    pid = None
    if not dry_run:
        # An update fills the lists that a host lacks from its configuration, which is about to be the cluster's.
        storages.create_list(paths)
        allow.create_list(paths)
        pid = attempt.run(plan).pid
        storages.show_unallowed(paths, recorder.warn)
        allow.show_unallowed(paths, recorder.warn)
        service.wait_for_companions(paths)
    return {
        "cluster": plan.cluster,
        "node": {"id": plan.nodeid, "name": name, "addresses": list(plan.addresses.values())},
        "dry_run": dry_run,
        "pid": pid,
        "changed": [f"{name} joined cluster {plan.cluster}"],
        "warnings": recorder.warnings,
        "steps": recorder.steps,
    }


def _choose_trust(member: JoinInfo, secret: str, questions: JoinQuestions) -> https_client.Trust:
    """Return a function that verifies the member's certificate.

    It uses the given fingerprint if there is one, otherwise the one in the join token. With neither, it asks the user.
    """
    if member.fingerprint:
        return https_client.trust_fingerprint(member.fingerprint)
    if tokens.is_token(secret):
        return lambda found: tokens.fingerprint_part(found) == secret.partition(".")[2]
    return lambda found: questions.trust_fingerprint(member, found)


def _report_plan(name: str, plan: join_steps.JoinPlan, own: Belongings, report: Report) -> None:
    """Report the outcome of the checks that precede a join. Raises Failed if they found problems."""
    for warning in plan.warnings:
        report.warn(warning)
    if plan.problems:
        raise Failed("; ".join(plan.problems), "nothing was changed", problems=plan.problems)
    addresses = ", ".join(f"link {link}: {address}" for link, address in sorted(plan.addresses.items()))
    report(f"{name} can join as node {plan.nodeid} ({addresses})")
    if own.left:
        report.warn(f"these files will be quarantined, and no longer apply to the guests: {join_first(own.left)}")
    if own.others:
        guests = f"guests from a former cluster: {join_first(own.others)}"
        report(f"this host's old files will be quarantined, including {guests}")


def _report_network(rows: list[ProbeRow], problems: list[LinkProblem], force: bool, report: Report) -> None:
    """Report the quality of the network. Raises Failed if it is unsuitable, unless `force` is True."""
    bad = [
        " ".join(filter(None, (one["text"], one["fix"], one["command"])))
        for one in problems
        if one["severity"] == "error"
    ]
    if bad and not force:
        raise Failed("; ".join(bad), "nothing was changed; to join anyway, add --force", problems=bad)
    for one in problems:
        report.warn(f"{one['text']} {one['fix'] or ''}".strip())
    if not problems:
        report("; ".join(map(describe_good_link, group_by_link(rows).values())))


def _check_membership(
    paths: NodePaths, config: ClusterConfig, member: JoinInfo, options: NodeOptions, dry_run: bool
) -> Membership:
    """Return the result of `join_cluster` for a host that is already in the member's cluster.

    Raises Conflict if the host is in another cluster, was removed from this one, or does not match `options`.
    Raises NoDaemon if the daemon is not available for this check.
    """
    with Client(paths.socket, name="clusterctl") as client:
        if not join_steps.is_member(config, member.address, client):
            text = f"this host is already in a cluster: {config.cluster_name}"
            raise Conflict(text, "run `clusterctl leave` first")
        check_not_removed(client, config)
    return {**describe_member(config, options, dry_run), "pid": None}

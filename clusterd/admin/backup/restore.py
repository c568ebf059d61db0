"""Restores a backup: into the running cluster (into_cluster.py), or on a host without one (restored_cluster.py)."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, NamedTuple, Protocol

from clusterd.admin.backup import access, into_cluster, restored_cluster
from clusterd.admin.backup.archive import Backup
from clusterd.admin.backup.origin import Origin, check_origin
from clusterd.admin.shared.names import LinkAddress
from clusterd.admin.shared.report import Report
from clusterd.client import Client, Denied, NoDaemon
from clusterd.state.node_paths import NodePaths
from clusterd.text import join_first, printable

if TYPE_CHECKING:
    from clusterd.admin.backup.into_cluster import RestoredFiles
    from clusterd.admin.backup.restored_cluster import RestoredCluster


class RestoreOptions(NamedTuple):
    """The part of a backup to restore, and the conditions for accepting it.

    paths, other_cluster:  see `plan_restore`. With paths, the cluster must be running.
    signer, by_passphrase: see `check_origin`.
    unverified:            accept a backup whose origin is not verified.
    name, links:           see `choose_node` and `restore_cluster`.
    in_lab:                a lab's node is selected, so a missing daemon does not mean that this host is new.
    """

    paths: Sequence[str]
    other_cluster: bool
    signer: str | None
    by_passphrase: bool
    unverified: bool
    name: str | None
    links: Mapping[int, LinkAddress]
    in_lab: bool


class Operator(Protocol):
    """The person or script that decides on a restore. is_present: a person can answer questions."""

    is_present: bool

    def note(self, text: str) -> None:
        """Show the facts that the next question is about."""

    def alert(self, text: str) -> None:
        """Show a doubt about the backup, even to a script."""

    def confirm(self, question: str, *, in_person: bool = False) -> None:
        """Raise a ClientError unless the operator confirms. in_person: a confirmation in advance does not count."""

    def ask(self, question: str) -> str:
        """Return the answer to a question, or "" if no person is present."""


class Outcome(NamedTuple):
    """The end of a restore. status: the exit status, as in Restoration."""

    result: RestoredFiles | RestoredCluster
    summary: str
    status: int = 0


def restore_backup(
    client: Client,
    own: NodePaths,
    backup: Backup,
    options: RestoreOptions,
    operator: Operator,
    *,
    dry_run: bool,
    report: Report,
) -> Outcome:
    """Restore files into the running cluster or, if this host is in none, start the backup's cluster on it.

    client: is closed before a new cluster starts.
    own:    the files of this host's node.
    """
    has_cluster = bool(options.paths)
    try:
        with client:
            if has_cluster := has_cluster or not client.status()["cluster"]["standalone"]:
                return _restore_files(client, backup, options, operator, dry_run)
    except NoDaemon as error:
        if has_cluster or error.reason == "silent" or options.in_lab:
            raise
    return _restore_host(own, backup, options, operator, dry_run, report)


def _restore_files(
    client: Client, backup: Backup, options: RestoreOptions, operator: Operator, dry_run: bool
) -> Outcome:
    origin, date = _check_origin(backup, options, operator, client), restored_cluster.format_date(backup)
    plan = into_cluster.plan_restore(client, backup, origin, options.paths, other_cluster=options.other_cluster)
    text = _join_lines(_describe_plan(plan.result))
    if dry_run or not plan.changed:
        return Outcome(plan.result, text or "the cluster already has all these files; nothing was changed")
    operator.note(text)
    _confirm(f"Restore {len(plan.changed)} of {plan.total} entries as of {date}?", origin, options, operator)
    done = into_cluster.restore_files(client, plan)
    result: RestoredFiles = {**plan.result, "entries": done.rows, "revived": done.revived}
    return Outcome(result, _join_lines(done.lines()), done.status)


def _restore_host(
    own: NodePaths, backup: Backup, options: RestoreOptions, operator: Operator, dry_run: bool, report: Report
) -> Outcome:
    restored_cluster.check_no_cluster(own)
    origin, date = _check_origin(backup, options, operator, None), restored_cluster.format_date(backup)

    def confirm(planned: RestoredCluster) -> None:
        _confirm(f"This {_describe_host(planned, date)}. Continue?", origin, options, operator)

    name = restored_cluster.choose_node(backup, options.name, operator.ask)
    result = restored_cluster.restore_cluster(
        own, backup, origin, name, options.links, confirm=confirm, dry_run=dry_run, report=report
    )
    lines = [f"this {_describe_host(result, date)}"] if dry_run else _describe_cluster(result)
    return Outcome(result, _join_lines(lines))


def _check_origin(backup: Backup, options: RestoreOptions, operator: Operator, client: Client | None) -> Origin:
    """Return the backup's origin, and warn if it is not verified."""
    origin = check_origin(backup, options.signer, options.by_passphrase, client)
    if origin.doubt:
        operator.alert(origin.doubt)
    return origin


def _confirm(question: str, origin: Origin, options: RestoreOptions, operator: Operator) -> None:
    """Ask whether to restore, and before that, whether a backup that is not verified is genuine. Raises ClientError.

    --yes does not skip the latter. Otherwise, a script would accept any forged backup that has no signature.
    """
    if origin.doubt and not options.unverified:
        if not operator.is_present:
            signer = "add --signer with the fingerprint that you have noted, or " if origin.signer else ""
            hint = f"nothing was changed; {signer}if nobody can have replaced the file, add --unverified"
            raise Denied("the backup is not verified", hint)
        operator.confirm("Are you sure that this backup is genuine?", in_person=True)
    operator.confirm(question)


def _join_lines(lines: Iterable[str]) -> str:
    return "\n".join(map(printable, lines))


def _describe_plan(plan: RestoredFiles) -> Iterator[str]:
    yield from (f"{'replace' if row['present'] == 'other' else 'create'}  {row['path']}" for row in plan["plan"])
    yield from (f"skip     {row['path']}: {row['message']}" for row in plan["skipped"])
    yield from (f"revive   {access.describe(one)}" for one in plan["revived"])
    if held := plan["held_guests"]:
        text = "they may be running elsewhere; if not, run `clusterctl guest release` afterwards"
        yield f"hold     guests {join_first(held)}: {text}"


def _describe_host(result: RestoredCluster, date: str) -> str:
    name, addresses = result["node"]["name"], ", ".join(result["node"]["addresses"])
    return f"host becomes {name} ({addresses}), the only node of {result['cluster']}, as of {date}"


def _describe_cluster(result: RestoredCluster) -> list[str]:
    lines = [
        "",
        f"Cluster {result['cluster']} is running with one node, {result['node']['name']}. Add the others:",
        "  clusterctl node invite        on this host: create a one-time token",
        "  clusterctl join ADDR          on each other host; old members run clusterctl leave --alone first",
    ]
    if result["next"]:
        lines += ["", "Only when the original cluster is permanently off:"]
    return lines + [line for step in result["next"] for line in (f"  {step['text']}:", f"    {step['command']}")]

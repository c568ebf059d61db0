"""`restore`: restores a backup into the running cluster, or on a host without one."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING

import click

from clusterd.admin import names
from clusterd.cli import options, steps
from clusterd.cli.declare import argument, command
from clusterd.cli.files.files import read_content
from clusterd.cli.output import print_error
from clusterd.cli.steps import confirm, is_interactive, prompt_secret, read_secret
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import LOCAL_FILE, TREE_PATH, Value
from clusterd.client import Denied, NoDaemon, UsageError
from clusterd.text import join_first, printable

if TYPE_CHECKING:
    from clusterd.admin.backup.archive import Backup
    from clusterd.admin.backup.into_cluster import RestoredFiles, RestorePlan
    from clusterd.admin.backup.origin import Origin
    from clusterd.admin.backup.restored_cluster import RestoredCluster
    from clusterd.client import Client


def _fingerprint(text: str) -> str:
    if len(text) != 64 or text.lower().strip("0123456789abcdef"):
        raise ValueError("expected the 64 hexadecimal digits that `clusterctl backup` has printed")
    return text.lower()


@command
@argument("file", "the backup; `-` for stdin", LOCAL_FILE)
@argument("paths", "restore only these files and directories", TREE_PATH, metavar="PATH", required=False, nargs=-1)
@click.option("--identity", metavar="FILE", type=LOCAL_FILE, help="private key for the backup (of age or SSH)")
@options.secret_file("passphrase", "the passphrase")
@click.option("--signer", metavar="FINGERPRINT", type=Value(_fingerprint), help="require the signature of this key")
@click.option("--unverified", is_flag=True, help="accept a backup whose origin is not verified")
@click.option("--as", "name", metavar="NODE", type=Value(names.node_name), help="the old node that this host replaces")
@options.links
@click.option("--other-cluster", is_flag=True, help="accept files of another cluster")
@options.yes
@options.dry_run
@options.config
@options.state
def restore(
    ui: Terminal,
    *,
    file: str,
    paths: tuple[str, ...],
    identity: str | None,
    passphrase_file: str | None,
    signer: str | None,
    unverified: bool,
    name: str | None,
    links: dict[int, names.LinkAddress],
    other_cluster: bool,
    yes: bool,
    dry_run: bool,
    config: str | None,
    state: str | None,
) -> int | None:
    """Restore a cluster, or some of its files, from a backup.

    In a running cluster, this replaces the files that differ, after a question.
    It skips private files, keys and rights unless PATH is the file itself. On a
    new host, it starts a cluster of one node, without arbiter or running guests.
    """
    from clusterd.admin.backup import into_cluster, restored_cluster
    from clusterd.state.node_paths import node_paths

    backup, by_passphrase = _read(file, identity, passphrase_file)
    date = restored_cluster.format_date(backup)

    def ask(question: str) -> None:
        if not unverified:
            _confirm_origin(origin)
        confirm(f"{question} (yes/no)", yes)

    has_cluster = bool(paths)
    try:
        with ui.client() as client:
            if has_cluster := has_cluster or not client.status()["cluster"].get("standalone"):
                origin = _check_origin(backup, signer, by_passphrase, client)
                plan = into_cluster.plan_restore(client, backup, origin, paths, other_cluster=other_cluster)
                question = f"Restore {len(plan.changed)} of {plan.total} entries as of {date}?"
                return _restore_files(ui, client, plan, dry_run, lambda: ask(question))
    except NoDaemon as error:
        if has_cluster or error.reason == "silent" or ui.node or ui.lab:
            raise
    own = node_paths(config, state, ui.socket())
    restored_cluster.check_no_cluster(own)
    origin = _check_origin(backup, signer, by_passphrase, None)
    result = restored_cluster.restore_cluster(
        own,
        backup,
        origin,
        restored_cluster.choose_node(backup, name, lambda text: steps.ask(printable(text)) if is_interactive() else ""),
        links,
        confirm=lambda planned: ask(f"This {_describe_host(planned, date)}. Continue?"),
        dry_run=dry_run,
        report=ui,
    )
    lines = [f"this {_describe_host(result, date)}"] if dry_run else _describe_cluster(result)
    ui.print_answer(result, lambda: "\n".join(map(printable, lines)))
    return None


def _read(file: str, identity: str | None, passphrase_file: str | None) -> tuple[Backup, bool]:
    """Read and decrypt the backup. Return it, and whether it was encrypted with a passphrase."""
    from clusterd.admin.backup import archive, origin

    def read_passphrase() -> str:
        if passphrase_file:
            return read_secret(passphrase_file)
        return prompt_secret("Passphrase of the backup", "clusterctl restore BACKUP --passphrase-file")

    if file == "-" and passphrase_file == "-":
        raise UsageError("standard input cannot contain both the backup and the passphrase")
    return origin.open_backup(read_content(file, archive.MAX_BYTES), identity, read_passphrase)


def _check_origin(backup: Backup, signer: str | None, by_passphrase: bool, client: Client | None) -> Origin:
    """Return the backup's origin, and warn if it is not verified."""
    from clusterd.admin.backup.origin import check_origin

    origin = check_origin(backup, signer, by_passphrase, client)
    if origin.doubt:
        print_error(origin.doubt)
    return origin


def _confirm_origin(origin: Origin) -> None:
    """Ask whether to restore a backup that is not verified. Raises Denied and Failed.

    --yes does not skip this question. Otherwise, a script would accept any forged backup that has no signature.
    """
    if not origin.doubt:
        return
    if not is_interactive():
        signer = "add --signer with the fingerprint that you have noted, or " if origin.signer else ""
        hint = f"nothing was changed; {signer}if nobody can have replaced the file, add --unverified"
        raise Denied("the backup is not verified", hint)
    confirm("Are you sure that this backup is genuine? (yes/no)", False)


def _restore_files(ui: Terminal, client: Client, plan: RestorePlan, dry_run: bool, ask: Callable[[], None]) -> int:
    """Print the plan, ask for confirmation, and restore the files. Return the exit status."""
    from clusterd.admin.backup.into_cluster import restore_files

    text = "\n".join(map(printable, _describe_plan(plan.result)))
    if dry_run or not plan.changed:
        ui.print_answer(plan.result, lambda: text or "the cluster has all these files already; nothing was changed")
        return 0
    ui.print_note(text)
    ask()
    done = restore_files(client, plan)
    result = plan.result | {"entries": done.rows, "revived": done.revived}
    ui.print_answer(result, lambda: "\n".join(map(printable, done.lines())))
    return done.status


def _describe_plan(plan: RestoredFiles) -> Iterator[str]:
    from clusterd.admin.backup import access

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
        lines += ["", "Only when the original cluster is off for good:"]
    return lines + [line for step in result["next"] for line in (f"  {step['text']}:", f"    {step['command']}")]

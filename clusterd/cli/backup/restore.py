"""`restore`: restores a backup into the running cluster, or onto a host that is not in a cluster."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from clusterd.admin.shared import names
from clusterd.cli import options
from clusterd.cli.declare import argument, command
from clusterd.cli.files.files import read_content
from clusterd.cli.output import print_error
from clusterd.cli.steps import ask, confirm, is_interactive, prompt_secret, read_secret
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import LOCAL_FILE, TREE_PATH, Value
from clusterd.client import UsageError
from clusterd.text import printable

if TYPE_CHECKING:
    from clusterd.admin.backup.archive import Backup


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
) -> int:
    """Restore a cluster, or some of its files, from a backup.

    In a running cluster, asks and then replaces the files that differ. Private files, keys and permissions are skipped
    unless PATH names the file itself. On a new host, starts a one-node cluster, with no arbiter and no running guests.
    """
    from clusterd.admin.backup.restore import RestoreOptions, restore_backup
    from clusterd.state.node_paths import node_paths

    backup, by_passphrase = _read(file, identity, passphrase_file)
    wanted = RestoreOptions(
        paths=paths,
        signer=signer,
        by_passphrase=by_passphrase,
        unverified=unverified,
        other_cluster=other_cluster,
        name=name,
        links=links,
        in_lab=bool(ui.node or ui.lab),
    )
    own = node_paths(config, state, ui.socket())
    result, summary, status = restore_backup(
        ui.client(), own, backup, wanted, _Operator(ui, yes), dry_run=dry_run, report=ui
    )
    ui.print_answer(result, lambda: summary)
    return status


def _read(file: str, identity: str | None, passphrase_file: str | None) -> tuple[Backup, bool]:
    """Read and decrypt a backup. Return the backup and a flag that is True if it was encrypted with a passphrase."""
    from clusterd.admin.backup import archive, origin

    def read_passphrase() -> str:
        if passphrase_file:
            return read_secret(passphrase_file)
        return prompt_secret("Passphrase of the backup", "--passphrase-file")

    if file == "-" and passphrase_file == "-":
        raise UsageError("standard input cannot contain both the backup and the passphrase")
    return origin.open_backup(read_content(file, archive.MAX_BYTES), identity, read_passphrase)


class _Operator:
    """Implements workflow.Operator by printing and prompting on this terminal."""

    def __init__(self, ui: Terminal, confirmed: bool) -> None:
        self._ui = ui
        self._confirmed = confirmed
        self.is_present = is_interactive()

    def note(self, text: str) -> None:
        self._ui.print_note(text)

    def alert(self, text: str) -> None:
        print_error(text)

    def confirm(self, question: str, *, in_person: bool = False) -> None:
        confirm(f"{question} (yes/no)", self._confirmed and not in_person)

    def ask(self, question: str) -> str:
        return ask(printable(question)) if self.is_present else ""

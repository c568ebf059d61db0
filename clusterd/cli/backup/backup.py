"""`backup`: writes an encrypted backup of the cluster."""

from __future__ import annotations

import sys
from pathlib import Path

import click

from clusterd.cli import options
from clusterd.cli.declare import argument, command
from clusterd.cli.output import print_error
from clusterd.cli.steps import prompt_new_secret, read_secret
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import LOCAL_FILE, NEW_FILE, number
from clusterd.client import UsageError
from clusterd.text import plural, printable

_UNSIGNED = "not signed, because the certificate authority is missing or must be replaced; run `clusterctl updatecerts`"


@command
@argument("file", "new file, `-` for stdout, or directory for dated files", NEW_FILE)
@click.option("--key", metavar="KEY", multiple=True, help="encrypt for this public key (age1... or ssh-...)")
@click.option("--keys", metavar="FILE", type=LOCAL_FILE, help="encrypt for the public keys in this file")
@options.secret_file("passphrase", "the passphrase")
@click.option("--keep", metavar="N", type=number(1, 9999), help="in a directory, delete all but the last N backups")
def backup(
    ui: Terminal, file: str, key: tuple[str, ...], keys: str | None, passphrase_file: str | None, keep: int | None
) -> None:
    """Write an encrypted backup of the cluster to a file.

    A backup contains everything that a new host needs to start the cluster again: the files in /etc/pve at one
    revision, and corosync.conf. By default, the backup is encrypted for the public keys in /etc/clusterd/backup-keys.
    If that file does not exist, the command asks for a passphrase. For a daily backup, create that file and run
    `systemctl enable --now clusterd-backup.timer`.
    """
    from clusterd.admin.backup.backup import Protection, export_backup, write_backup

    def read_passphrase() -> str:
        if passphrase_file:
            return read_secret(passphrase_file)
        return prompt_new_secret("New passphrase for the backup", "--passphrase-file")

    if file == "-" and keep is not None:
        raise UsageError("--keep requires a directory", "clusterctl backup --help")
    if file == "-" and sys.stdout is not None and sys.stdout.isatty():
        raise UsageError("a backup cannot be written to a terminal", "clusterctl backup FILE")
    protection = Protection(key, keys, bool(passphrase_file), read_passphrase)
    with ui.client() as client:
        if file == "-":
            data, result = export_backup(client, protection)
        else:
            result = written = write_backup(client, Path(file), protection, keep)
    for warning in result["warnings"]:
        print_error(warning)
    signed = f"signed by {result['signer']}" if result["signer"] else _UNSIGNED
    if file == "-":
        ui.write(data)
        if result["keys"]:
            print_error(signed)
        return
    how = f"for {plural(result['keys'], 'public key')}" if result["keys"] else "with the passphrase"
    content = f"cluster {written['cluster']} at revision {written['revision']}, {written['size']} bytes"
    text = printable(f"{written['file']}: {content}, encrypted {how}, checked")
    note = "; note this fingerprint for a restore on a new host" if result["signer"] else ""
    ui.print_answer(result, lambda: f"{text}\n{signed}{note}" if result["keys"] else text)

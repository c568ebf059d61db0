"""Defines the commands that back up and restore a cluster."""

from __future__ import annotations

from clusterd.cli.command import Argument, Command, Option, number, setup_rule
from clusterd.cli.specs.cluster import DRY_RUN, LINKS, PATH_OPTIONS, YES

_PASSPHRASE = Option("passphrase-file", "read the passphrase from FILE (`-` for stdin)", "FILE", complete="file")


def _fingerprint(text: str) -> str:
    if len(text) != 64 or text.lower().strip("0123456789abcdef"):
        raise ValueError("expected the 64 hexadecimal digits that `clusterctl backup` has printed")
    return text.lower()


COMMANDS = (
    Command(
        "backup",
        "cluster.backup:backup",
        "write an encrypted backup of the cluster to a file",
        (Argument("FILE", "new file, `-` for stdout, or directory for dated files", complete="file"),),
        (
            Option("key", "encrypt for this public key (age1... or ssh-...)", "KEY", many=True),
            Option("keys", "encrypt for the public keys in this file", "FILE", complete="file"),
            _PASSPHRASE,
            Option("keep", "in a directory, delete all but the last N backups", "N", convert=number(1, 9999)),
        ),
        "A backup has all that a new host needs to start the cluster again: the\n"
        "files of /etc/pve at one revision, and corosync.conf. By default, it is\n"
        "encrypted for the keys in /etc/clusterd/backup-keys; without that file,\n"
        "the command asks for a passphrase. For a daily backup, add this file and\n"
        "run systemctl enable --now clusterd-backup.timer",
    ),
    Command(
        "restore",
        "cluster.restore:restore",
        "restore a cluster, or some of its files, from a backup",
        (
            Argument("FILE", "the backup; `-` for stdin", complete="file"),
            Argument("PATH", "restore only these files and directories", required=False, many=True, complete="path"),
        ),
        (
            Option("identity", "private key for the backup (of age or SSH)", "FILE", complete="file"),
            _PASSPHRASE,
            Option("signer", "require the signature of this key", "FINGERPRINT", convert=_fingerprint),
            Option("unverified", "accept a backup whose origin is not verified"),
            Option("as", "the old node whose place this host takes", "NODE", convert=setup_rule("node_name")),
            *LINKS,
            Option("other-cluster", "accept files of another cluster"),
            YES,
            DRY_RUN,
            *PATH_OPTIONS,
        ),
        "In a running cluster, this replaces the files that differ, after a question.\n"
        "It skips private files, keys and rights unless PATH is the file itself. On a\n"
        "new host, it starts a cluster of one node, without arbiter or running guests.",
    ),
)

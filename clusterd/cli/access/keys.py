"""`key rotate`, `keygen`, `identity` and `updatecerts`: create and renew keys and certificates."""

from __future__ import annotations

from pathlib import Path

import click

from clusterd.admin.shared.summaries import describe_certificates, describe_reload
from clusterd.cli import options
from clusterd.cli.declare import argument, command
from clusterd.cli.offer import offered_to_dialogs
from clusterd.cli.output import write_stderr
from clusterd.cli.steps import confirm
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import NEW_FILE


@offered_to_dialogs()
@command
@options.dry_run
def rotate(ui: Terminal, dry_run: bool) -> None:
    """Replace the cluster key on all nodes.

    Each member writes the new key to its authkey file. Offline nodes fetch it when they come back online. The old key
    expires after 30 seconds.
    """
    with ui.client() as client:
        result = client.rotate_key(dry_run=dry_run)
    ui.print_answer(result, lambda: describe_reload(result, dry_run))


@command
@argument("file", "file to create; it must not exist", NEW_FILE)
@options.dry_run
def keygen(ui: Terminal, file: str, dry_run: bool) -> None:
    """Write a new cluster key to a file.

    This is only needed for clusters that are set up manually: `create` generates a key automatically, and `key rotate`
    replaces the key on all nodes.
    """
    from clusterd.admin.access import keys

    result = keys.create_cluster_key(Path(file), dry_run=dry_run)
    done = "a new key would be written" if dry_run else "new key written, readable only by its owner"
    ui.print_answer(result, lambda: f"{result['file']}: {done}")


@command
@options.config
@options.dry_run
def identity(ui: Terminal, config: str | None, dry_run: bool) -> None:
    """Print this host's public key for the nodelist.

    If the private key does not exist, it is created in identity.key next to the configuration file. This is only needed
    for clusters that are set up manually: `create` and `join` do it automatically.
    """
    from clusterd.admin.access import keys
    from clusterd.state.node_paths import node_paths

    result = keys.ensure_identity(node_paths(config, None, ui.socket()), dry_run=dry_run)
    ui.print_answer(result, lambda: result["identity"] or result["changed"][0])


@offered_to_dialogs("--new-authority", "--ssh", "--yes")
@command
@click.option("--force", is_flag=True, help="renew this node's certificate even if it is not due")
@click.option("--new-authority", is_flag=True, help="also replace the CA and all certificates")
@click.option("--ssh", is_flag=True, help="also let root use SSH between the nodes")
@click.option("-y", "--yes", is_flag=True, help="with --ssh: trust the new keys without asking")
@options.dry_run
def updatecerts(ui: Terminal, force: bool, new_authority: bool, ssh: bool, yes: bool, dry_run: bool) -> None:
    """Create missing certificates and renew expiring ones.

    The daemon does this automatically once a day, and whenever nodes join or leave.

    clusterd does not use SSH, but crmsh and Proxmox VE's migration do. To set up SSH for them, run `updatecerts --ssh`
    on every node. Then run it on the nodes a second time, to accept the keys that were added after the first run.
    """
    from clusterd.admin.access import keys

    def confirm_keys(new: list[str]) -> None:
        write_stderr("\n".join(["New SSH keys in the cluster's files:", *(f"  {key}" for key in new)]))
        question = (
            "Each login key grants root access to this host. "
            "Do the keys match `ssh-keygen -lf` on their hosts? (yes/no)"
        )
        confirm(question, yes or dry_run)

    with ui.client() as client:
        result = keys.update_certificates(
            client,
            force=force,
            new_authority=new_authority,
            confirm_ssh_keys=confirm_keys if ssh else None,
            dry_run=dry_run,
        )
    ui.print_answer(result, lambda: describe_certificates(result["made"], dry_run))
    for warning in result.get("warnings", ()):
        ui.warn(warning)

"""`guest set`, `import`, `resize`, `eject`, `template` and `hide-passwords`."""

from __future__ import annotations

from pathlib import Path
from urllib.parse import quote

import click

from clusterd.cli import options
from clusterd.cli.declare import argument, command
from clusterd.cli.steps import is_interactive, prompt_secret, read_secret
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import LOCAL_FILE, Value
from clusterd.client import UsageError
from guests.admin import passwords, settings
from guests.admin.session import Session
from guests.cli.runner import ask_user, guest_id, print_result, with_session
from guests.config.editing import UNUSED_KEY, parse_size

_MAX_KEYS = 64 << 10  # bytes


def _parse_pair(text: str) -> tuple[str, str]:
    key, equals, value = text.partition("=")
    if not (key and equals):
        raise ValueError("expected KEY=VALUE, such as memory=4096")
    return key, value


def read_pairs(pairs: tuple[tuple[str, str], ...]) -> dict[str, str]:
    """Return the settings of a command line, with the keys from the file `sshkeys`, and a password for `-`."""
    given = dict(pairs)
    if given.get("cipassword") == "-":
        given["cipassword"] = prompt_secret("Password for the VM's user", "") if is_interactive() else read_secret("-")
    if "sshkeys" in given:
        try:
            with Path(given["sshkeys"]).open(errors="replace") as file:
                text = file.read(_MAX_KEYS)
        except OSError as error:
            raise UsageError(f"cannot read the file {given['sshkeys'][:200]}: {error.strerror}") from None
        if "PRIVATE KEY" in text or "AAAA" not in text:
            raise UsageError(f"{given['sshkeys']} is not a file of public keys", "name a file such as id_ed25519.pub")
        given["sshkeys"] = quote(text, safe="")
    return given


key_values = argument(
    "pairs", "a setting, such as memory=4096", Value(_parse_pair), metavar="KEY=VALUE", nargs=-1, required=False
)


@command
@guest_id
@key_values
@click.option("--delete", metavar="KEY", multiple=True, help="remove a key; for unusedN, destroy that volume")
@options.yes
@with_session
async def set_keys(
    ui: Terminal, session: Session, vmid: int, pairs: tuple[tuple[str, str], ...], delete: tuple[str, ...], yes: bool
) -> None:
    """Change a guest's settings.

    A running guest gets the new settings at its next start. scsi1=local:32 adds
    an empty disk, and scsi0=local:0,import-from=FILE imports a disk image. A disk
    that you remove is kept as unusedN. sshkeys takes the name of a file, and
    cipassword=- prompts for the password.
    """
    if not pairs and not delete:
        raise UsageError("name at least one setting", f"such as: clusterctl guest set {vmid} memory=4096")
    keys = (await session.read_guest(vmid)).keys
    if doomed := [keys[key] for key in delete if UNUSED_KEY.fullmatch(key) and key in keys]:
        await ask_user(session, f"Destroy {', '.join(map(repr, doomed))}?", yes)
    print_result(
        ui, await settings.change(session, vmid, {**dict.fromkeys(delete), **read_pairs(pairs)}, reads_files=True)
    )


@command
@guest_id
@argument("image", "a file of this host, or a volume", LOCAL_FILE)
@argument("storage", "the storage for the new volume")
@click.option(
    "--as", "key", metavar="KEY", default="unused", help="attach it, such as scsi1; default: list it as unused"
)
@with_session
async def import_disk(ui: Terminal, session: Session, vmid: int, image: str, storage: str, key: str) -> None:
    """Import a disk image as a new volume of a VM."""
    print_result(ui, await settings.change(session, vmid, {key: f"{storage}:0,import-from={image}"}, reads_files=True))


@command
@guest_id
@argument("disk", "its key, such as scsi0")
@argument(
    "size", "such as 64G, or +10G to add that", Value(lambda text: (parse_size(text.removeprefix("+")), text[0] == "+"))
)
@with_session
async def resize(ui: Terminal, session: Session, vmid: int, disk: str, size: tuple[int, bool]) -> None:
    """Enlarge a disk, even while its guest runs."""
    print_result(ui, await settings.resize(session, vmid, disk, size[0], relative=size[1]))


@command
@guest_id
@argument("drive", "such as ide2; default: all CD/DVD drives", required=False)
@with_session
async def eject(ui: Terminal, session: Session, vmid: int, drive: str | None) -> None:
    """Eject an ISO image, even while the VM runs."""
    print_result(ui, await settings.eject(session, vmid, drive))


@command
@guest_id
@with_session
async def template(ui: Terminal, session: Session, vmid: int) -> None:
    """Turn a stopped guest into a template for clones."""
    result = await settings.change(session, vmid, {"template": "1"})
    print_result(ui, result, f"To clone it, run: clusterctl guest clone {vmid}")


@command
@with_session
async def hide_passwords(ui: Terminal, session: Session) -> None:
    """Move cloud-init passwords to private files.

    Proxmox VE and clusterd 0.4.0 store cipassword in a VM's configuration file,
    which viewers can read. This command moves the passwords of all VMs, and
    removes those of snapshots. The VMs keep running, and notice no change.
    """
    print_result(ui, await passwords.hide_passwords(session))

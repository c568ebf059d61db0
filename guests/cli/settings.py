"""`guest set`, `import`, `resize`, `eject`, `template` and `hide-passwords`."""

from __future__ import annotations

import re
from pathlib import Path
from urllib.parse import quote

import click

from clusterd.cli import options
from clusterd.cli.declare import argument, command
from clusterd.cli.offer import Confirmation, Values, offered
from clusterd.cli.steps import is_interactive, prompt_secret, read_secret
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import FILE_OR_VOLUME, Value
from clusterd.client import UsageError
from guests.admin import passwords, settings
from guests.admin.session import Session
from guests.cli.runner import ask_user, guest_id, print_result, with_session
from guests.config import password
from guests.config.devices import VOLUME_KEY
from guests.config.editing import UNUSED_KEY, parse_size

_MAX_KEYS = 64 << 10  # bytes


def _parse_pair(text: str) -> tuple[str, str]:
    key, equals, value = text.partition("=")
    if not (key and equals):
        raise ValueError("expected KEY=VALUE, such as memory=4096")
    return key, value


def _mask_pair(text: str) -> str:
    key = text.partition("=")[0]
    return f"{key}={password.MASK}" if key.strip() == password.KEY else text


def read_pairs(pairs: tuple[tuple[str, str], ...], *, is_remote: bool = False) -> dict[str, str]:
    """Return the settings of a command line, with the keys from the file `sshkeys`, and a password for `-`.

    is_remote: True for a request from the network. Its `sshkeys` are the keys themselves, and nothing is read.
    """
    given = dict(pairs)
    if given.get("cipassword") == "-":
        if is_remote:
            raise UsageError("cipassword: only a terminal can prompt for it", "give the password", parameter="keys")
        given["cipassword"] = prompt_secret("Password for the VM's user", "") if is_interactive() else read_secret("-")

    if "sshkeys" in given:
        text = given["sshkeys"] if is_remote else _read_key_file(given["sshkeys"])
        if "PRIVATE KEY" in text or "AAAA" not in text:
            if is_remote:
                hint = "give the content of a file such as id_ed25519.pub"
                raise UsageError("sshkeys: expected public keys", hint, parameter="keys")
            raise UsageError(f"{given['sshkeys']} is not a file of public keys", "name a file such as id_ed25519.pub")
        given["sshkeys"] = quote(text, safe="")
    return given


def _read_key_file(name: str) -> str:
    try:
        with Path(name).open(errors="replace") as file:
            return file.read(_MAX_KEYS)
    except OSError as error:
        raise UsageError(f"cannot read the file {name[:200]}: {error.strerror}") from None


def _check_request(values: Values) -> None:
    if not values["keys"] and not values["delete"]:
        raise UsageError("keys: name at least one setting", parameter="keys")
    settings.check_request(read_pairs(values["keys"], is_remote=True), "keys")
    if not all(re.fullmatch(r"[\w-]{1,40}", key) for key in values["delete"]):
        raise UsageError("delete: expected the name of a key, such as net1", parameter="delete")


def _check_import(values: Values) -> None:
    settings.check_request({"unused": f"{values['storage']}:0,import-from=local:import/a"}, "storage")
    if not (VOLUME_KEY.fullmatch(values["key"]) or values["key"].startswith("unused")):
        raise UsageError("as: expected the key of a disk, such as scsi1", parameter="as")
    settings.check_request({values["key"]: "local:0,import-from=local:import/a"}, "as")
    settings.check_request({values["key"]: f"local:0,import-from={values['image']}"}, "image")


_PAIR = Value(_parse_pair, mask=_mask_pair, is_pair=True)
_DESTROY_VOLUMES = Confirmation(
    "confirm",
    "confirm that deleting a key `unusedN` destroys its volume",
    is_needed=lambda values: any(map(UNUSED_KEY.fullmatch, values["delete"])),
)


@offered(settings.Reconfigured, is_long=True, confirmation=_DESTROY_VOLUMES, check=_check_request)
@command
@guest_id
@argument("keys", "a setting, such as memory=4096", _PAIR, metavar="KEY=VALUE", nargs=-1, required=False)
@click.option("--delete", metavar="KEY", multiple=True, help="remove a key; for unusedN, destroy that volume")
@options.yes
@with_session
async def set_keys(
    ui: Terminal, session: Session, vmid: int, keys: tuple[tuple[str, str], ...], delete: tuple[str, ...], yes: bool
) -> None:
    """Change a guest's settings.

    A running guest gets the new settings at its next start. scsi1=local:32 adds
    an empty disk, and scsi0=local:0,import-from=IMAGE imports a disk image. A disk
    that you remove is kept as unusedN. In a terminal, IMAGE can also be a file,
    sshkeys takes the name of a file, and cipassword=- prompts for the password.
    """
    if not keys and not delete:
        raise UsageError("name at least one setting", f"such as: clusterctl guest set {vmid} memory=4096")
    old_keys = (await session.read_guest(vmid)).keys
    if doomed := [old_keys[key] for key in delete if UNUSED_KEY.fullmatch(key) and key in old_keys]:
        await ask_user(session, f"Destroy {', '.join(map(repr, doomed))}?", yes)

    changes = {**dict.fromkeys(delete), **read_pairs(keys, is_remote=ui.is_remote)}
    print_result(ui, await settings.change(session, vmid, changes, reads_files=not ui.is_remote))


@offered(settings.Reconfigured, is_long=True, check=_check_import)
@command
@guest_id
@argument("image", "a volume or, in a terminal, a file of this host", FILE_OR_VOLUME)
@argument("storage", "the storage for the new volume")
@click.option(
    "--as", "key", metavar="KEY", default="unused", help="attach it, such as scsi1; default: list it as unused"
)
@with_session
async def import_disk(ui: Terminal, session: Session, vmid: int, image: str, storage: str, key: str) -> None:
    """Import a disk image as a new volume of a VM."""
    disk = {key: f"{storage}:0,import-from={image}"}
    print_result(ui, await settings.change(session, vmid, disk, reads_files=not ui.is_remote))


@offered(settings.Resized)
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


@offered(settings.Reconfigured)
@command
@guest_id
@argument("drive", "such as ide2; default: all CD/DVD drives", required=False)
@with_session
async def eject(ui: Terminal, session: Session, vmid: int, drive: str | None) -> None:
    """Eject an ISO image, even while the VM runs."""
    print_result(ui, await settings.eject(session, vmid, drive))


@offered(settings.Reconfigured)
@command
@guest_id
@with_session
async def template(ui: Terminal, session: Session, vmid: int) -> None:
    """Turn a stopped guest into a template for clones."""
    result = await settings.change(session, vmid, {"template": "1"})
    print_result(ui, result, f"To clone it, run: clusterctl guest clone {vmid}")


@offered(passwords.HiddenPasswords)
@command
@with_session
async def hide_passwords(ui: Terminal, session: Session) -> None:
    """Move cloud-init passwords to private files.

    Proxmox VE and clusterd 0.4.0 store cipassword in a VM's configuration file,
    which viewers can read. This command moves the passwords of all VMs, and
    removes those of snapshots. The VMs keep running, and notice no change.
    """
    print_result(ui, await passwords.hide_passwords(session))

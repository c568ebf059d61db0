"""Implements Proxmox VE's `qm` command for virtual machines on top of `clusterctl guest`. Source: qm(1).

As in Proxmox VE, every error exits with 255. Unlike in Proxmox VE, a guest can be managed from any node.
"""

from __future__ import annotations

import re
from functools import partial
from typing import Any, NoReturn

from clusterd.cli.main import call
from clusterd.cli.output import write
from clusterd.cli.process import run_and_exit
from clusterd.cli.pvecm import usage
from clusterd.cli.pvecm.__main__ import main
from clusterd.cli.pvecm.syntax import Command, Failure, Parameter, integer
from clusterd.cli.terminal import Terminal
from clusterd.client import Conflict
from clusterd.config.datacenter import LEAST_ID
from clusterd.text import printable
from guests.admin import power
from guests.admin.create import define_guest
from guests.admin.session import Session
from guests.cli.runner import with_session
from guests.cli.settings import read_pairs
from guests.cluster import tree
from guests.cluster.overview import read_overview
from guests.config import password
from guests.config.machine import parse_machine

_VMID = Parameter("vmid", "The ID of the VM.", "<integer> (100 - 999999999)", integer(1))
_KEY = r"[a-z][\w-]*"
_KEYS_HELP = "Each configuration key is an option, such as --memory 2048."
_ABBREVIATED = {"sshkey": "sshkeys", "core": "cores", "socket": "sockets"}
"""The abbreviations of options that are common in guides. The first is in Proxmox VE's own."""


def _command(
    name: str, function: str, text: str, *options: Parameter, arguments: tuple[Parameter, ...] = (_VMID,)
) -> Command:
    return Command(name, f"qm:{function}", text, arguments, options, "qm", "guests.cli")


def _number(name: str, text: str) -> Parameter:
    return Parameter(name, text, "<integer>", integer(0))


COMMANDS = (
    _command("config", "show_config", "Print the VM's configuration."),
    _command(
        "clone",
        "clone",
        "Create a full clone of the VM, or a linked clone of a template.",
        Parameter("name", "The clone's name.", "<string>"),
        Parameter("full", "Copy a template's disks instead of linking them."),
        Parameter("storage", "Copy the disks to this storage.", "<storage>"),
        Parameter("target", "The node for the clone.", "<string>"),
        arguments=(_VMID, Parameter("newid", "The clone's ID.", "<integer>", integer(LEAST_ID))),
    ),
    _command("cloudinit update", "update_seed", "Check the settings for cloud-init. Each start builds its drive."),
    _command("create", "create", f"Create a VM. {_KEYS_HELP}", Parameter("start", "Start it."))._replace(others=_KEY),
    _command(
        "destroy",
        "destroy",
        "Remove the VM and its disks.",
        Parameter("purge", "Accepted: its jobs are always removed."),
    ),
    *(
        _command(
            name,
            "import_disk",
            "Copy an image into a new volume, and list that as unused.",
            Parameter("format", "The format of a file; default: raw.", "<qcow2 | raw>"),
            arguments=(
                _VMID,
                Parameter("source", "The image.", "<string>"),
                Parameter("storage", "The storage.", "<storage>"),
            ),
        )
        for name in ("importdisk", "disk import")
    ),
    *(
        _command(
            name,
            "resize",
            "Enlarge a disk.",
            arguments=(
                _VMID,
                Parameter("disk", "Such as scsi0.", "<string>"),
                Parameter("size", "Such as +10G.", "<size>"),
            ),
        )
        for name in ("resize", "disk resize")
    ),
    _command(
        "help",
        "show_help",
        "Print help.",
        Parameter("verbose", "Describe all commands."),
        arguments=(Parameter("command", "The command to describe.", "<string>", optional=True),),
    ),
    _command("list", "list_guests", "List the VMs of this node.", arguments=()),
    _command(
        "migrate",
        "migrate",
        "Migrate the VM to another node.",
        Parameter("online", "Use live migration if the VM is running."),
        Parameter("migration_network", "The network to copy over.", "<CIDR>"),
        Parameter("migration_type", "Encrypt the memory, or not.", "<insecure | secure>"),
        _number("bwlimit", "The limit in KiB per second."),
        Parameter("with-local-disks", "Accepted for scripts: local disks are always copied."),
        arguments=(_VMID, Parameter("target", "The target node.", "<string>")),
    ),
    _command(
        "reboot",
        "reboot",
        "Shut the VM down and start it, which applies pending changes.",
        _number("timeout", "The seconds to wait for the shutdown."),
    ),
    _command("reset", "reset", "Reset the VM."),
    _command(
        "set", "set_keys", f"Change the VM. {_KEYS_HELP}", Parameter("delete", "The keys to remove.", "<list>")
    )._replace(others=_KEY),
    _command(
        "shutdown",
        "shut_down",
        "Shut the VM down cleanly, and wait until it is off.",
        _number("timeout", "The seconds to wait."),
        Parameter("forceStop", "After that time, stop it."),
    ),
    _command("start", "start", "Start the VM."),
    _command("status", "show_status", "Print the VM's state."),
    _command("stop", "stop", "Power the VM off at once."),
    _command("template", "template", "Turn the VM into a template."),
    _command("terminal", "terminal", "Open the VM's serial console."),
)


def run() -> NoReturn:
    """Run qm as a process. This is the entry point of the installed command."""
    run_and_exit(partial(main, None, COMMANDS))


def _forward(word: str, *arguments: object, options: dict[str, Any] | None = None) -> int:
    """Run `clusterctl guest WORD`. Options with the value None or False are omitted."""
    given = {name: value for name, value in (options or {}).items() if value is not None and value is not False}
    words = [f"--{name}" if value is True else f"--{name}={value}" for name, value in given.items()]
    return call(["guest", word, *words, "--", *map(str, arguments)])


def start(vmid: int) -> int:
    return _forward("start", vmid)


def stop(vmid: int) -> int:
    return _forward("stop", vmid)


def reset(vmid: int) -> int:
    return _forward("reset", vmid)


def reboot(vmid: int, timeout: int | None) -> int:
    return _reboot(Terminal(), vmid=vmid, timeout=timeout)


def update_seed(vmid: int) -> int:
    return _check_seed(Terminal(), vmid=vmid)


def terminal(vmid: int) -> int:
    return _forward("console", vmid)


def destroy(vmid: int, **_: Any) -> int:
    return _forward("destroy", vmid, options={"yes": True})


def shut_down(vmid: int, **given: Any) -> int:
    return _forward("shutdown", vmid, options={"timeout": given["timeout"], "force": given["forceStop"]})


def migrate(vmid: int, target: str, **given: Any) -> int:
    options = {"network": given["migration_network"], "type": given["migration_type"]}
    return _forward(
        "migrate", vmid, target, options={**options, "online": given["online"], "bwlimit": given["bwlimit"]}
    )


def create(vmid: int, start: bool | None, **keys: str) -> int:
    if vmid < LEAST_ID:
        raise Failure(f"400 Parameter verification failed.\nvmid: value must have a minimum value of {LEAST_ID}")
    return _define(Terminal(), vmid=vmid, keys=_expand(keys)) or (_forward("start", vmid) if start else 0)


def set_keys(vmid: int, delete: str | None, **keys: str) -> int:
    deleted = [f"--delete={key}" for key in re.findall(r"[^,; ]+", delete or "")]
    return call(["guest", "set", "--yes", *deleted, "--", str(vmid), *map("=".join, _expand(keys).items())])


def _expand(keys: dict[str, str]) -> dict[str, str]:
    return {_ABBREVIATED.get(key, key): value for key, value in keys.items()}


def import_disk(vmid: int, source: str, storage: str, **given: Any) -> int:
    return _forward("set", vmid, f"unused={storage}:0,import-from={source},format={given['format'] or 'raw'}")


def resize(vmid: int, disk: str, size: str) -> int:
    if size.lstrip("+").isdecimal():  # without a unit, qm means bytes, but clusterctl means GiB
        sign = size.rstrip("0123456789")
        kib = -(-int(size) >> 10)  # rounded up
        size = f"{sign}{kib}K"
    return _forward("resize", vmid, disk, size)


def template(vmid: int) -> int:
    return _forward("template", vmid)


def clone(vmid: int, newid: int, target: str | None, **given: Any) -> int:
    return _forward("clone", vmid, newid, options={**given, "on": target})


@with_session
async def _define(ui: Terminal, session: Session, vmid: int, keys: dict[str, str]) -> None:
    await define_guest(session, vmid, None, read_pairs(tuple(keys.items())), reads_files=True)


@with_session
async def _reboot(ui: Terminal, session: Session, vmid: int, timeout: int | None) -> None:
    await power.reboot(session, vmid, timeout, f"qm start {vmid}")


@with_session
async def _check_seed(ui: Terminal, session: Session, vmid: int) -> None:
    if not parse_machine(vmid, (await session.read_guest(vmid)).text).seed:
        raise Conflict(f"VM {vmid} has no drive for cloud-init", f"run `qm set {vmid} --ide2 local:cloudinit`")
    session.report(f"VM {vmid} gets its settings for cloud-init at its next start, or at `qm reboot {vmid}`")


def show_help(command: str | None, verbose: bool | None) -> int:
    return usage.show(command, None, verbose, COMMANDS)


def list_guests() -> int:
    return _print_list(Terminal())


def show_status(vmid: int) -> int:
    return _print_status(Terminal(), vmid=vmid)


def show_config(vmid: int) -> int:
    return _print_config(Terminal(), vmid=vmid)


def _state(state: str | None, since: int | None) -> str:
    """Translate a guest's state to the Proxmox VE status. Any guest with a QEMU process counts as `running`."""
    if state is None:
        return "unknown"
    return "running" if since else "stopped"


@with_session
async def _print_list(ui: Terminal, session: Session) -> None:
    await session.catch_up()
    this_node = (await tree.require_node(session.cluster))["name"]
    rows = [row for row in (await read_overview(session.cluster)).guests if row["node"] == this_node]
    if rows:
        write(f"{'VMID':>10} {'NAME':<20} {'STATUS':<10} MEM(MB)\n")
    for row in rows:
        state = _state(row["state"], row["since"])
        write(f"{row['id']:>10} {printable(row['name']):<20} {state:<10} {row['memory_mib']}\n")


@with_session
async def _print_status(ui: Terminal, session: Session, vmid: int) -> None:
    guest = await session.read_guest(vmid)
    for row in (await read_overview(session.cluster)).guests:
        if row["id"] == guest.vmid:
            write(f"status: {_state(row['state'], row['since'])}\n")


@with_session
async def _print_config(ui: Terminal, session: Session, vmid: int) -> None:
    guest = await session.read_guest(vmid)
    keys = dict(sorted(password.mask(guest.keys).items()))
    write("".join(printable(f"{key}: {value}") + "\n" for key, value in keys.items()))


if __name__ == "__main__":
    run()

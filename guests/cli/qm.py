"""Implements Proxmox VE's `qm` command for virtual machines on top of `clusterctl guest`. Source: qm(1).

As in Proxmox VE, every error exits with 255. Unlike in Proxmox VE, a guest can be managed from any node.
"""

from __future__ import annotations

from functools import partial
from typing import Any, NoReturn

from clusterd.cli.main import call
from clusterd.cli.output import write
from clusterd.cli.process import run_and_exit
from clusterd.cli.pvecm import usage
from clusterd.cli.pvecm.__main__ import main
from clusterd.cli.pvecm.syntax import Command, Failure, Parameter, integer
from clusterd.cli.terminal import Terminal
from clusterd.text import printable
from guests.admin.session import Session
from guests.cli.runner import with_session
from guests.cluster import tree
from guests.cluster.overview import read_overview

_VMID = Parameter("vmid", "The number of the guest.", "<integer> (100 - 999999999)", integer(1))


def _command(
    name: str, function: str, text: str, *options: Parameter, arguments: tuple[Parameter, ...] = (_VMID,)
) -> Command:
    return Command(name, f"qm:{function}", text, arguments, options, "qm", "guests.cli")


def _number(name: str, text: str) -> Parameter:
    return Parameter(name, text, "<integer>", integer(0))


COMMANDS = (
    _command("config", "show_config", "Print the guest's configuration."),
    _command(
        "create",
        "create",
        "Create a guest. For other options, edit its file afterwards.",
        Parameter("name", "Its name.", "<string>"),
        _number("memory", "Its memory in MiB."),
        _number("cores", "Its number of processors."),
        Parameter("scsi0", "A new disk.", "<storage>:<GiB>"),
        Parameter("cdrom", "A CD to boot from.", "<volume>"),
        Parameter("net0", "A network card.", "virtio,bridge=<name>[,tag=<integer>]"),
        Parameter("onboot", "Start it whenever its node boots."),
    ),
    _command("destroy", "destroy", "Remove the guest and its disks."),
    _command(
        "help",
        "show_help",
        "Print help.",
        Parameter("verbose", "Describe all commands."),
        arguments=(Parameter("command", "The command to describe.", "<string>", optional=True),),
    ),
    _command("list", "list_guests", "List the guests of this node.", arguments=()),
    _command(
        "migrate",
        "migrate",
        "Move the guest to another node.",
        Parameter("online", "Move it even if it is running."),
        Parameter("migration_network", "The network to copy over.", "<CIDR>"),
        Parameter("migration_type", "Encrypt the memory, or not.", "<insecure | secure>"),
        _number("bwlimit", "The limit in KiB per second."),
        Parameter("with-local-disks", "Accepted for scripts: local disks are always copied."),
        arguments=(_VMID, Parameter("target", "The other node.", "<string>")),
    ),
    _command("reset", "reset", "Press the guest's reset button."),
    _command(
        "shutdown",
        "shut_down",
        "Press the guest's power button, and wait until it is off.",
        _number("timeout", "The seconds to wait."),
        Parameter("forceStop", "After that time, stop it."),
    ),
    _command("start", "start", "Start the guest."),
    _command("status", "show_status", "Print the guest's state."),
    _command("stop", "stop", "Switch the guest off at once."),
    _command("terminal", "terminal", "Attach to the guest's serial port."),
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


def terminal(vmid: int) -> int:
    return _forward("console", vmid)


def destroy(vmid: int) -> int:
    return _forward("destroy", vmid, options={"yes": True})


def shut_down(vmid: int, **given: Any) -> int:
    return _forward("shutdown", vmid, options={"timeout": given["timeout"], "force": given["forceStop"]})


def migrate(vmid: int, target: str, **given: Any) -> int:
    options = {"network": given["migration_network"], "type": given["migration_type"]}
    return _forward(
        "migrate", vmid, target, options={**options, "online": given["online"], "bwlimit": given["bwlimit"]}
    )


def create(vmid: int, scsi0: str | None, net0: str | None, **given: Any) -> int:
    if net0 is not None and not net0.startswith("virtio,bridge="):
        raise Failure("400 Parameter verification failed.\nnet0: expected virtio,bridge=<name>")
    return _forward(
        "create", vmid, options={**given, "disk": scsi0, "net": net0 and net0.removeprefix("virtio,bridge=")}
    )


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
    return "unknown" if state is None else "running" if since else "stopped"


@with_session
async def _print_list(ui: Terminal, session: Session) -> None:
    await session.catch_up()
    me = (await tree.require_node(session.cluster))["name"]
    rows = [row for row in (await read_overview(session.cluster)).guests if row["node"] == me]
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
    write("".join(printable(f"{key}: {value}") + "\n" for key, value in sorted(guest.keys.items())))


if __name__ == "__main__":
    run()

"""Defines the commands `clusterctl guest`. Every run of clusterctl loads this table, so it imports nothing else."""

from __future__ import annotations

from functools import partial

from clusterd.cli.command import Argument, Command, CommandGroup, Option, number, seconds

_UNITS = {"M": 1 << 20, "G": 1 << 30, "T": 1 << 40}


def disk(text: str) -> tuple[str, int]:
    """Convert `STORAGE:SIZE` to the storage and bytes. The size is in GiB, unless it ends with M or T."""
    storage, _, size = text.partition(":")
    digits, unit = (size[:-1], _UNITS[size[-1]]) if size[-1:] in _UNITS else (size, _UNITS["G"])
    if not (storage and digits.isascii() and digits.isdigit() and 0 < int(digits) * unit <= 1 << 50):
        raise ValueError("expected STORAGE:SIZE, such as local:32 for 32 GiB")
    return storage, int(digits) * unit


def migration_type(text: str) -> str:
    if text not in ("secure", "insecure"):
        raise ValueError("expected secure or insecure")
    return text


def network(text: str) -> str:
    from guests.config.options import parse_network

    return parse_network(text)


def schedule(text: str) -> str:
    from guests.config.jobs import schedule_for

    return schedule_for(text)


_command = partial(Command, package="guests.cli")
_ID = Argument("ID", "the guest's number", convert=number(1, (1 << 32) - 1))
_NODE = Argument("NODE", "the other node's name", complete="member")
_DRY_RUN = Option("dry-run", "only check, and change nothing")
_YES = Option("yes", "do not ask for confirmation", short="y")
_ROUTE = (
    Option("network", "copy over this network, such as 10.1.2.0/24", "CIDR", convert=network),
    Option("type", "secure, or insecure to leave the memory unencrypted", "TYPE", convert=migration_type),
    Option("max-pause", "stop the guest for at most S seconds; default: 2", "S", default=2.0, convert=seconds),
    Option("bwlimit", "copy at most K KiB per second; 0: no limit", "K", convert=number(0, 1 << 40)),
)

GROUP = CommandGroup(
    "Run and move virtual machines",
    (
        _command("guest list", "show:list_guests", "list the guests of all nodes"),
        _command("guest status", "show:status", "show one guest", (_ID,)),
        _command(
            "guest create",
            "create:create",
            "create a guest and its disks",
            (Argument("ID", "its number; default: the next free one", False, convert=number(100, 999_999_999)),),
            (
                Option("name", "a name like that of a host", "NAME"),
                Option("memory", "memory in MiB; default: 2048", "MIB", convert=number(16, 1 << 24)),
                Option("cores", "number of processors; default: 1", "N", convert=number(1, 1024)),
                Option("disk", "add a disk, such as local:32 for 32 GiB", "STORAGE:SIZE", many=True, convert=disk),
                Option("import", "fill the first disk from this image", "FILE", complete="file"),
                Option("cdrom", "insert a CD, such as local:iso/debian.iso", "VOLUME"),
                Option("net", "add a network card, such as vmbr0 or vmbr0,tag=10", "BRIDGE", many=True),
                Option("onboot", "start it whenever its node boots"),
                Option("emulate", "emulate the processor, on hosts without KVM"),
                Option("demo", "a tiny guest that counts, for trying things out"),
                Option("on", "create it on this node; default: the local one", "NODE", complete="member"),
            ),
            notes="To change a guest later, edit its file and restart it.",
        ),
        _command("guest destroy", "create:destroy", "remove a stopped guest and its disks", (_ID,), (_YES,)),
        _command("guest start", "power:start", "start a guest", (_ID,)),
        _command(
            "guest shutdown",
            "power:shut_down",
            "press its power button, and wait until it is off",
            (_ID,),
            (
                Option("timeout", "give up after S seconds; default: its `down`, or 180", "S", convert=seconds),
                Option("force", "after that time, stop it"),
            ),
        ),
        _command("guest stop", "power:stop", "switch it off at once, like pulling the plug", (_ID,)),
        _command("guest reset", "power:reset", "press its reset button", (_ID,)),
        _command(
            "guest console",
            "console:console",
            "attach to its serial port, on any node",
            (_ID,),
            notes="The console follows the guest when it moves. Press Ctrl-O to leave.",
        ),
        _command(
            "guest log",
            "show:log",
            "show its events and QEMU's messages",
            (_ID,),
            (Option("lines", "show the last N lines; default: 50", "N", "n", default=50, convert=number(1, 10_000)),),
        ),
        _command(
            "guest migrate",
            "move:migrate",
            "move it to another node, with its local disks",
            (_ID, _NODE),
            (Option("online", "move it even if it is running"), *_ROUTE, _DRY_RUN),
            notes="The defaults are in datacenter.cfg. If anything fails, or you press Ctrl-C,\n"
            "the guest stays where it is.",
        ),
        _command(
            "guest drain",
            "move:drain",
            "move all guests away from a node",
            (Argument("NODE", "the node to empty", complete="member"),),
            (Option("to", "move all of them to this node", "NODE", complete="member"), *_ROUTE, _DRY_RUN),
            notes="By default, a guest goes to the node that has a copy of its disks, else to the\n"
            "one with the most free memory. Exits 1 if any guest stays.",
        ),
        _command(
            "guest take",
            "move:take",
            "take a guest from a node that is off",
            (_ID,),
            (
                Option("from", "the node that is off", "NODE", required=True, complete="member"),
                Option("to", "default: the node with the newest copy, or this one", "NODE", complete="member"),
                Option("yes", "confirm that the node is switched off", short="y"),
                Option("use-copy", "confirm the loss of all changes since the copy"),
                _DRY_RUN,
            ),
            notes="A node that is only cut off still runs its guests. Make sure that it is off.",
        ),
        _command(
            "guest protect",
            "standby:protect",
            "restart it elsewhere if its node fails",
            (_ID,),
            (
                Option(
                    "patience",
                    "survive S seconds without quorum; default: 10",
                    "S",
                    "",
                    default=10,
                    convert=number(1, 3600),
                ),
                _DRY_RUN,
            ),
            notes="Checks the votes, the watchdogs and the disks first. Without quorum, the guest\n"
            "is paused, and killed after its patience. Another node starts it 25 s later.",
        ),
        _command("guest unprotect", "standby:unprotect", "do not restart it automatically", (_ID,)),
        _command(
            "guest replicate",
            "standby:replicate",
            "keep a copy of its local disks on another node",
            (_ID, _NODE),
            (
                Option("every", "the interval, such as 30s, 15m, 2h or 1d; default: 15m", "T", convert=schedule),
                Option("remove", "remove the job and the copy"),
            ),
            notes="Copies at once, and then by the schedule; after the first time, only the\nchanged blocks.",
        ),
        _command(
            "guest release",
            "release:release",
            "after a restore, let the guests run again",
            options=(Option("yes", "confirm that the original cluster is off", short="y"), _DRY_RUN),
            notes="Restored guests are held, because the original cluster may still run them. This\n"
            "releases all of them, and starts those that would start after a boot.\n"
            "`guest start` releases a single one.",
        ),
        _command(
            "guest next-id",
            "create:next_id",
            "reserve and print the next free number",
            options=(Option("dry-run", "print it without reserving it"),),
            notes="Nobody else is given the number within an hour. The range is the option\nnext-id in datacenter.cfg.",
        ),
    ),
)

_PLACE = Argument("PLACE", "a directory, lvm:GROUP or zfs:DATASET", complete="file")
STORAGE_GROUP = CommandGroup(
    "Allow storages for guests on this host",
    (
        _command("storage list", "storage:list_storages", "show the storages, and which of them this host allows"),
        _command(
            "storage allow",
            "storage:allow",
            "let guests have volumes in a place",
            (_PLACE,),
            (_DRY_RUN,),
            notes="Run it as root, on each node that has the storage. Everyone who may change\n"
            "storage.cfg can then create, read and remove guests' volumes there.",
        ),
        _command(
            "storage withdraw",
            "storage:withdraw",
            "no longer allow a place",
            (_PLACE,),
            (_DRY_RUN,),
            notes="No volume is removed. Guests that are running keep their disks until they stop.",
        ),
    ),
)
